//! Records and requests between the members of a cluster.

use std::io;

use futures::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::{BodyExt, Empty, StreamBody};
use hyper::body::Frame;
use pop_records::Records;

use super::*;
use crate::cluster::roster::Roster;

/// A node with its records and links.
pub(super) struct LinkedNode {
    node: Node,
    records: Records,
    pub(super) links: MemberLinks,
}

impl LinkedNode {
    fn start(setup: Setup) -> Self {
        let mut node = Node::idle(setup);
        let records = Records::open(node.shared.store.state(), Pool::new(), false).unwrap();
        let links = node.trade.link_members(&records, Arc::get_mut(&mut node.router).unwrap()).unwrap();
        links.serve_calls("echo", |request| async { request });
        node.serve();
        Self { node, records, links }
    }

    /// Waits until the node has tried to send its records to this number of peers, and returns who has confirmed them.
    async fn confirmed(&self, peers: usize) -> Vec<String> {
        within(async {
            loop {
                let found = self.records.replicated().await;
                if found.confirmed.len() + found.missing.len() == peers {
                    break found.confirmed;
                }
                tokio::task::yield_now().await;
            }
        })
        .await
    }

    async fn get(&self, member: u32, service: &'static str) -> io::Result<Response<MemberBody>> {
        let request = Request::new(Empty::new().map_err(|never| match never {}).boxed_unsync());
        within(self.links.send(member, service, request)).await
    }
}

fn member(ordinal: u8) -> Setup {
    Setup::member(ordinal, price(), &Arc::default())
}

pub(super) async fn pair() -> (LinkedNode, LinkedNode) {
    let (a, b) = (LinkedNode::start(member(0)), LinkedNode::start(member(1)));
    a.node.join(&b.node).await;
    assert_eq!(a.confirmed(1).await, ["member 1"]);
    (a, b)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_has_the_records_of_a_node_before_its_request() {
    let (a, b) = pair().await;
    let records = b.records.clone();
    b.links
        .serve_calls("read", move |_| std::future::ready(records.get("key").unwrap().value.clone().into()));
    for value in 0..20 {
        a.records.put("key", vec![value]).await.unwrap();
        let answers = a.links.call_all("read", Buf::new(), DEADLINE).await;
        assert_eq!(answers[0].1.as_ref().unwrap()[..], [value]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_sends_only_the_changed_blocks_of_a_new_version() {
    let (a, b) = pair().await;
    let received = || a.node.shared.net.received_from(b.node.id()).get();
    for (page, expected) in [(900, 4 * MIB..5 * MIB), (901, 901..MIB / 16)] {
        let files = [("s/a", MIB), ("s/t/b", 3 * MIB), ("s/t/index", page)];
        let (root, _) = crate::tests::overlap::add_tree(&b.node, &files);
        let before = received();
        let sources = pop_retrieval::SourceChoice::Only(vec![a.links.stored_content()]);
        let job = pop_retrieval::RetrievalJob::new(request(root), sources);
        within(a.node.trade.retriever().retrieve(job)).await.unwrap();
        assert!(a.node.has_all(&root));
        assert!(expected.contains(&(received() - before)), "{}", received() - before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_that_are_not_read_do_not_stop_others() {
    let (a, b) = pair().await;
    b.links.serve("endless", |_| async {
        let frames = stream::repeat_with(|| Ok(Frame::data(Buf::from_static(&[0; 1 << 16]))));
        Ok(Response::new(StreamBody::new(frames).boxed_unsync()))
    });
    let mut unread = Vec::new();
    for _ in 0..16 {
        unread.push(a.get(1, "endless").await.unwrap());
    }
    // More than the substreams that a peer may have at once.
    for answer in futures::future::join_all((0..400).map(|_| a.get(1, "echo"))).await {
        within(answer.unwrap().into_body().collect()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_body_of_a_member_that_stops_ends_with_an_error() {
    let (a, b) = pair().await;
    b.links.serve("stalled", |_| async {
        let frames = stream::iter([Ok(Frame::data(Buf::from_static(b"start")))]).chain(stream::pending());
        Ok(Response::new(StreamBody::new(frames).boxed_unsync()))
    });
    let body = a.get(1, "stalled").await.unwrap().into_body();
    drop(b);
    assert!(within(body.collect()).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_waits_at_its_sender_during_a_pause_for_a_restart() {
    let (a, b) = pair().await;
    let requests = crate::restart::member_requests(&b.node.trade);
    requests.set_paused(true);
    let mut waiting = Box::pin(a.get(1, "echo"));
    assert!(tokio::time::timeout(std::time::Duration::from_millis(100), &mut waiting).await.is_err());
    requests.set_paused(false);
    waiting.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_without_a_body_keeps_its_length() {
    let (a, b) = pair().await;
    b.links.serve("unchanged", |_| async {
        let body = Empty::new().map_err(|never| match never {}).boxed_unsync();
        Ok(Response::builder().status(304).header("content-length", 7).body(body).unwrap())
    });
    let (head, body) = a.get(1, "unchanged").await.unwrap().into_parts();
    assert_eq!((head.status.as_u16(), head.headers.len()), (304, 1));
    assert_eq!(head.headers["content-length"], "7");
    assert!(within(body.collect()).await.unwrap().to_bytes().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_can_neither_write_records_nor_send_requests() {
    let node = LinkedNode::start(member(0));
    node.records.put("own", vec![1]).await.unwrap();
    // A node with the same list, but without a key from the seed.
    let stranger = LinkedNode::start(Setup { key: None, ..member(1) });
    stranger.records.put("foreign", vec![1]).await.unwrap();
    stranger.node.join(&node.node).await;
    assert!(stranger.confirmed(1).await.is_empty());
    assert_eq!((node.records.get("foreign"), stranger.records.get("own")), (None, None));
    // A server of HTTP/2 begins with its settings.
    if let Ok(mut stream) = within(stranger.node.shared.net.open_stream(node.node.id(), MEMBER_HTTP)).await {
        let read = within(futures::AsyncReadExt::read(&mut stream, &mut [0; 9])).await;
        assert_eq!(read.unwrap_or(0), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_an_older_release_is_missing_and_owns_no_key() {
    let node = LinkedNode::start(member(0));
    let mut older = member(1);
    older.protocols.retain(|id| id != RECORDS && id != pop_wire::SIGNED_RECORDS && id != MEMBER_HTTP);
    let older = Node::start(older);
    node.node.join(&older).await;
    assert!(node.confirmed(1).await.is_empty());
    assert_eq!(node.links.order(b"key"), [None]);
    assert!(node.links.call_all("echo", Buf::new(), DEADLINE).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_a_seed_shows_its_release_by_its_protocols() {
    for is_outdated in [false, true] {
        let mut setup = member(1);
        setup.protocols.retain(|id| !is_outdated || id != pop_wire::SIGNED_RECORDS);
        let node = LinkedNode::start(member(0));
        let other = LinkedNode::start(setup);
        node.node.join(&other.node).await;
        within(async {
            while node.confirmed(1).await.is_empty() {
                tokio::task::yield_now().await;
            }
        })
        .await;
        assert!(node.records.received_from("member 1").await);
        let names = outdated_after_restart(&node.records, &node.node).await;
        assert_eq!(names, Vec::from_iter(is_outdated.then_some("1")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_never_met_an_outdated_one_learns_of_it_and_of_its_upgrade() {
    let node = LinkedNode::start(member(0));
    let mut changes = node.records.subscribe_lasting();
    for is_outdated in [true, false] {
        let mut setup = member(1);
        setup.protocols.retain(|id| !is_outdated || id != pop_wire::SIGNED_RECORDS);
        let other = LinkedNode::start(setup);
        node.node.join(&other.node).await;
        let key = format!("older-member/{}", other.node.shared.net.local_peer_id());
        while node.records.get(&key).is_some() != is_outdated {
            within(changes.changed()).await.unwrap();
        }
        let (records, roster, _node) = new_member();
        records.receive("member 0", node.records.lasting()).await.unwrap();
        assert_eq!(roster.members_without_access().contains(&"1".to_owned()), is_outdated);
        other.node.shared.stop.cancel();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_member_that_is_away_for_months_blocks_nothing_but_counts_as_uninformed() {
    let node = LinkedNode::start(member(0));
    let absent = Node::idle(member(1)).shared.net.local_peer_id();
    let long_ago = std::time::UNIX_EPOCH + Duration::from_secs(pop_task::unix_seconds() - 100 * 24 * 3600);
    let micros = u64::try_from(long_ago.duration_since(std::time::UNIX_EPOCH).unwrap().as_micros()).unwrap();
    let state = node.node.shared.store.state();
    state.apply(pop_store::Batch::new().put("records/holders", "member 1", micros.to_be_bytes())).unwrap();
    let stored = Records::open(state, Pool::new(), true).unwrap();
    let mut unused = Node::idle(member(0));
    let restarted =
        Roster::register(&node.node.trade, &stored, None, Arc::get_mut(&mut unused.router).unwrap());
    let update = pop_records::Update { records: Vec::new(), is_complete: true, is_current: true };
    stored.receive("member 2", update).await.unwrap();
    let mut changes = stored.subscribe_lasting();
    tokio::spawn(restarted.links().clone().run());
    while stored.get(&format!("older-member/{absent}")).is_none() {
        within(changes.changed()).await.unwrap();
    }
    let (records, new, _node) = new_member();
    records.receive("member 0", stored.lasting()).await.unwrap();
    for roster in [&restarted, &new] {
        assert!(roster.members_without_access().is_empty());
        assert!(roster.holders_without_access(Duration::from_secs(99 * 24 * 3600)).is_empty());
        assert_eq!(roster.holders_without_access(Duration::MAX), ["member 1"]);
    }

    assert_eq!(new.remove("1", true).await.unwrap().0, "1");
    stored.receive("member 2", records.lasting()).await.unwrap();
    for (roster, records) in [(restarted, stored), (new, records)] {
        assert!(roster.holders_without_access(Duration::MAX).is_empty());
        assert!(!pop_records::internal::ClusterRecords(&records).is_excluded(&absent.to_string()));
    }
}

/// Returns the records and the roster of member 2, which has met no other.
fn new_member() -> (Records, Roster, Node) {
    let mut node = Node::idle(member(2));
    let records = Records::open(node.shared.store.state(), Pool::new(), false).unwrap();
    let roster = Roster::register(&node.trade, &records, None, Arc::get_mut(&mut node.router).unwrap());
    (records, roster, node)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_absent_member_of_a_seed_that_only_an_earlier_release_has_met_is_outdated() {
    let node = LinkedNode::start(member(0));
    assert_eq!(outdated_after_restart(&node.records, &node.node).await, ["1"]);
}

/// Stores a contact with member 1 as every release does, and asks a new roster that has only the node's store.
async fn outdated_after_restart(records: &Records, node: &Node) -> Vec<String> {
    records.receive("member 1", pop_records::Update::default()).await.unwrap();
    let stored = Records::open(node.shared.store.state(), Pool::new(), true).unwrap();
    let mut unused = Node::idle(member(0));
    let router = Arc::get_mut(&mut unused.router).unwrap();
    Roster::register(&node.trade, &stored, None, router).members_without_access()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_reaches_only_the_services_that_are_registered() {
    let (asker, _member) = pair().await;
    for service in ["", "rpc", "pop_walletExport", "../echo"] {
        assert!(asker.get(1, service).await.is_err(), "{service}");
    }
    assert!(asker.get(1, "echo").await.is_ok());
}
