//! HTTP requests between the members of a cluster, for the services that other parts of the node register.
//!
//! One substream to each member carries an HTTP/2 connection, so requests do not count for the limits on substreams.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all, poll_fn};
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::RwLock;
use pop_dag::{Block, Codec};
use pop_net::{NetEvent, PeerId, Stream};
use pop_records::Records;
use pop_retrieval::ContentSource;
use pop_wire::{MEMBER_HTTP, RECORDS};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;
use tokio_util::compat::FuturesAsyncReadCompatExt;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::message::{MemberBody, seal_response, unseal_response};
use super::record_sync::{RecordLink, receive_records};
use super::source::EveryMember;
use super::{MEMBERS, SharedCache};
use crate::router::{InboundProtocol, Router};
use crate::shared::RemotePeer;

/// The header that names the service for a request.
const SERVICE: &str = "pop-service";
/// How long a member may be silent before it gets a ping.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member may take to answer a ping, or to become ready for a request. Then its requests fail.
const SILENCE: Duration = Duration::from_secs(3);
/// The bytes that a request or response may have in flight, and so in memory if its reader is slow.
const STREAM_WINDOW: u32 = 512 << 10;
/// The largest window of HTTP/2, so that slow readers cannot stop the other responses of a connection.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// The maximum number of concurrent requests of a member. Their windows fit into that of the connection. Others wait.
const MAX_REQUESTS: u32 = 4000;
/// The maximum size of the headers of a message: more than the gateway and its clients for origins accept.
const MAX_HEADERS: u32 = 256 << 10;
/// The maximum size of the request and of the response of a call.
const MAX_CALL: usize = 1 << 20;
/// The number of own tasks at which substreams with records are rejected. A member needs only one.
const MAX_TASKS: usize = 1 << 16;

/// The function that answers the requests for a service.
type Service =
    Arc<dyn Fn(Request<MemberBody>) -> BoxFuture<'static, io::Result<Response<MemberBody>>> + Send + Sync>;

/// A handle to the connections with the other members of the cluster. Clones share them.
#[derive(Clone)]
pub struct MemberLinks(Arc<LinkState>);

struct LinkState {
    cache: Arc<SharedCache>,
    records: Records,
    links: HashMap<PeerId, MemberLink>,
    services: RwLock<HashMap<&'static str, Service>>,
    spawner: Spawner,
}

/// The link to a node that can belong to the cluster.
struct MemberLink {
    number: u32,
    /// Its name in records and messages.
    name: String,
    /// Whether it is connected, or `None` if it has never been.
    is_connected: watch::Sender<Option<bool>>,
    /// Locked while the connection is opened, so that requests share it.
    sender: Mutex<Option<SendRequest<MemberBody>>>,
}

/// The executor for tasks that run until the node stops. Unlike those of deals, the shutdown does not wait for them.
#[derive(Clone)]
struct Spawner {
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl MemberLinks {
    /// Registers the protocols for records and for requests.
    pub(crate) fn register(cache: &Arc<SharedCache>, records: Records, router: &mut Router) -> Self {
        let link = |(number, peer): (u32, &PeerId)| {
            let (name, is_connected) = (format!("member {number}"), watch::Sender::new(None));
            (*peer, MemberLink { number, name, is_connected, sender: Mutex::default() })
        };
        let links = Self(Arc::new(LinkState {
            cache: Arc::clone(cache),
            records,
            links: (0..).zip(&cache.allowed).map(link).collect(),
            services: RwLock::default(),
            spawner: Spawner { tasks: TaskTracker::new(), stop: cache.client.shared.stop.clone() },
        }));
        let (filter, observer) = (Arc::clone(cache), links.clone());
        let protocol = InboundProtocol::new(MEMBER_HTTP, MEMBERS)
            .unpaced()
            .only_for(move |peer| filter.members.lock().is_member(peer));
        router.serve(protocol.with_id(RECORDS), &links, Self::accept_records);
        router.serve(protocol, &links, Self::accept_requests);
        router.observe(move |event| match event {
            NetEvent::Connected { peer } => observer.on_connection(*peer, true),
            NetEvent::Disconnected { peer, .. } => observer.on_connection(*peer, false),
            _ => {}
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

    /// Returns the numbers of the members in the order for a key, with `None` for this node. Members that are silent, or
    /// run a release without this protocol, are left out.
    pub fn order(&self, key: &[u8]) -> Vec<Option<u32>> {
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
        mut request: Request<MemberBody>,
    ) -> io::Result<Response<MemberBody>> {
        let member = usize::try_from(number).ok().and_then(|number| self.0.cache.allowed.get(number));
        let member = *member.ok_or(io::ErrorKind::NotConnected)?;
        // HTTP/2 requires a scheme and an authority.
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let url = Uri::builder().scheme("http").authority("member").path_and_query(path).build();
        *request.uri_mut() = url.map_err(io::Error::other)?;
        request.headers_mut().insert(SERVICE, HeaderValue::from_static(service));
        let exchange = async {
            let mut sender = timeout(SILENCE, self.connect(member)).await??;
            sender.send_request(request).await.map_err(io::Error::other)
        };
        let response = exchange.boxed().await;
        let mut members = self.0.cache.members.lock();
        match &response {
            Ok(_) => members.on_answer(&member),
            // Requests that fail together count once.
            Err(_) if members.is_paused(&member, Instant::now()) => {}
            Err(_) => members.on_silence(&member, Instant::now()),
        }
        response.map(unseal_response)
    }

    /// Returns a source that asks all connected members for what they have stored.
    pub fn stored_content(&self) -> Arc<dyn ContentSource> {
        Arc::new(EveryMember(Arc::clone(&self.0.cache)))
    }

    /// Answers the calls of [`Self::call_all`].
    pub fn serve_calls<F>(&self, service: &'static str, handler: impl Fn(Bytes) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Bytes> + Send + 'static,
    {
        let handler = Arc::new(handler);
        self.serve(service, move |request| {
            let handler = Arc::clone(&handler);
            async move {
                let request = read_call(request.into_body()).await?;
                Ok(Response::new(whole(handler(request).await)))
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
        let mut calls = Vec::new();
        for link in self.0.cache.allowed.iter().filter_map(|peer| self.reachable(peer)) {
            let mut request = Request::new(whole(body.clone()));
            *request.method_mut() = http::Method::POST;
            let call =
                async move { read_call(self.send(link.number, service, request).await?.into_body()).await };
            calls.push(async move {
                (link.name.clone(), timeout(limit, call).await.unwrap_or_else(|late| Err(late.into())))
            });
        }
        join_all(calls).boxed().await
    }

    /// Returns the link to a member if it is connected and confirms records.
    fn reachable(&self, member: &PeerId) -> Option<&MemberLink> {
        self.0.links.get(member).filter(|link| self.0.records.is_reachable(&link.name))
    }

    /// Returns the connection to a member, once the member has the records of this node.
    async fn connect(&self, member: PeerId) -> io::Result<SendRequest<MemberBody>> {
        let link = self.0.links.get(&member).ok_or(io::ErrorKind::NotConnected)?;
        if !self.0.records.replicated_to(&link.name).await {
            return Err(io::ErrorKind::NotConnected.into());
        }
        let mut shared = link.sender.lock().await;
        if let Some(sender) = shared.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(sender.clone());
        }
        self.0.cache.prefer_tcp(member).await;
        let stream = self.0.cache.client.shared.net.open_stream(member, MEMBER_HTTP).await;
        let (sender, connection) = hyper::client::conn::http2::Builder::new(self.0.spawner.clone())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(SILENCE)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_header_list_size(MAX_HEADERS)
            .handshake(TokioIo::new(stream.map_err(io::Error::other)?.compat()))
            .await
            .map_err(io::Error::other)?;
        // Its requests report the error.
        self.0.spawner.spawn(connection);
        Ok(shared.insert(sender).clone())
    }

    /// Starts or wakes the task that sends records to a peer, if it is a member.
    fn on_connection(&self, peer: PeerId, is_connected: bool) {
        let Some(link) = self.0.links.get(&peer) else { return };
        if is_connected {
            self.0.records.on_connected(&link.name);
        }
        if link.is_connected.send_replace(Some(is_connected)).is_none() {
            let (net, records) = (self.0.cache.client.shared.net.clone(), self.0.records.clone());
            let task = RecordLink { net, records, peer, name: link.name.clone() };
            self.0.spawner.spawn(task.run(link.is_connected.subscribe()));
        }
    }

    /// Starts the task that receives the records of a member. It goes on while the gateway sends its last responses.
    async fn accept_records(self, peer: RemotePeer, stream: Stream) {
        if let Some(link) = self.0.links.get(&peer.id).filter(|_| self.0.spawner.tasks.len() < MAX_TASKS) {
            self.0.spawner.spawn(receive_records(self.0.records.clone(), link.name.clone(), stream));
        }
    }

    /// Serves the requests of a member. When the shutdown begins, only the running ones are finished.
    fn accept_requests(self, peer: RemotePeer, stream: Stream) -> BoxFuture<'static, ()> {
        let links = self.clone();
        let service = hyper::service::service_fn(move |request| links.clone().answer(request).boxed());
        let connection = hyper::server::conn::http2::Builder::new(self.0.spawner.clone())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL * 10)
            .keep_alive_timeout(SILENCE * 3)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_header_list_size(MAX_HEADERS)
            .max_concurrent_streams(MAX_REQUESTS)
            // Members cancel a request whenever its client leaves.
            .max_pending_accept_reset_streams(usize::try_from(MAX_REQUESTS).ok())
            .auto_date_header(false)
            .serve_connection(TokioIo::new(stream.compat()), service);
        let mut connection = Box::pin(connection);
        let mut draining = self.0.cache.client.shared.draining.clone().cancelled_owned().boxed().fuse();
        let serve = poll_fn(move |context| {
            if draining.poll_unpin(context).is_ready() {
                connection.as_mut().graceful_shutdown();
            }
            connection.poll_unpin(context).map(|ended| {
                if let Err(error) = ended {
                    tracing::debug!(peer = %peer.id, %error, "the connection of a member failed");
                }
            })
        });
        serve.boxed()
    }

    /// Passes a request to its service.
    async fn answer(self, mut request: Request<Incoming>) -> io::Result<Response<MemberBody>> {
        let name = request.headers_mut().remove(SERVICE);
        let service = name.and_then(|name| self.0.services.read().get(name.to_str().ok()?).cloned());
        let service = service.ok_or(io::ErrorKind::Unsupported)?;
        service(request.map(|body| body.map_err(io::Error::other).boxed_unsync())).await.map(seal_response)
    }
}

impl Spawner {
    fn spawn(&self, task: impl Future + Send + 'static) {
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(task).map(drop).boxed());
    }
}

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for Spawner {
    fn execute(&self, task: F) {
        self.spawn(task);
    }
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
