use std::collections::HashMap;

use async_trait::async_trait;
use pop_api_error::ApiError;
use pop_dag::unixfs::{self, ChunkingOptions};
use pop_dag::{Block, BlockSink, Buf, Cid, SinkError};
use pop_rpc::ErrorCode;
use pop_store::{Options, Store};
use pop_task::Pool;
use pop_units::{AttoFil, PricePerByte};

use super::*;
use crate::{Attempt, Fetched, PrivateRetrieval, Provider};

#[derive(Clone, Default)]
struct Blocks(HashMap<Cid, Buf>);

impl BlockSink for Blocks {
    fn accept(&mut self, block: Block) -> Result<(), SinkError> {
        self.0.insert(*block.cid(), block.data().clone());
        Ok(())
    }
}

/// Returns the root and the blocks of a file with three leaves.
fn file() -> (Cid, Blocks) {
    let (mut blocks, bytes) = (Blocks::default(), pop_testkit::random_bytes(3 << 20, 1));
    let added =
        unixfs::add_file(&mut &bytes[..], &ChunkingOptions::default(), &mut blocks, &mut |_| ()).unwrap();
    (added.cid, blocks)
}

#[derive(Clone)]
enum Behaviour {
    Has(Blocks),
    Frozen,
    /// Reports success without a block.
    Lies,
    /// Takes 1 FIL for a deal that breaks off.
    Cheats,
}

type Log = Arc<Mutex<Vec<String>>>;

struct Fake(&'static str, SourceKind, Behaviour, Log);

#[async_trait]
impl ContentSource for Fake {
    fn name(&self) -> String {
        self.0.to_owned()
    }

    fn kind(&self) -> SourceKind {
        self.1
    }

    async fn fetch(&self, attempt: &Attempt) -> Result<(), SourceFailure> {
        lock(&self.3).push(format!("{}{}", self.0, "!".repeat(attempt.request().peers.len())));
        match &self.2 {
            Behaviour::Frozen => std::future::pending().await,
            Behaviour::Lies => Ok(()),
            Behaviour::Cheats if attempt.request().max_spend == Some(AttoFil::ZERO) => {
                Err(SourceFailure::new(
                    crate::FailureKind::Refused,
                    ApiError::new(ErrorCode::Refused, "no money"),
                ))
            }
            Behaviour::Cheats => {
                attempt.on_data();
                attempt.set_deals(Fetched { spent: AttoFil::from_fil(1), ..Fetched::default() });
                Err(SourceFailure::unavailable("broken"))
            }
            Behaviour::Has(blocks) => {
                while let Some(cid) = attempt.missing_blocks().await?.pop() {
                    let data = blocks.0.get(&cid).ok_or_else(|| SourceFailure::not_found(self.0))?;
                    attempt.store(cid, data.clone()).await?;
                }
                Ok(())
            }
        }
    }
}

/// A finder that names one source, and then hangs.
struct Finder(Arc<dyn ContentSource>);

#[async_trait]
impl ProviderFinder for Finder {
    fn name(&self) -> String {
        "index".to_owned()
    }

    async fn find(
        &self,
        _: Cid,
        _: Duration,
        found: &(dyn Fn(Provider) + Send + Sync),
    ) -> Result<(), SourceFailure> {
        found(Provider::Source(Arc::clone(&self.0)));
        std::future::pending().await
    }
}

struct Fixture {
    retriever: Retriever,
    store: Store,
    log: Log,
    _folder: tempfile::TempDir,
}

impl Fixture {
    fn new(sources: Vec<(&'static str, SourceKind, Behaviour)>) -> Self {
        let (folder, log) = (tempfile::tempdir().unwrap(), Log::default());
        let store = Store::open(folder.path(), Options::default()).unwrap();
        let fake = |(name, kind, behaviour)| -> Arc<dyn ContentSource> {
            Arc::new(Fake(name, kind, behaviour, log.clone()))
        };
        let retriever =
            Retriever::new(Stagings::new(&store, &Pool::new())).with_sources(sources.into_iter().map(fake));
        Self { retriever, store, log, _folder: folder }
    }

    /// Returns the source that has delivered or the error, the sources that were asked, and the time in milliseconds.
    async fn run(
        &self,
        request: FetchRequest,
        choice: SourceChoice,
    ) -> (Result<String, ErrorCode>, String, u128) {
        let begun = tokio::time::Instant::now();
        let result = self.retriever.retrieve(RetrievalJob::new(request, choice)).await;
        let result =
            result.map(|retrieved| retrieved.source.unwrap()).map_err(|error| ApiError::from(error).0.code);
        (result, std::mem::take(&mut *lock(&self.log)).join(" "), begun.elapsed().as_millis())
    }
}

fn request(root: Cid) -> FetchRequest {
    FetchRequest::whole_root(root, Duration::from_secs(30))
}

#[tokio::test(start_paused = true)]
async fn each_choice_has_its_sources_in_one_order() {
    use SourceChoice::{All, BackingStore, Ticket, WithoutPeers};
    let kinds = [
        ("peers", SourceKind::Peers),
        ("upstream", SourceKind::Upstream),
        ("bucket", SourceKind::BackingStore),
        ("cluster", SourceKind::Cluster),
    ];
    let fixture =
        Fixture::new(kinds.map(|(name, kind)| (name, kind, Behaviour::Has(Blocks::default()))).into());
    let public = request(file().0);
    let named = FetchRequest { peers: vec![Multiaddr::empty()], ..public.clone() };
    let private = Some(PrivateRetrieval { store: fixture.store.clone(), key: None });
    for (request, choice, expected) in [
        (public.clone(), All, "cluster bucket upstream peers"),
        (public.clone(), WithoutPeers, "cluster bucket upstream"),
        (public.clone(), BackingStore, "bucket"),
        (named.clone(), All, "peers!"),
        (named.clone(), Ticket, "peers! cluster bucket upstream peers"),
        (FetchRequest { private: private.clone(), ..named }, Ticket, "peers!"),
        (FetchRequest { private, ..public }, All, ""),
    ] {
        assert_eq!(fixture.run(request, choice).await, (Err(ErrorCode::NotFound), expected.to_owned(), 0));
    }
    assert_eq!(fixture.store.staging_names(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_frozen_source_delays_only_the_first_miss() {
    let leaves: Vec<_> = (0..3).map(|n| Block::of(pop_dag::Codec::Raw, vec![n].into())).collect();
    let blocks = Blocks(leaves.iter().map(|leaf| (*leaf.cid(), leaf.data().clone())).collect());
    let fixture = Fixture::new(vec![
        ("a", SourceKind::Upstream, Behaviour::Frozen),
        ("b", SourceKind::Upstream, Behaviour::Has(blocks)),
    ]);
    for (leaf, (idle_s, asked, time)) in leaves.iter().zip([(0, "a b", 1000), (0, "b", 0), (60, "a b", 100)])
    {
        tokio::time::advance(Duration::from_secs(idle_s)).await;
        assert_eq!(
            fixture.run(request(*leaf.cid()), SourceChoice::All).await,
            (Ok("b".to_owned()), asked.to_owned(), time)
        );
    }
    // The frozen source may have it.
    assert_eq!(
        fixture.run(request(file().0), SourceChoice::All).await,
        (Err(ErrorCode::TimedOut), "b a".to_owned(), 30_000)
    );
}

#[tokio::test(start_paused = true)]
async fn found_providers_are_asked_while_the_peers_and_the_finder_are_busy() {
    let (root, blocks) = file();
    let mut fixture = Fixture::new(vec![("peers", SourceKind::Peers, Behaviour::Frozen)]);
    let found = Arc::new(Fake("found", SourceKind::Upstream, Behaviour::Has(blocks), fixture.log.clone()));
    let finder: Arc<dyn ProviderFinder> = Arc::new(Finder(found));
    fixture.retriever = fixture.retriever.with_finders([finder]);
    assert_eq!(
        fixture.run(request(root), SourceChoice::All).await,
        (Ok("found".to_owned()), "peers found".to_owned(), 1000)
    );
    assert!(fixture.store.ref_meta(&root).unwrap().unwrap().complete);
}

#[tokio::test(start_paused = true)]
async fn nothing_wrong_or_incomplete_is_committed() {
    let (root, blocks) = file();
    let wrong = Blocks(blocks.0.keys().map(|cid| (*cid, Buf::from_static(b"wrong"))).collect());
    for (behaviour, code) in
        [(Behaviour::Lies, ErrorCode::NotFound), (Behaviour::Has(wrong), ErrorCode::BadInput)]
    {
        let fixture = Fixture::new(vec![("a", SourceKind::Upstream, behaviour)]);
        assert_eq!(fixture.run(request(root), SourceChoice::All).await.0, Err(code));
        assert!(fixture.store.ref_meta(&root).unwrap().is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn retries_share_one_spending_limit() {
    let fixture = Fixture::new(vec![("peers", SourceKind::Peers, Behaviour::Cheats)]);
    let (max_price, max_spend) = (PricePerByte::per_gib(AttoFil::from_fil(1)), Some(AttoFil::from_fil(2)));
    let (result, asked, _) =
        fixture.run(FetchRequest { max_price, max_spend, ..request(file().0) }, SourceChoice::All).await;
    assert_eq!((result, asked.as_str()), (Err(ErrorCode::Refused), "peers peers peers"));
}
