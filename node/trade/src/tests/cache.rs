//! Tests of eviction on a node with a small disk.

use super::*;
use multiaddr::Protocol;
use pop_dag::DagScope;
use pop_exchange::wire::query::{Query, VERSION};
use pop_exchange::wire::{Reason, RequestId};

const CAPACITY: u64 = 16 * MIB;

/// Returns the setup of a node whose store has space for about a dozen of the test files.
fn small_store() -> Setup {
    Setup { disk: (ByteCount::new(CAPACITY), ByteCount::new(MIB)), ..Setup::default() }
}

impl Node {
    /// Returns the disk usage of the segment files according to the file system.
    fn disk_usage(&self) -> u64 {
        let segments = self.dir.as_ref().unwrap().path().join("blocks/segs");
        let sizes = std::fs::read_dir(segments).unwrap().map(|entry| {
            // A compaction may remove a file after the directory was read.
            entry.unwrap().metadata().map_or(0, |meta| meta.len())
        });
        sizes.sum()
    }

    /// Fetches content from this provider only.
    async fn fetch_from(&self, seller: &Node, root: Cid, path: &[&str]) -> Result<Fetched, FetchError> {
        // With the peer ID, so that an existing connection is used.
        let address = seller.address().await.with(Protocol::P2p(seller.id()));
        let path = path.iter().map(|name| (*name).to_owned()).collect();
        self.fetch(root, |request| (request.peers, request.path) = (vec![address], path)).await
    }

    fn has_ref(&self, root: &Cid) -> bool {
        self.shared.store.get_ref(root).unwrap().is_some()
    }

    fn keys(&self, root: &Cid) -> Vec<String> {
        let found = self.shared.store.get_ref(root).unwrap().unwrap();
        assert!(found.keys.iter().all(|key| key.complete), "{:?}", found.keys);
        found.keys.into_iter().map(|key| key.name).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_cache_keeps_used_and_pinned_content_within_its_capacity() {
    let (seller, client) = (Node::start(Setup::default()), Node::start(Setup::default()));
    let cache = Node::start(small_store());
    cache.join(&seller).await;
    let (own, _) = cache.add_file(2 * MIB, 1);
    cache.shared.store.set_pinned(&own, true).unwrap();
    let roots: Vec<Cid> = (0..40).map(|n| seller.add_file(MIB, 100 + 2 * n).0).collect();
    let hot = roots[0];
    for (n, root) in roots.iter().enumerate() {
        cache.fetch_from(&seller, *root, &[]).await.unwrap();
        assert!(cache.disk_usage() <= CAPACITY, "{} bytes after {n} files", cache.disk_usage());
        assert!(cache.has_all(&hot) && cache.has_all(&own), "lost after {n} files");
        cache.shared.store.record_use(&hot, 7).unwrap();
        if n == 3 {
            client.fetch_from(&cache, hot, &[]).await.unwrap();
        }
    }
    let kept = roots.iter().filter(|root| cache.has_ref(root)).count();
    assert!((4..14).contains(&kept), "{kept} of {} stayed", roots.len());
    assert!(roots.iter().filter(|root| cache.has_ref(root)).all(|root| cache.has_all(root)));

    // The statistics of the store must be the same after a restart.
    let before = cache.shared.store.stats();
    let list = cache.shared.store.refs().unwrap();
    let served = cache.shared.store.get_ref(&hot).unwrap().unwrap();
    assert!(served.bytes_served >= ByteCount::MIB && served.frequency >= 2, "{served:?}");
    let cache = cache.restart(small_store()).await;
    let after = cache.shared.store.stats();
    let summary = |figures: &pop_store::StoreStats| {
        (figures.live, figures.refs, figures.pinned_refs, figures.blocks, figures.pinned, figures.policy)
    };
    assert_eq!(summary(&after), summary(&before));
    assert_eq!(after.refs, u64::try_from(kept + 1).unwrap());
    assert!(after.used <= ByteCount::new(CAPACITY) && after.used.get() >= after.live.get());
    assert_eq!(cache.shared.store.refs().unwrap(), list);
    assert!(cache.has_all(&hot) && cache.has_all(&own));
}

/// Opens a deal for a whole root, skipping the first `skip` blocks, and reads up to the `Accept` message. Reads no
/// blocks and grants no more credit.
async fn open_deal(client: &Node, seller: &Node, root: Cid, skip: u64) -> (Reader, impl Drop) {
    within(client.shared.net.dial(seller.address().await)).await.unwrap();
    let query = Query {
        v: VERSION,
        req_id: RequestId::new([3; 16]),
        root,
        scope: Scope::new(Vec::new(), DagScope::All),
        max_price: PricePerByte::FREE,
        ttl_s: 60,
        reply_addrs: Vec::new(),
        chain: "local:00000001".to_owned(),
    };
    let offer =
        within(query_peer(&client.shared, seller.id(), &query, None)).await.unwrap().expect("an offer");
    let stream = within(client.shared.net.open_stream(seller.id(), TRANSFER)).await.unwrap();
    let (mut reader, mut writer) = split_stream(stream);
    let open = DealRequest {
        deal: DealId::new([1; 16]),
        grant: Grant::Offer(Box::new(offer)),
        root,
        scope: query.scope,
        held: [(true, skip)].into_iter().collect(),
        payer: None,
        credit: ByteCount::MIB,
    };
    writer.send(&ClientMessage::Open(Box::new(open))).await.unwrap();
    assert!(matches!(reader.read_message(DEADLINE).await.unwrap(), ProviderMessage::Accept { .. }));
    (reader, Cancelling(Some(writer)))
}

/// A writer that cancels its deal when it is dropped.
struct Cancelling(Option<Writer>);

impl Drop for Cancelling {
    fn drop(&mut self) {
        let mut writer = self.0.take().unwrap();
        tokio::spawn(async move {
            let _ = writer.send(&ClientMessage::Cancel { why: Reason::new("cancelled by the test") }).await;
            let _ = writer.close().await;
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn content_is_not_evicted_during_a_deal() {
    let (seller, client) = (Node::start(Setup::default()), Node::start(Setup::default()));
    let cache = Node::start(small_store());
    cache.join(&seller).await;
    let (root, _) = seller.add_file(4 * MIB, 1);
    cache.fetch_from(&seller, root, &[]).await.unwrap();
    let deal = open_deal(&client, &cache, root, 0).await;
    for n in 0..16 {
        let (other, _) = seller.add_file(MIB, 100 + 2 * n);
        cache.fetch_from(&seller, other, &[]).await.unwrap();
        assert!(cache.has_all(&root), "evicted under a deal after {n} files");
    }
    drop(deal);
    within(async {
        while !cache.shared.tasks.is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    for n in 50..80 {
        let (other, _) = seller.add_file(MIB, 100 + 2 * n);
        cache.fetch_from(&seller, other, &[]).await.unwrap();
    }
    assert!(!cache.has_ref(&root), "a cancelled deal does not count as a use");
}

#[tokio::test(flavor = "multi_thread")]
async fn content_larger_than_the_store_is_rejected_before_the_transfer() {
    let bank = Arc::<Bank>::default();
    let seller = Node::start(Setup { price: price(), bank: Arc::clone(&bank), ..Setup::default() });
    let cache = Node::start(Setup {
        price: price(),
        bank: Arc::clone(&bank),
        quota: ByteCount::GIB,
        ..small_store()
    });
    cache.join(&seller).await;
    let (kept, _) = seller.add_file(MIB, 1);
    let content = seller.add_file(2 * CAPACITY, 3);
    cache.fetch_from(&seller, kept, &[]).await.unwrap();
    let (used, reserved_lanes) = (cache.shared.store.used(), bank.reserved_lanes());

    let error = cache.fetch_from(&seller, content.0, &[]).await.unwrap_err();
    assert!(matches!(error, FetchError::Store(pop_store::Error::TooLarge { .. })), "{error}");
    let begun = Instant::now();
    let error = cache.fetch(content.0, |_| ()).await.unwrap_err();
    assert!(matches!(error, FetchError::Store(pop_store::Error::TooLarge { .. })), "{error}");
    assert!(begun.elapsed() < Duration::from_secs(15), "a second offer of that size ends the search");
    assert_eq!(
        (cache.shared.store.used(), bank.reserved_lanes()),
        (used, reserved_lanes),
        "nothing was stored or paid"
    );
    assert!(cache.has_all(&kept), "nothing was evicted for it");

    // The node also refuses to make a copy for a peer, and reports the reason.
    let options = DispatchOptions {
        recipients: Recipients::Any,
        factor: ReplicationFactor::new(1),
        peers: vec![cache.id()],
        attempts: 0,
        backoff: Duration::from_secs(1),
    };
    let (progress, mut notes) = (Reporter::with_queue(), String::new());
    let cached =
        within(seller.trade.dispatch(content.0, content.1, options, progress.clone())).await.unwrap();
    assert!(cached.is_empty());
    while let Some(report) = progress.try_next() {
        notes.extend(report.note);
    }
    assert!(notes.contains("exceeds the allowance"), "{notes}");
    assert_eq!(cache.shared.store.used(), used);
    assert!(cache.has_all(&kept));
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_for_peers_evict_cached_content_within_their_allowance_and_stay() {
    let (owner, cache) = (Node::start(Setup::default()), Node::start(small_store()));
    owner.join(&cache).await;
    let fill = |first: u64| (0..24).map(|n| cache.add_file(MIB, first + 2 * n).0).collect::<Vec<_>>();
    fill(101);
    let mut kept = Vec::new();
    for n in 0..5 {
        let content = owner.add_file(MIB, 1 + 2 * n);
        let options = DispatchOptions {
            recipients: Recipients::Any,
            factor: ReplicationFactor::new(1),
            peers: vec![cache.id()],
            attempts: 0,
            backoff: Duration::from_secs(1),
        };
        let cached = within(owner.trade.dispatch(content.0, content.1, options, Reporter::mute())).await;
        // Strangers share a quarter of the capacity.
        assert_eq!(cached.unwrap().len(), usize::from(n < 4), "copy {n}");
        assert!(cache.disk_usage() <= CAPACITY);
        kept.extend((n < 4).then_some(content.0));
    }
    let cached = fill(151);
    assert!(
        cached.iter().any(|root| !cache.has_ref(root)),
        "more content is stored than the capacity allows"
    );
    assert!(kept.iter().all(|root| cache.has_all(root)));
}

#[tokio::test(flavor = "multi_thread")]
async fn large_copies_for_peers_need_a_second_request() {
    let (owner, cache) = (Node::start(Setup::default()), Node::start(small_store()));
    owner.join(&cache).await;
    let (pinned, _) = cache.add_file(8 * MIB, 1);
    cache.shared.store.set_pinned(&pinned, true).unwrap();
    let (kept, _) = cache.add_file(MIB, 3);
    let content = owner.add_file(4 * MIB - MIB / 16, 5);
    for copies in 0..2 {
        let options = DispatchOptions {
            recipients: Recipients::Any,
            factor: ReplicationFactor::new(1),
            peers: vec![cache.id()],
            attempts: 0,
            backoff: Duration::from_secs(1),
        };
        let cached = within(owner.trade.dispatch(content.0, content.1, options, Reporter::mute())).await;
        assert_eq!(cached.unwrap().len(), copies);
        assert!(copies == 1 || cache.has_all(&kept), "one query evicts nothing");
    }
    assert!(cache.has_all(&content.0) && cache.has_all(&pinned));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_completed_deals_count_as_uses_and_revenue() {
    let bank = Arc::<Bank>::default();
    let seller = Node::start(Setup { price: price(), bank: Arc::clone(&bank), ..Setup::default() });
    let (root, size) = seller.add_file(5 * MIB, 1);
    let summary = |seller: &Node| {
        let found = seller.shared.store.get_ref(&root).unwrap().unwrap();
        (found.frequency, found.bytes_served, found.revenue)
    };
    assert_eq!(summary(&seller), (0, ByteCount::ZERO, AttoFil::ZERO));
    let mut spent = AttoFil::ZERO;
    for n in 1..3 {
        let buyer = Node::start(Setup { bank: Arc::clone(&bank), ..Setup::default() });
        let fetched = buyer.fetch_from(&seller, root, &[]).await.unwrap();
        spent = spent.checked_add(fetched.spent).unwrap();
        // The provider updates its statistics after the last voucher, for which the client does not wait.
        within(async {
            while summary(&seller).1 != size.saturating_mul(n) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await;
        assert_eq!(summary(&seller), (n, size.saturating_mul(n), spent));
    }
    // A query, an interrupted deal, and a deal that skips all blocks do not count as uses.
    let free = Node::start(Setup::default());
    let (root, _) = free.add_file(4 * MIB, 3);
    let client = Node::start(Setup::default());
    drop(open_deal(&client, &free, root, 0).await);
    let blocks = pop_dag::walk::walk_local(root, &Scope::all(), &free.shared.store, &mut |_, _| Ok(()))
        .unwrap()
        .blocks;
    let (mut reader, writer) = open_deal(&client, &free, root, blocks).await;
    let end: ProviderMessage = reader.read_message(DEADLINE).await.unwrap();
    assert!(matches!(end, ProviderMessage::End { blocks: 0, .. }), "{end:?}");
    drop((reader, writer));
    within(async {
        while !free.shared.tasks.is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    let found = free.shared.store.get_ref(&root).unwrap().unwrap();
    assert_eq!((found.frequency, found.bytes_served), (0, ByteCount::ZERO));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_requested_keys_are_stored_and_offered() {
    let bank = Arc::<Bank>::default();
    let setup = || Setup { bank: Arc::clone(&bank), ..Setup::default() };
    let seller = Node::start(Setup { price: price(), ..setup() });
    let (middle, third) = (Node::start(setup()), Node::start(setup()));
    let dir = tempfile::tempdir().unwrap();
    for (name, len) in [("a", 300_000), ("b", 2_500_000), ("c", 70_000)] {
        let mut data = Vec::new();
        std::io::Read::read_to_end(&mut Noise { left: len, state: len | 1 }, &mut data).unwrap();
        std::fs::write(dir.path().join(name), data).unwrap();
    }
    let mut staging = seller.shared.store.stage_for("test", Audience::NamedNodes).unwrap();
    let chunking = ChunkingOptions::default();
    let root = unixfs::add_path(dir.path(), &chunking, &mut staging, &mut |_| ()).unwrap().cid;
    staging.commit(Ref { complete: true, ..Ref::new(root) }).unwrap();

    middle.fetch_from(&seller, root, &["a"]).await.unwrap();
    assert_eq!(middle.keys(&root), ["a"]);
    let kept = middle.shared.store.get_ref(&root).unwrap().unwrap();
    assert_eq!(
        kept.keys[0].size,
        ByteCount::new(300_000),
        "the size of the key's DAG, without the blocks above it"
    );
    // The node offers only the content that it has.
    let error = third.fetch_from(&middle, root, &[]).await.unwrap_err();
    assert!(matches!(error, FetchError::NotFound { asked: 1 }), "{error}");
    let error = third.fetch_from(&middle, root, &["b"]).await.unwrap_err();
    assert!(matches!(error, FetchError::NotFound { asked: 1 }), "{error}");
    third.fetch_from(&middle, root, &["a"]).await.unwrap();
    assert_eq!(third.keys(&root), ["a"]);

    let middle = middle.restart(setup()).await;
    assert_eq!(middle.keys(&root), ["a"]);
    let again = middle.fetch_from(&seller, root, &["a"]).await.unwrap();
    assert_eq!((again.provider, again.spent), (None, AttoFil::ZERO), "nothing is bought again");
    let fetched = middle.fetch_from(&seller, root, &["b"]).await.unwrap();
    let shared = seller.shared.store.size(&root).unwrap().unwrap();
    let own = fetched.size.saturating_sub(shared);
    assert_eq!(fetched.spent, price().cost_of(own).unwrap(), "the root block was already stored");
    assert_eq!(middle.keys(&root), ["a", "b"]);
    assert!(!middle.shared.store.get_ref(&root).unwrap().unwrap().complete);

    middle.fetch_from(&seller, root, &["c"]).await.unwrap();
    let whole = middle.fetch_from(&seller, root, &[]).await.unwrap();
    assert_eq!((whole.provider, whole.spent), (None, AttoFil::ZERO), "all of it was already stored");
    assert!(middle.has_all(&root));
    third.fetch_from(&middle, root, &[]).await.unwrap();
    assert!(third.has_all(&root));
}

/// An observer that cancels a retrieval once this much of the content has been received.
struct Until {
    most: ByteCount,
    reached: tokio::sync::Notify,
}

impl FetchObserver for Until {
    fn on_staging(&self, _: &pop_store::Staging) {}

    fn on_progress(&self, held: ByteCount, _: Option<ByteCount>) {
        if held >= self.most {
            self.reached.notify_one();
        }
    }
}

impl Node {
    /// Fetches until this much of the content has been received, then cancels the retrieval.
    pub(super) async fn fetch_partially(&self, root: Cid, path: &[&str], most: ByteCount) {
        let until = Arc::new(Until { most, reached: tokio::sync::Notify::new() });
        let request = request_for(root, path);
        within(async {
            tokio::select! {
                done = self.trade.fetch_observed(request, Reporter::mute(), Some(until.clone())) => panic!("completed too early: {done:?}"),
                () = until.reached.notified() => {}
            }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_retrievals_are_evicted_before_complete_content() {
    let seller = Node::start(Setup::default());
    let disk = (ByteCount::new(100 * MIB), ByteCount::new(4 * MIB));
    let buyer = Node::start(Setup { disk, ..Setup::default() });
    buyer.join(&seller).await;
    let (whole, _) = seller.add_file(5 * MIB, 301);
    buyer.fetch(whole, |_| ()).await.unwrap();
    for n in 0..4 {
        let (root, _) = seller.add_file(40 * MIB, 303 + 2 * n);
        buyer.fetch_partially(root, &[], ByteCount::new(22 * MIB)).await;
    }
    let (last, _) = seller.add_file(60 * MIB, 401);
    buyer.fetch(last, |_| ()).await.unwrap();
    assert!(buyer.has_all(&last) && buyer.has_all(&whole));
    assert!(buyer.disk_usage() <= 100 * MIB);
}
