use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use async_trait::async_trait;
use pop_config::Config;
use pop_dag::unixfs::{ChunkingOptions, add_file};
use pop_gateway::{
    Content, GatewayServer, Retrieval, RetrievalError, RetrievalRequest, SharedBlocks, Upload, UploadError,
    UploadOptions,
};
use pop_store::{Options, Ref};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio_util::sync::CancellationToken;

use super::*;

const MIB: usize = 1 << 20;

/// Gateway content that consists only of a store and its guards.
struct StoreContent {
    store: Store,
    guards: ResponseGuards,
}

#[async_trait]
impl Content for StoreContent {
    fn blocks(&self) -> SharedBlocks {
        Arc::new(self.store.clone())
    }

    fn removal_count(&self) -> u64 {
        self.store.removals()
    }

    fn protect(&self, root: &Cid) -> Option<ContentGuard> {
        self.guards.acquire(root)
    }

    async fn retrieve(&self, _: RetrievalRequest) -> Result<Retrieval, RetrievalError> {
        Err(RetrievalError::NotAllowed)
    }

    fn record_sent(&self, _: &Cid, _: ByteCount, _: IpAddr) {}

    async fn start_upload(&self, _: UploadOptions) -> Result<Box<dyn Upload>, UploadError> {
        Err(UploadError::Stopped)
    }
}

/// Opens a store with a capacity in MiB.
fn store(mib: u64) -> (TempDir, Store, ResponseGuards) {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { capacity: ByteCount::MIB.saturating_mul(mib), ..Options::default() };
    let store = Store::open(dir.path(), options).unwrap();
    let guards = ResponseGuards::new(store.clone());
    (dir, store, guards)
}

/// Returns pseudo-random bytes, so that no two chunks are equal.
fn noise(len: usize, seed: u64) -> Vec<u8> {
    let mut state = 2 * seed + 1;
    let next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()[3]
    };
    std::iter::repeat_with(next).take(len).collect()
}

/// Adds a file as a cached root, which may evict others.
fn add(store: &Store, content: &[u8]) -> Cid {
    let mut staging = store.stage("test").unwrap();
    let added = add_file(&mut &*content, &ChunkingOptions::default(), &mut staging, &mut |_| ()).unwrap();
    staging.commit(Ref { complete: true, ..Ref::new(added.cid) }).unwrap();
    added.cid
}

fn is_stored(store: &Store, root: &Cid) -> bool {
    store.ref_meta(root).unwrap().is_some()
}

fn is_guarded(guards: &ResponseGuards, root: &Cid) -> bool {
    guards.0.find_guard(root).is_some()
}

/// Requests a root and returns the connection after it has read the response head.
async fn request(gateway: SocketAddr, root: &Cid) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    // With a small buffer, unread bytes stay in the gateway instead of the socket.
    socket.set_recv_buffer_size(64 << 10).unwrap();
    let mut stream = socket.connect(gateway).await.unwrap();
    let request = format!("GET /ipfs/{root} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(within(stream.read_u8()).await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 200 "), "{}", String::from_utf8_lossy(&head));
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn content_is_not_evicted_while_it_is_being_sent() {
    let (dir, store, guards) = store(64);
    let [guarded, other] = [1, 2].map(|seed| noise(20 * MIB, seed));
    let (root, unguarded) = (add(&store, &guarded), add(&store, &other));
    let config = Config::load(dir.path(), &[("gateway_listen", "127.0.0.1:0".to_owned())]).unwrap();
    let mut settings = crate::web::settings::gateway_settings(&config, dir.path()).unwrap();
    // The test must not depend on the speed of the disk.
    settings.limits.stall_timeout = Duration::from_secs(3600);
    let content = Arc::new(StoreContent { store: store.clone(), guards });
    let bound = within(GatewayServer::bind(settings, content.clone())).await.unwrap();
    let (gateway, stop) = (bound.http_address().unwrap(), CancellationToken::new());
    let running = tokio::spawn(bound.run(stop.clone(), Box::new(|| Duration::ZERO)));

    let mut first = request(gateway, &root).await;
    assert!(is_guarded(&content.guards, &root));
    let mut got = vec![0; guarded.len()];
    within(first.read_exact(&mut got[..MIB])).await.unwrap();
    // Together, both are larger than half of the store, so this response has no guard.
    let mut second = request(gateway, &unguarded).await;
    assert!(!is_guarded(&content.guards, &unguarded));

    let fill = |from: u64| {
        for seed in from..from + 10 {
            add(&store, &noise(8 * MIB, seed));
        }
    };
    fill(100);
    assert!(is_stored(&store, &root) && !is_stored(&store, &unguarded));
    within(first.read_exact(&mut got[MIB..])).await.unwrap();
    assert!(got == guarded, "the content differs");
    let mut rest = vec![0; other.len()];
    assert!(within(second.read_exact(&mut rest)).await.is_err(), "evicted content was sent");

    // When the response has ended, the root can be evicted like any other.
    within(async {
        while is_guarded(&content.guards, &root) {
            tokio::task::yield_now().await;
        }
    })
    .await;
    fill(200);
    assert!(!is_stored(&store, &root));
    stop.cancel();
    within(running).await.unwrap();
}

#[test]
fn responses_share_guards_which_cover_at_most_half_of_the_store() {
    let (_dir, store, guards) = store(8);
    let roots: Vec<Cid> = (0..5).map(|seed| add(&store, &noise(MIB, 10 + seed))).collect();
    let nowhere = add_file(
        &mut &*noise(10, 1),
        &ChunkingOptions::default(),
        &mut pop_dag::MemoryBlocks::new(),
        &mut |_| (),
    );
    assert!(guards.acquire(&nowhere.unwrap().cid).is_none());
    let once: Vec<ContentGuard> = roots[..3].iter().map(|root| guards.acquire(root).unwrap()).collect();
    let twice: Vec<ContentGuard> = roots[..3].iter().map(|root| guards.acquire(root).unwrap()).collect();
    assert!(guards.acquire(&roots[3]).is_none(), "half of the store is guarded");
    store.set_pinned(&roots[4], true).unwrap();
    assert!(guards.acquire(&roots[4]).is_some(), "pinned roots do not count");

    // The rest of the store still accepts new content.
    for seed in 100..108 {
        add(&store, &noise(2 * MIB, seed));
    }
    assert!(roots[..3].iter().all(|root| is_stored(&store, root)) && !is_stored(&store, &roots[3]));
    drop(once);
    assert_eq!(guards.0.lock().roots.len(), 3);
    drop(twice);
    let guarded = guards.0.lock();
    assert!(guarded.roots.is_empty() && guarded.size.is_zero());
}

async fn within<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(std::time::Duration::from_secs(180), work).await.expect("deadline exceeded")
}
