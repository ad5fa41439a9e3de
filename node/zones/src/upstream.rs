//! The sources of responses: the members that come before this node for a key, and then the origin.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use parking_lot::{Mutex, RwLock};
use pop_gateway::hosts::Body;
use tokio::time::{Instant, sleep, timeout};

use crate::download::Download;
use crate::failure::Failure;
use crate::limits::Limits;
use crate::members::{MemberOrder, Members};
use crate::origin::OriginClient;
use crate::request::{MEMBER_HEADER, ZoneRequest};
use crate::rules::freshness::RequestTraits;
use crate::rules::range::content_length;
use crate::zone::{ActiveZone, Key};

/// The value of [`MEMBER_HEADER`] in a response that the member has stored.
pub(crate) const STORED: &str = "stored";
/// The same for a response that it has not stored.
pub(crate) const PASSED: &str = "passed";
/// The same if its origin has failed.
pub(crate) const FAILED: &str = "failed";
/// The number of members that are tried before the origin.
const MAX_TRIED: usize = 2;
/// How often a member is asked whether it is alive, while a request waits for it.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member that was silent is not asked for responses.
const SILENT_PAUSE: Duration = Duration::from_secs(10);

/// The way to the members and the origins.
pub(crate) struct Upstream {
    pub(crate) members: RwLock<Option<Arc<dyn Members>>>,
    /// The members that were silent, and when.
    silent: Mutex<HashMap<u32, Instant>>,
    origin: OriginClient,
    limits: Limits,
}

/// A response whose body has not been read.
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Download,
    pub(crate) received: SystemTime,
    pub(crate) is_from_member: bool,
    /// The traits of the request that the origin has answered. A response that a member has stored is for all clients.
    pub(crate) traits: RequestTraits,
}

impl Upstream {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            members: RwLock::default(),
            silent: Mutex::default(),
            origin: OriginClient::new(limits.silence),
            limits,
        }
    }

    /// Returns the order of the other members for a key.
    pub(crate) fn order(&self, key: &Key) -> MemberOrder {
        self.members.read().as_ref().map(|members| members.order(key)).unwrap_or_default()
    }

    /// Sends a `GET` or `HEAD` with further headers. The request of a member goes only to the origin.
    pub(crate) async fn read(
        &self,
        request: &ZoneRequest,
        method: Method,
        extra: HeaderMap,
    ) -> Result<Reply, Failure> {
        let head = head(request, method, extra);
        let mut before = if request.is_from_member() { Vec::new() } else { self.order(&request.key).before };
        before.retain(|member| {
            self.silent.lock().get(member).is_none_or(|since| since.elapsed() > SILENT_PAUSE)
        });
        for member in before.into_iter().take(MAX_TRIED) {
            let Some(mut response) = self.ask_while_alive(member, &request.zone, head.clone()).await else {
                continue;
            };
            let Some(kind) = response.headers_mut().remove(MEMBER_HEADER) else { continue };
            if kind == FAILED {
                let is_timeout = response.status() == StatusCode::GATEWAY_TIMEOUT;
                return Err(if is_timeout { Failure::TimedOut } else { Failure::Unreachable });
            }
            let traits = if kind == STORED { RequestTraits::default() } else { request.traits };
            return Ok(Reply { traits, ..self.reply(request, head.method(), response, true) });
        }
        let method = head.method().clone();
        Ok(self.reply(request, &method, self.origin.send(request, head, None).await?, false))
    }

    /// Sends a request to the origin as the client has made it.
    pub(crate) async fn pass(&self, request: &ZoneRequest, body: Body) -> Result<Reply, Failure> {
        let head = head(request, request.method.clone(), request.conditions.clone());
        let body = (!matches!(request.method, Method::GET | Method::HEAD)).then_some(body);
        Ok(self.reply(request, &request.method, self.origin.send(request, head, body).await?, false))
    }

    /// Makes the other members drop a URL: first the owner, so that no other gets a new copy from it. Returns whether
    /// all have confirmed that they had no entry.
    pub(crate) async fn invalidate(&self, zone: &ActiveZone, target: &str) -> bool {
        let MemberOrder { before, after } = self.order(&zone.key(target));
        let (members, mut is_unknown) = ([before, after].concat(), true);
        let invalidate = async |member: &u32| {
            let response = self.ask_briefly(*member, zone, Method::DELETE, target).await;
            response.is_some_and(|response| response.status() == StatusCode::NOT_FOUND)
        };
        let (first, others) = members.split_at(members.len().min(1));
        for group in [first, others] {
            is_unknown &= !join_all(group.iter().map(&invalidate)).await.contains(&false);
        }
        is_unknown
    }

    /// Sends a member a request that it answers without its origin.
    pub(crate) async fn ask_briefly(
        &self,
        member: u32,
        zone: &ActiveZone,
        method: Method,
        target: &str,
    ) -> Option<Response<Body>> {
        let request = Request::builder().method(method).uri(target).body(()).ok()?;
        timeout(self.limits.member, self.ask(member, zone, request)).await.ok()?
    }

    /// Sends a member a request for which it may wait for its origin, and for the failed requests of two other clients.
    async fn ask_while_alive(
        &self,
        member: u32,
        zone: &ActiveZone,
        request: Request<()>,
    ) -> Option<Response<Body>> {
        let probes = async {
            sleep(PROBE_INTERVAL).await;
            while self.ask_briefly(member, zone, Method::TRACE, "/").await.is_some() {
                sleep(PROBE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            response = self.ask(member, zone, request) => response,
            _ = timeout(self.limits.silence * 3, probes) => {
                tracing::debug!(member, "member is silent");
                self.silent.lock().insert(member, Instant::now());
                None
            }
        }
    }

    async fn ask(&self, member: u32, zone: &ActiveZone, mut request: Request<()>) -> Option<Response<Body>> {
        let members = self.members.read().clone()?;
        request.headers_mut().insert(MEMBER_HEADER, zone.id.into());
        let response = members.send(member, request).await;
        response.inspect_err(|error| tracing::debug!(member, %error, "cannot ask a member")).ok()
    }

    fn reply(
        &self,
        request: &ZoneRequest,
        method: &Method,
        response: Response<Body>,
        is_from_member: bool,
    ) -> Reply {
        let (head, body) = response.into_parts();
        let is_empty = method == Method::HEAD || matches!(head.status.as_u16(), 204 | 304);
        let expected = if is_empty { Some(0) } else { content_length(&head.headers) };
        let origin = (!is_from_member).then(|| Arc::clone(&request.zone));
        // A member reports a silent origin itself.
        let silence = self.limits.silence + if is_from_member { self.limits.member } else { Duration::ZERO };
        Reply {
            status: head.status,
            headers: head.headers,
            body: Download::new(body, expected, silence, origin),
            received: SystemTime::now(),
            is_from_member,
            traits: request.traits,
        }
    }
}

impl Reply {
    /// Returns the response for a client.
    pub(crate) fn into_response(self) -> Response<Body> {
        let mut response = Response::new(self.body.into_body());
        (*response.status_mut(), *response.headers_mut()) = (self.status, self.headers);
        response
    }
}

fn head(request: &ZoneRequest, method: Method, extra: HeaderMap) -> Request<()> {
    let mut head = Request::new(());
    (*head.method_mut(), *head.uri_mut()) = (method, request.target.clone().into());
    *head.headers_mut() = request.headers.clone();
    head.headers_mut().extend(extra);
    head
}
