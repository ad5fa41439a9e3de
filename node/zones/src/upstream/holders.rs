//! The requests for a zone of the cluster that go to its holders: the members that reach its origin.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use http::{HeaderName, HeaderValue, Method, Request, Response, header};
use parking_lot::RwLock;
use pop_rpc::OriginCause;
use pop_server::hosts::Body;
use tokio::time::{Instant, sleep, timeout_at};

use crate::access::login::Login;
use crate::cluster::members::{Asker, ClusterLinks, KnownMember};
use crate::failure::Failure;
use crate::origin::{MAX_INTERIM_TIME, ReplayBudget, RequestBody, is_refusal, report};
use crate::request::{LOGIN_PARAMETER, MEMBER_HEADER, WEB_SOCKET, address_to_member};
use crate::rules::fields;
use crate::rules::terms::is_open_stream;
use crate::zone::ActiveZone;

/// The header of a request that goes past the cache of the holder. In a response, it stands for status 101.
pub(crate) const PASS_HEADER: HeaderName = HeaderName::from_static("pop-pass");
/// The beginning of its value for another upgrade than a WebSocket. The protocol follows.
const UPGRADE_PREFIX: &[u8] = b"upgrade=";
/// The same for [`PassKind::Uncached`]. The ID follows.
const UNCACHED_PREFIX: &str = "uncached=";
/// A further value of [`MEMBER_HEADER`] after a failure: the origin has got nothing.
pub(crate) const UNSENT: &str = "unsent";
/// The number of holders that are tried for a request.
pub(super) const MAX_TRIED: usize = 3;
/// How long requests wait once the last holder of a zone is found missing, because it may be restarting.
const RESTART_WAIT: Duration = Duration::from_secs(5);
/// The interval at which they look for it.
const RESTART_CHECK: Duration = Duration::from_millis(100);

/// The value of [`PASS_HEADER`]. A holder takes one that it does not know for [`Self::Plain`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PassKind {
    Plain,
    /// A `GET` or `HEAD` whose body is forwarded.
    ReadWithBody,
    /// The bodies of the request and the response carry a connection with this protocol.
    Upgrade(HeaderValue),
    /// A change from the member with this ID, which has nothing stored for its URL, and so needs no invalidation.
    Uncached(Arc<str>),
}

impl PassKind {
    pub(crate) fn parse(value: &HeaderValue) -> Self {
        match value.as_bytes() {
            b"websocket" => Self::Upgrade(WEB_SOCKET),
            b"body" => Self::ReadWithBody,
            other => {
                let protocol = other.strip_prefix(UPGRADE_PREFIX).and_then(|name| name.try_into().ok());
                let id = || Some(value.to_str().ok()?.strip_prefix(UNCACHED_PREFIX)?.into());
                protocol.map(Self::Upgrade).or_else(|| id().map(Self::Uncached)).unwrap_or(Self::Plain)
            }
        }
    }

    pub(crate) fn to_value(&self) -> HeaderValue {
        match self {
            Self::Plain => HeaderValue::from_static("plain"),
            Self::ReadWithBody => HeaderValue::from_static("body"),
            Self::Upgrade(protocol) if protocol.as_bytes().eq_ignore_ascii_case(b"websocket") => WEB_SOCKET,
            Self::Upgrade(protocol) => HeaderValue::try_from([UPGRADE_PREFIX, protocol.as_bytes()].concat())
                .expect("a valid value stays valid after a prefix"),
            Self::Uncached(id) => fields::value([UNCACHED_PREFIX, id].concat()),
        }
    }
}

/// The extension of the response of a holder whose origin has got nothing, if the body of the request is whole again.
#[derive(Clone, Copy)]
pub(crate) struct Rewound;

/// The reason why a holder has sent no response.
pub(crate) struct HolderFailure {
    pub(crate) failure: Failure,
    /// Whether the holder cannot have processed any of the request, and the body is whole.
    pub(crate) is_unsent: bool,
}

/// The way to the members of the cluster, once the node has set it.
#[derive(Default)]
pub(crate) struct Holders(pub(crate) RwLock<Option<Arc<dyn ClusterLinks>>>, ReplayBudget);

/// The order of holders: first those that have not failed, of them those with the same options, and then the near ones.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct HolderRank<'a> {
    is_paused: bool,
    is_differing: bool,
    is_far: bool,
    id: &'a str,
    number: u32,
}

impl<'a> HolderRank<'a> {
    fn new(zone: &ActiveZone, id: &'a str, number: u32, asker: Asker) -> Self {
        Self {
            is_paused: zone.state.is_member_paused(number),
            is_differing: zone.differing.contains_key(id),
            is_far: !asker.is_near,
            id,
            number,
        }
    }
}

impl Holders {
    pub(crate) fn members(&self) -> Vec<KnownMember> {
        self.0.read().as_ref().map(|links| links.members()).unwrap_or_default()
    }

    /// Returns the number of the member with an ID, if it is reachable.
    pub(crate) fn number(&self, id: &str) -> Option<u32> {
        Some(self.0.read().as_ref()?.reachable(Some(id)).first()?.0)
    }

    /// Returns the name of a member in messages.
    pub(crate) fn name(&self, number: u32) -> String {
        let member = self.members().into_iter().find(|member| member.number == number);
        format!("member {}", member.map_or_else(|| number.to_string(), |member| member.name))
    }

    /// Returns the names of the other holders of a zone.
    pub(crate) fn names(&self, zone: &ActiveZone) -> Vec<String> {
        let members = self.members();
        let name = |id: &String| {
            members.iter().find(|member| member.id == *id).map_or(id, |member| &member.name).clone()
        };
        zone.holders.iter().map(name).collect()
    }

    /// Reports that no holder has a response for a zone. `was_asked` is whether one may have processed the request.
    pub(crate) fn report_failure(&self, zone: &ActiveZone, was_asked: bool) {
        let names = self.names(zone).join(", ");
        if was_asked {
            let message = format!("its holder {names} cannot get a response from the origin");
            report(zone, OriginCause::Unreachable, message);
        } else {
            let is_other =
                |member: &KnownMember| member.has_other_version && zone.holders.contains(&member.id);
            let state =
                if self.members().iter().any(is_other) { "runs another version" } else { "is not connected" };
            report(zone, OriginCause::NoHolder, format!("its holder {names} {state}"));
        }
    }

    /// Returns the numbers of the other holders that are connected, in the order in which they are asked.
    pub(crate) fn reachable(&self, zone: &ActiveZone) -> Vec<u32> {
        let links = self.0.read();
        let rank = |id| {
            links
                .as_ref()?
                .reachable(Some(id))
                .pop()
                .map(|(number, asker)| HolderRank::new(zone, id, number, asker))
        };
        let mut ranks = Vec::from_iter(zone.holders.iter().map(String::as_str).filter_map(rank));
        ranks.sort();
        ranks.iter().map(|rank| rank.number).take(MAX_TRIED).collect()
    }

    /// Like [`Self::reachable`]. If all of those have failed, adds the holders that another member reaches. Cancel safe.
    pub(crate) async fn find_ways(&self, zone: &ActiveZone) -> Vec<u32> {
        let mut ways = self.reachable(zone);
        if ways.iter().all(|member| zone.state.is_member_paused(*member)) {
            let links = self.0.read().clone();
            let absent = self.ranked(zone).into_iter().filter(|member| !member.is_reachable).take(MAX_TRIED);
            let search = |member: KnownMember| {
                Some(
                    links
                        .as_ref()?
                        .find_detour(member.number)
                        .map(move |is_found| is_found.then_some(member.number)),
                )
            };
            ways.extend(join_all(absent.filter_map(search).collect::<Vec<_>>()).await.into_iter().flatten());
            ways.sort_by_key(|member| zone.state.is_member_paused(*member));
        }
        ways
    }

    /// Returns the other holders in their order.
    fn ranked(&self, zone: &ActiveZone) -> Vec<KnownMember> {
        let mut members = if zone.holders.is_empty() { Vec::new() } else { self.members() };
        members.retain(|member| zone.holders.contains(&member.id));
        members.sort_by(|one, other| {
            let [one, other] =
                [one, other].map(|member| HolderRank::new(zone, &member.id, member.number, member.asker));
            one.cmp(&other)
        });
        members
    }

    /// Returns the zone as a holder has it, if its options differ from those of this node.
    pub(crate) fn differing<'a>(&self, zone: &'a ActiveZone, holder: u32) -> Option<&'a ActiveZone> {
        let members = if zone.differing.is_empty() { Vec::new() } else { self.members() };
        zone.differing.get(&members.iter().find(|member| member.number == holder)?.id)
    }

    /// Pauses a request that has reached no holder, and returns whether it should try again. Only the first seconds of an
    /// outage delay requests, and only if this node has no origin to ask instead. Cancel safe.
    pub(crate) async fn wait_for_restart(&self, zone: &ActiveZone) -> bool {
        if !zone.origins.is_empty() || !self.members().iter().any(|member| zone.holders.contains(&member.id))
        {
            return false;
        }
        let since = *zone.state.holders_missing.lock().get_or_insert_with(Instant::now);
        let is_recent = since.elapsed() < RESTART_WAIT;
        if is_recent {
            sleep(RESTART_CHECK).await;
        }
        is_recent
    }

    /// Sends a request to a holder, which has `grace` to report that its origin was silent for `silence`. Cancel safe.
    pub(crate) async fn send(
        &self,
        holder: u32,
        zone: &ActiveZone,
        mut head: Request<()>,
        body: &RequestBody,
        silence: Duration,
        grace: Duration,
    ) -> Result<Response<Body>, HolderFailure> {
        let links =
            self.0.read().clone().ok_or(HolderFailure { failure: Failure::Busy, is_unsent: false })?;
        let theirs = self.differing(zone, holder);
        let id = theirs.unwrap_or(zone).id_for(head.method(), head.uri().path());
        if theirs.is_some() {
            // Its cache stores on other terms.
            head.headers_mut().entry(PASS_HEADER).or_insert(PassKind::Plain.to_value());
        }
        let login =
            head.extensions_mut().remove::<Login>().map(|login| format!("{LOGIN_PARAMETER}{}", login.id));
        let is_read = matches!(*head.method(), Method::GET | Method::HEAD);
        address_to_member(&mut head, zone, fields::value(format!("{id}{}", login.unwrap_or_default())));
        let headers = head.headers_mut();
        headers.remove(header::CONNECTION);
        headers.remove(header::TRANSFER_ENCODING);
        let protocol = headers.remove(header::UPGRADE);
        let is_upgrade = protocol.is_some();
        if let Some(protocol) = protocol {
            headers.insert(PASS_HEADER, PassKind::Upgrade(protocol).to_value());
            // A holder that does not know the upgrade would otherwise wait for the end of the body.
            headers.extend((!is_read).then(|| (header::CONTENT_LENGTH, 0.into())));
        }
        // The few large windows are not for responses that stay open for hours.
        let is_bulk = !is_upgrade
            && !is_open_stream(headers)
            && headers.get(header::ACCEPT).is_none_or(|wanted| wanted != "text/event-stream");
        let (replay, sent) = self.1.record(Body::new(body.clone()));
        let response = links.send_to_holder(holder, head.map(|()| sent), is_bulk);
        let ask = || has_interim_responses(&*links, holder, theirs.unwrap_or(zone));
        let failure = match wait_while_active(response, body, silence, grace, ask).await {
            Some(Ok(mut response)) => {
                let words = response.headers().get_all(MEMBER_HEADER);
                if words.iter().any(|word| word == UNSENT) && body.rewind(&replay) {
                    response.extensions_mut().insert(Rewound);
                }
                return Ok(response);
            }
            Some(Err(error)) => {
                tracing::debug!(holder, %error, "cannot ask a holder");
                let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<hyper::Error>());
                let is_unprocessed =
                    error.kind() == std::io::ErrorKind::NotConnected || cause.is_some_and(is_refusal);
                if is_unprocessed && body.rewind(&replay) {
                    return Err(HolderFailure { failure: Failure::Unreachable, is_unsent: true });
                }
                Failure::Unreachable
            }
            None => Failure::TimedOut,
        };
        let failure = body.client_failure(&failure).filter(|_| !is_upgrade).unwrap_or(failure);
        Err(HolderFailure { failure, is_unsent: false })
    }
}

/// Waits for the response of a holder. The time begins again with each part of the body, and if `has_interim` confirms
/// interim responses. These may belong to another request, but the holder ends a silent one itself.
async fn wait_while_active<T>(
    mut response: BoxFuture<'static, T>,
    body: &RequestBody,
    silence: Duration,
    grace: Duration,
    has_interim: impl Fn() -> BoxFuture<'static, bool> + Send + Sync,
) -> Option<T> {
    let started = Instant::now();
    let mut confirmed: Option<Instant> = None;
    loop {
        let sent = body.active_since(started);
        let since = confirmed.unwrap_or(sent).clamp(sent, sent + MAX_INTERIM_TIME);
        if let Ok(result) = timeout_at(since + silence, &mut response).await {
            return Some(result);
        }
        if body.active_since(started) != sent {
            continue;
        }
        tokio::select! {
            biased;
            result = &mut response => return Some(result),
            true = has_interim(), if since < sent + MAX_INTERIM_TIME => confirmed = Some(Instant::now()),
            () = sleep(grace) => {
                if body.active_since(started) == sent {
                    return None;
                }
            }
        }
    }
}

/// Asks a holder whether the origin of a zone has sent an interim response within its timeout.
fn has_interim_responses(
    links: &dyn ClusterLinks,
    holder: u32,
    zone: &ActiveZone,
) -> BoxFuture<'static, bool> {
    let mut request = Request::new(Body::empty());
    *request.method_mut() = Method::TRACE;
    request.headers_mut().insert(MEMBER_HEADER, fields::from_number(zone.id));
    let answer = links.send_to_holder(holder, request, false);
    Box::pin(async move { answer.await.is_ok_and(|answer| answer.status().is_success()) })
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_confirmed_interim_responses_prolong_the_wait_for_a_holder() {
        for (answer, seconds) in [(None, 63), (Some(false), 63), (Some(true), 3663)] {
            let body = RequestBody::default();
            let started = Instant::now();
            let ask = move || answer.map_or_else(|| pending().boxed(), |answer| ready(answer).boxed());
            let [silence, grace] = [60, 3].map(Duration::from_secs);
            assert_eq!(wait_while_active(pending::<()>().boxed(), &body, silence, grace, ask).await, None);
            assert_eq!(started.elapsed().as_secs(), seconds);
        }
    }
}
