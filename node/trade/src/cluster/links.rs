//! HTTP requests between the members of a cluster, for the services that other parts of the node register.

mod incoming;

use std::collections::{HashMap, HashSet};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Body;
use parking_lot::{Mutex, RwLock};
use pop_cluster::records::Records;
use pop_content::retrieval::ContentSource;
use pop_dag::{Block, Codec};
use pop_exchange::wire::member;
use pop_net::{NetEvent, PeerId, Stream};
use pop_task::limiter::GuardedBody;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::SharedCache;
use super::link::{
    BULK, ConnectionKind, LASTING, MemberLink, MemberRelation, PLAIN, Spawner, StreamReservation,
};
use super::liveness::Liveness;
use super::message::{MemberBody, seal_request, unseal_response};
use super::pieces::{in_pieces, joined};
use super::record_sync::{RecordLink, receive_records};
use super::source::EveryMember;
use super::upload::{cancel_unless_complete, cancellable_body};
use crate::router::Router;
use crate::shared::RemotePeer;

/// The header that names the service for a request.
const SERVICE: &str = "pop-service";
/// The maximum size of the request and of the response of a call.
const MAX_CALL: usize = 1 << 20;
/// The number of own tasks at which substreams with records are rejected. A member needs only one.
const MAX_TASKS: usize = 1 << 16;
/// The number of connections that are tried for a request. Only a request shows that the member has closed one.
const MAX_ATTEMPTS: usize = 3;
/// How long a request waits for a connection before the network checks the member. Visitors leave before the request fails.
const CHECK_DELAY: Duration = Duration::from_secs(2);

/// The place for the permit of the stream that carries a request. Both bodies keep it.
type PermitSlot = Arc<Mutex<Option<OwnedSemaphorePermit>>>;

/// The function that answers the requests for a service.
type Service =
    Arc<dyn Fn(Request<MemberBody>) -> BoxFuture<'static, io::Result<Response<MemberBody>>> + Send + Sync>;

/// A handle to the connections with the other members of the cluster. Clones share them.
#[derive(Clone)]
pub struct MemberLinks(pub(super) Arc<LinkState>);

pub(super) struct LinkState {
    pub(super) cache: Arc<SharedCache>,
    pub(super) records: Records,
    pub(super) links: RwLock<HashMap<PeerId, Arc<MemberLink>>>,
    /// All connected peers, because any of them can become a member.
    pub(super) peers: Mutex<HashSet<PeerId>>,
    services: RwLock<HashMap<&'static str, Service>>,
    /// The requests on bulk connections to all members. Further ones use the plain connections.
    bulk_requests: Arc<Semaphore>,
    pub(super) spawner: Spawner,
}

impl MemberLinks {
    /// Registers the protocols for records and for requests. Blocks the thread.
    pub(crate) fn register(cache: &Arc<SharedCache>, records: Records, router: &mut Router) -> Self {
        let spawner = Spawner { tasks: TaskTracker::new(), stop: cache.client.shared.stop.clone() };
        let link = |(number, peer): (u32, &PeerId)| {
            (*peer, Arc::new(MemberLink::new(number, *peer, &number.to_string(), &spawner)))
        };
        let links = Self(Arc::new(LinkState {
            cache: Arc::clone(cache),
            records,
            links: RwLock::new((0..).zip(&cache.seed).map(link).collect()),
            peers: Mutex::default(),
            services: RwLock::default(),
            bulk_requests: Arc::new(Semaphore::new(BULK.requests.into())),
            spawner,
        }));
        let observer = links.clone();
        let protocol = cache.for_members(PLAIN.protocol).unpaced();
        router.serve(protocol.with_id(member::RECORDS), &links, Self::accept_records);
        router.serve(protocol.with_id(BULK.protocol), &links, |links, peer, stream| {
            links.accept(BULK, peer, stream)
        });
        router.serve(protocol, &links, |links, peer, stream| links.accept(PLAIN, peer, stream));
        router.observe(move |event| {
            let mut peers = observer.0.peers.lock();
            match event {
                NetEvent::Connected { peer } if peers.insert(*peer) => observer.on_connection(*peer, true),
                NetEvent::Identified { peer, .. } if peers.contains(peer) => {
                    observer.on_connection(*peer, true)
                }
                NetEvent::Disconnected { peer, .. } if peers.remove(peer) => {
                    observer.on_connection(*peer, false)
                }
                _ => {}
            }
        });
        links
    }

    /// Waits until the node stops and the tasks of the links have ended. Then drops the services, which refer to the node.
    pub async fn run(self) {
        self.0.spawner.stop.cancelled().await;
        self.0.spawner.tasks.close();
        self.0.spawner.tasks.wait().await;
        self.0.services.write().clear();
    }

    /// Returns whether this node belongs to a cluster at the moment.
    pub fn has_members(&self) -> bool {
        self.0.cache.has_members()
    }

    /// Returns a token that is cancelled when the shutdown begins. The node then takes no new request of a member and waits for
    /// the running ones, so a service must end its endless responses.
    pub fn draining(&self) -> CancellationToken {
        self.0.cache.client.shared.draining.child_token()
    }

    /// Returns the numbers of the members of this place in the order for a key, with `None` for this node. Members that are
    /// silent are left out.
    pub fn order(&self, key: &[u8]) -> Vec<Option<u32>> {
        if !self.has_members() {
            return vec![None];
        }
        let name = Block::of(Codec::Raw, Bytes::copy_from_slice(key));
        let ranked = self.0.cache.members.lock().ranked(name.cid(), Instant::now());
        let local = self.0.cache.client.shared.net.local_peer_id();
        let number =
            |peer| if peer == local { Some(None) } else { Some(Some(self.reachable(&peer)?.number)) };
        ranked.into_iter().filter_map(number).collect()
    }

    /// Answers the requests of members for a service. After an error of `handler`, the request fails for the member too.
    pub fn serve<F>(
        &self,
        service: &'static str,
        handler: impl Fn(Request<MemberBody>) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = io::Result<Response<MemberBody>>> + Send + 'static,
    {
        self.0.services.write().insert(service, Arc::new(move |request| handler(request).boxed()));
    }

    /// Sends a request to a service of the member with a number. The member first gets all records of this node,
    /// so its response cannot predate a purge that is known here. The caller limits the time for a slow service.
    /// Dropping the future or the body cancels the request.
    ///
    /// # Errors
    /// The member is silent, is stopping or lacks the service; [`Self::order`] then leaves it out for a while. A body
    /// that is cut off ends with an error.
    pub async fn send(
        &self,
        number: u32,
        service: &'static str,
        request: Request<MemberBody>,
    ) -> io::Result<Response<MemberBody>> {
        let member = self.0.cache.peer(number).ok_or(io::ErrorKind::NotConnected)?;
        let response = self.exchange(member, service, request).boxed().await;
        let mut members = self.0.cache.members.lock();
        match &response {
            Ok(_) => members.on_answer(&member),
            // Requests that fail together count once.
            Err(_) if members.is_paused(&member, Instant::now()) => {}
            Err(_) => members.on_silence(&member, Instant::now()),
        }
        response
    }

    /// Like [`Self::send`] for a request whose body is streamed. With `is_bulk`, it gets large windows if there is memory for
    /// them. A failure may be that of the body, so the member stays in the order. An error of the kind `NotConnected` means
    /// that nothing was sent, and that the body is unread.
    pub(crate) async fn send_streamed(
        &self,
        number: u32,
        service: &'static str,
        request: Request<MemberBody>,
        is_bulk: bool,
    ) -> io::Result<Response<MemberBody>> {
        let member = self.0.cache.peer(number).ok_or(io::ErrorKind::NotConnected)?;
        let bulk_permit = Arc::clone(&self.0.bulk_requests).try_acquire_owned().ok().filter(|_| is_bulk);
        let kind = if bulk_permit.is_some() {
            BULK
        } else if is_bulk {
            PLAIN
        } else {
            LASTING
        };
        let reservation = self.reserve(member, kind).boxed().await.map_err(unsent_error)?;
        let permits = Arc::new((PermitSlot::default(), bulk_permit));
        let abandoned = CancellationToken::new();
        let guard = abandoned.clone().drop_guard();
        let mut request = seal_request(request);
        if !request.body().is_end_stream() {
            request = request.map(|body| {
                let body = cancellable_body(self.suit_line(member, joined(body)), abandoned);
                GuardedBody::new(body, Arc::clone(&permits)).boxed_unsync()
            });
        }
        let request = to_service(service, request)?;
        let response = self.send_reserved(member, kind, reservation, &permits.0, request).boxed().await?;
        Ok(cancel_unless_complete(response, guard).map(|body| GuardedBody::new(body, permits).boxed_unsync()))
    }

    /// Returns a source that asks all connected members for what they have stored.
    pub fn stored_content(&self) -> Arc<dyn ContentSource> {
        Arc::new(EveryMember(Arc::clone(&self.0.cache)))
    }

    /// Answers the calls of [`Self::call_all`]. The handler gets what the caller is to this node.
    pub fn serve_calls<F>(
        &self,
        service: &'static str,
        handler: impl Fn(MemberRelation, Bytes) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Bytes> + Send + 'static,
    {
        let handler = Arc::new(handler);
        self.serve(service, move |request| {
            let (handler, caller) = (Arc::clone(&handler), request.extensions().get().copied());
            async move {
                let (caller, request) =
                    (caller.ok_or(io::ErrorKind::NotConnected)?, read_call(request.into_body()).await?);
                Ok(Response::new(whole(handler(caller, request).await)))
            }
        });
    }

    /// Sends up to 1 MiB to a service of all reachable members at once, and returns their names and answers, or what
    /// has failed within `limit`. Dropping the future cancels the calls.
    pub async fn call_all(
        &self,
        service: &'static str,
        body: Bytes,
        limit: Duration,
    ) -> Vec<(String, io::Result<Bytes>)> {
        let members = self.0.cache.connected().into_iter().map(|(_, peer)| peer).collect();
        self.call(members, service, body, limit).await
    }

    /// Like [`Self::call_all`] for some members.
    pub(super) async fn call(
        &self,
        members: Vec<PeerId>,
        service: &'static str,
        body: Bytes,
        limit: Duration,
    ) -> Vec<(String, io::Result<Bytes>)> {
        let mut calls = Vec::new();
        for link in members.iter().filter_map(|peer| self.reachable(peer)) {
            let (mut request, number) = (Request::new(whole(body.clone())), link.number);
            *request.method_mut() = http::Method::POST;
            let exchange = async move {
                // Unlike `send`, this does not take a member without the service for a silent one.
                let member = self.0.cache.peer(number).ok_or(io::ErrorKind::NotConnected)?;
                read_call(self.exchange(member, service, request).boxed().await?.into_body()).await
            };
            calls.push(async move {
                (link.name.clone(), timeout(limit, exchange).await.unwrap_or_else(|late| Err(late.into())))
            });
        }
        join_all(calls).boxed().await
    }

    pub(super) fn link(&self, member: &PeerId) -> Option<Arc<MemberLink>> {
        self.0.links.read().get(member).cloned()
    }

    /// Returns the link to a member if it is connected and confirms records.
    pub(super) fn reachable(&self, member: &PeerId) -> Option<Arc<MemberLink>> {
        self.link(member).filter(|link| self.0.records.is_reachable(&link.name))
    }

    /// Sends a request with a short body on a plain connection.
    async fn exchange(
        &self,
        member: PeerId,
        service: &'static str,
        request: Request<MemberBody>,
    ) -> io::Result<Response<MemberBody>> {
        let reservation = self.reserve(member, PLAIN).await?;
        let request = to_service(service, request)?;
        let permit = PermitSlot::default();
        let response = self.send_reserved(member, PLAIN, reservation, &permit, request).boxed().await?;
        Ok(response.map(|body| GuardedBody::new(body, permit).boxed_unsync()))
    }

    /// Sends a request on a reserved stream, or on another one if the member has closed that connection before.
    async fn send_reserved(
        &self,
        member: PeerId,
        kind: ConnectionKind,
        mut reservation: StreamReservation,
        permit: &PermitSlot,
        mut request: Request<MemberBody>,
    ) -> io::Result<Response<MemberBody>> {
        let mut attempts = 0;
        loop {
            let mut sender = reservation.sender;
            *permit.lock() = Some(reservation.permit);
            let mut failed = match sender.try_send_request(request).await {
                Ok(response) => return Ok(unseal_response(response)),
                Err(failed) => failed,
            };
            let unsent = failed.take_message();
            let error = failed.into_error();
            if error.is_timeout() {
                self.check_connections(member);
            }
            let error = io::Error::other(error);
            let Some(unsent) = unsent else { return Err(error) };
            attempts += 1;
            if attempts == MAX_ATTEMPTS {
                return Err(unsent_error(error));
            }
            request = unsent;
            reservation = self.reserve(member, kind).boxed().await.map_err(unsent_error)?;
        }
    }

    /// Reserves a stream for a request, once the member has the records of this node.
    async fn reserve(&self, member: PeerId, kind: ConnectionKind) -> io::Result<StreamReservation> {
        let (link, cache) = (self.link(&member).ok_or(io::ErrorKind::NotConnected)?, &self.0.cache);
        let open = async {
            Box::pin(cache.prefer_tcp(member)).await;
            Box::pin(cache.client.shared.net.open_stream(member, kind.protocol))
                .await
                .map_err(io::Error::other)
        };
        let liveness = Liveness::new(&cache.client.shared.net, member);
        let connect = async {
            if !self.0.records.replicated_to(&link.name).await {
                return Err(io::ErrorKind::NotConnected.into());
            }
            link.connect(kind, liveness.clone(), open).await
        };
        let mut reserved = pin!(liveness.within(kind.silence.min(BULK.silence), connect));
        if let Ok(reservation) = timeout(CHECK_DELAY, &mut reserved).await {
            return reservation?;
        }
        self.check_connections(member);
        reserved.await?
    }

    /// Lets the network close the connections to a member that are dead. Its records may use another one, and so show nothing.
    fn check_connections(&self, member: PeerId) {
        let net = self.0.cache.client.shared.net.clone();
        self.0.spawner.spawn(async move { timeout(BULK.silence, net.connect(member, Vec::new())).await });
    }

    /// Starts or wakes the task that sends records to a peer, if it is a member. The caller must hold the lock `peers`.
    pub(super) fn on_connection(&self, peer: PeerId, is_connected: bool) {
        let Some(link) = self.link(&peer) else { return };
        let shared = &self.0.cache.client.shared;
        let has_other_version = is_connected && shared.other_version(&peer).is_some();
        let is_usable = is_connected && !has_other_version;
        let before = *link.is_connected.borrow();
        if has_other_version {
            self.0.records.on_incompatible(&link.name);
        }
        if before == Some(is_usable) {
            return;
        }
        if is_usable {
            shared.net.pace(peer);
            self.0.records.on_connected(&link.name);
        }
        link.is_connected.send_replace(Some(is_usable));
        if before.is_none() {
            let (cache, records) = (Arc::clone(&self.0.cache), self.0.records.clone());
            link.spawner.spawn(RecordLink { cache, records, link: Arc::clone(&link) }.run());
        }
    }

    /// Starts the task that receives the records of a member. It goes on while the gateway sends its last responses.
    async fn accept_records(self, peer: RemotePeer, stream: Stream) {
        if let Some(link) = self.link(&peer.id).filter(|_| self.0.spawner.tasks.len() < MAX_TASKS) {
            link.spawner.spawn(receive_records(self.0.records.clone(), Arc::clone(&link), stream));
        }
    }

    /// Cuts a body for a member into pieces that let other messages pass.
    fn suit_line(&self, member: PeerId, body: MemberBody) -> MemberBody {
        let capacity = self.0.cache.client.shared.net.pace(member);
        in_pieces(body, move || capacity.get())
    }
}

/// Addresses a request to a service.
fn to_service(service: &'static str, mut request: Request<MemberBody>) -> io::Result<Request<MemberBody>> {
    // HTTP/2 requires a scheme and an authority.
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let url = Uri::builder().scheme("http").authority("member").path_and_query(path).build();
    *request.uri_mut() = url.map_err(io::Error::other)?;
    request.headers_mut().insert(SERVICE, HeaderValue::from_static(service));
    Ok(request)
}

/// Marks an error as one before which nothing was sent to the member.
fn unsent_error(cause: io::Error) -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, cause)
}

/// Returns a body with these bytes. Its length is stated, so the receiver notices if it is cut off.
fn whole(bytes: Bytes) -> MemberBody {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

/// Reads the request or the response of a call.
fn read_call(body: MemberBody) -> BoxFuture<'static, io::Result<Bytes>> {
    let read = Limited::new(body, MAX_CALL).collect();
    read.map(|read| read.map(|body| body.to_bytes()).map_err(io::Error::other)).boxed()
}
