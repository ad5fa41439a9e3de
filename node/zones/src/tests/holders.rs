//! A zone for the cluster: one member holds it, and a remote one serves it without knowing its origin.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::policies::set_policy;
use super::*;
use crate::cluster::published::FOLDER;
use crate::{Asker, ClusterLinks, ClusterZones, KnownMember, MemberOrder, Members};

const HOLDER: &str = "holder";
/// What the two members are to each other.
const INVITED: Asker = Asker { has_seed: false, is_near: false };

/// The links of a member that is alone in its place, and may know a holder.
struct MemoryLinks {
    holder: Option<ClusterZones>,
}

pub(super) struct Pair {
    pub(super) origin: Origin,
    pub(super) holder: Node,
    pub(super) remote: Node,
}

impl ClusterLinks for MemoryLinks {
    fn order(&self, _: &[u8; 32]) -> MemberOrder {
        MemberOrder::default()
    }

    fn members(&self) -> Vec<KnownMember> {
        let member = KnownMember {
            number: 0,
            id: HOLDER.to_owned(),
            name: HOLDER.to_owned(),
            asker: INVITED,
            is_reachable: true,
            has_other_version: false,
        };
        if self.holder.is_some() { vec![member] } else { Vec::new() }
    }

    fn send_to_holder(
        &self,
        _: u32,
        mut request: Request<Body>,
        _: bool,
    ) -> BoxFuture<'static, std::io::Result<Response<Body>>> {
        let holder = self.holder.clone().unwrap();
        request.extensions_mut().insert(INVITED);
        Box::pin(async move { holder.respond_as_holder(request).await })
    }
}

/// The links to a holder whose first request fails with an error of this kind.
struct RestartingHolder {
    links: Arc<dyn ClusterLinks>,
    error: parking_lot::Mutex<Option<std::io::ErrorKind>>,
}

impl ClusterLinks for RestartingHolder {
    fn order(&self, key: &[u8; 32]) -> MemberOrder {
        self.links.order(key)
    }

    fn members(&self) -> Vec<KnownMember> {
        self.links.members()
    }

    fn send_to_holder(
        &self,
        member: u32,
        request: Request<Body>,
        is_bulk: bool,
    ) -> BoxFuture<'static, std::io::Result<Response<Body>>> {
        match self.error.lock().take() {
            Some(kind) => Box::pin(std::future::ready(Err(std::io::Error::from(kind)))),
            None => self.links.send_to_holder(member, request, is_bulk),
        }
    }
}

impl Pair {
    /// Makes the next request of the remote member to the holder fail.
    fn fail_once(&self, kind: std::io::ErrorKind) {
        let mut links = self.remote.zones.cache.upstream.holders.0.write();
        let restarting = RestartingHolder { links: links.clone().unwrap(), error: Some(kind).into() };
        *links = Some(Arc::new(restarting));
    }

    /// Publishes `a.example` with a policy at the holder, and copies its record to the remote member.
    pub(super) async fn new(policy: &str) -> Self {
        Self::with_remote_limits(policy, limits()).await
    }

    async fn with_remote_limits(policy: &str, limits: Limits) -> Self {
        let origin = Origin::new().await;
        let (holder, links) = start_holder(&origin, policy).await;
        let remote = Node::with(&origin, limits, Options::default());
        let following = ClusterZones::new(&remote.zones, "remote".to_owned(), true, links);
        remote.zones.set_zones(&[]);
        for record in holder.zones.cache.records.list(FOLDER) {
            remote.zones.cache.records.put(&record.key, record.value.to_vec()).await.unwrap();
        }
        following.follow();
        Self { origin, holder, remote }
    }
}

/// Returns a holder that has published `a.example`, and the links to it.
async fn start_holder(origin: &Origin, policy: &str) -> (Node, Arc<dyn ClusterLinks>) {
    let holder = Node::new(origin);
    let links = Arc::new(MemoryLinks { holder: None });
    let published = ClusterZones::new(&holder.zones, HOLDER.to_owned(), true, links);
    set_policy(&holder, origin, policy);
    assert!(published.publish(std::future::ready(Ok(false))).await.unwrap());
    (holder, Arc::new(MemoryLinks { holder: Some(published) }))
}

#[tokio::test]
async fn a_holder_fetches_for_a_remote_member_and_both_keep_the_response() {
    let Pair { origin, holder, remote } = Pair::new("{'cluster': true}").await;
    assert_eq!(remote.fill(&origin, "/x", FRESH, "one").await.text(), "one");
    for node in [&holder, &remote] {
        let answer = node.get("/x", "").await;
        assert_eq!(answer.text(), "one");
        assert_eq!(answer.cache_status(), "pop; hit");
    }
    assert_eq!(holder.zones.stats()[0].origin_requests, 1);
    assert_eq!(remote.zones.stats()[0].origin_requests, 0);
}

#[tokio::test]
async fn neither_the_holder_nor_the_remote_member_shares_a_private_response() {
    for (request_headers, response_headers) in
        [("", "cache-control: private, max-age=3600"), ("authorization: Bearer alice", FRESH)]
    {
        let Pair { origin, holder, remote } = Pair::new("{'cluster': true}").await;
        let request = remote.begin("/x", request_headers);
        assert!(origin.answer(200, response_headers, "alice").await.contains(request_headers));
        assert_eq!(finish(request).await.text(), "alice");
        for node in [&remote, &holder] {
            assert_eq!(node.fill(&origin, "/x", "cache-control: no-store", "nobody").await.text(), "nobody");
        }
    }
}

#[tokio::test]
async fn a_post_that_was_not_sent_waits_for_a_restarting_holder() {
    let pair = Pair::new("{'cluster': true}").await;
    pair.fail_once(std::io::ErrorKind::NotConnected);
    let request = pair.remote.send("POST /x", "content-length: 4", "data");
    let mut exchange = pair.origin.next().await;
    let mut body = [0; 4];
    exchange.stream.read_exact(&mut body).await.unwrap();
    assert_eq!(&body, b"data");
    exchange.answer(200, "", "done").await;
    assert_eq!(finish(request).await.text(), "done");
}

#[tokio::test]
async fn a_read_that_the_restart_of_its_holder_cuts_off_is_repeated() {
    let Pair { origin, holder, remote } = Pair::new("{'cluster': true}").await;
    let request = remote.begin("/poll", "");
    let _unanswered = origin.next().await;
    let (_restarted, links) = start_holder(&origin, "{'cluster': true}").await;
    *remote.zones.cache.upstream.holders.0.write() = Some(links);
    soon(holder.zones.close()).await;
    let repeated = origin.next().await;
    assert_eq!(remote.zones.stats()[0].origin_error, None);
    repeated.answer(200, "", "event").await;
    assert_eq!(finish(request).await.text(), "event");
}

#[tokio::test]
async fn a_post_that_a_holder_may_have_got_is_not_repeated() {
    let pair = Pair::new("{'cluster': true}").await;
    pair.fail_once(std::io::ErrorKind::Other);
    assert_eq!(finish(pair.remote.send("POST /x", "content-length: 4", "data")).await.status, 502);
}

#[tokio::test]
async fn interim_responses_restart_the_timeout_through_a_holder() {
    let limits = Limits { member: Duration::from_secs(10), ..limits() };
    let pair = Pair::with_remote_limits("{'cluster': true, 'timeout': '20s'}", limits).await;
    let job = pair.remote.send("POST /job", "", "");
    let mut exchange = pair.origin.next().await;
    exchange.stream.get_ref().set_nodelay(true).unwrap();
    for _ in 0..40 {
        exchange.send(b"HTTP/1.1 102 Processing\r\n\r\n").await;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(1)).await;
        tokio::time::resume();
    }
    exchange.answer(200, "", "done").await;
    assert!(finish(job).await.is(200, b"done"));
}

/// The links of a holder to a remote member, which count its requests.
struct CountedRemote {
    zones: Zones,
    requests: Arc<AtomicUsize>,
}

impl ClusterLinks for CountedRemote {
    fn order(&self, _: &[u8; 32]) -> MemberOrder {
        MemberOrder::default()
    }

    fn members(&self) -> Vec<KnownMember> {
        let [id, name] = ["remote"; 2].map(str::to_owned);
        vec![KnownMember {
            number: 1,
            id,
            name,
            asker: INVITED,
            is_reachable: true,
            has_other_version: false,
        }]
    }

    fn send_to_holder(
        &self,
        _: u32,
        _: Request<Body>,
        _: bool,
    ) -> BoxFuture<'static, std::io::Result<Response<Body>>> {
        unreachable!("the remote member holds no zone")
    }
}

impl Members for CountedRemote {
    fn order(&self, _: &[u8; 32]) -> MemberOrder {
        MemberOrder::default()
    }

    fn send(&self, _: u32, request: Request<()>) -> BoxFuture<'static, std::io::Result<Response<Body>>> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let zones = self.zones.clone();
        Box::pin(async move { Ok(zones.respond_to_member(request).await) })
    }
}

#[tokio::test]
async fn a_holder_tells_the_sender_of_a_change_only_about_urls_that_it_may_have() {
    let Pair { origin, holder, remote } = Pair::new("{'cluster': true}").await;
    let requests = Arc::new(AtomicUsize::new(0));
    let links = Arc::new(CountedRemote { zones: remote.zones.clone(), requests: Arc::clone(&requests) });
    holder.zones.set_members(links.clone());
    *holder.zones.cache.upstream.holders.0.write() = Some(links);
    for (cached, changed, headers, expected) in
        [("/a", "/other", "", 0), ("/b", "/b", "", 1), ("/c", "/form", "location: /c", 1)]
    {
        remote.fill(&origin, cached, FRESH, "old").await;
        let change = remote.send(&format!("POST {changed}"), "", "");
        origin.answer(200, headers, "done").await;
        assert_eq!(finish(change).await.text(), "done");
        assert_eq!(requests.swap(0, Ordering::Relaxed), expected, "{changed}");
        if expected > 0 {
            assert_eq!(remote.fill(&origin, cached, FRESH, "new").await.text(), "new");
        }
    }
}
