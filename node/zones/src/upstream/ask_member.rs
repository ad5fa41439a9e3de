//! Sends a request to a member, and notices when it stops answering.

use std::time::Duration;

use futures::future::join_all;
use http::{Method, Request, Response, StatusCode};
use pop_server::hosts::Body;
use tokio::time::{sleep, timeout};

use super::Upstream;
use crate::cluster::members::MemberOrder;
use crate::key::Key;
use crate::request::address_to_member;
use crate::rules::fields::{self, FORWARDED_HOST};
use crate::zone::ActiveZone;

/// How often a member is asked whether it is alive, while a request waits for it.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

impl Upstream {
    /// Returns the members that may have a copy for a key, the owner first.
    pub(crate) fn members_with_copies(&self, zone: &ActiveZone, key: &Key) -> Vec<u32> {
        let MemberOrder { before, after } = self.order(zone, key);
        let mut far = self.holders.0.read().as_ref().map(|links| links.reachable(None)).unwrap_or_default();
        far.retain(|(_, asker)| !asker.is_near && (zone.is_for_cluster() || asker.has_seed));
        before.into_iter().chain(after).chain(far.into_iter().map(|(number, _)| number)).collect()
    }

    /// Makes members drop a URL: first the owner, so that no other gets a new copy from it. Returns whether all have confirmed
    /// that they had no entry.
    pub(crate) async fn invalidate(
        &self,
        zone: &ActiveZone,
        alias: &str,
        target: &str,
        members: &[u32],
    ) -> bool {
        let mut is_unknown = true;
        let invalidate = async |member: &u32| {
            let response = self.ask_briefly(*member, zone, Method::DELETE, alias, target).await;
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
        alias: &str,
        target: &str,
    ) -> Option<Response<Body>> {
        let request =
            Request::builder().method(method).uri(target).header(FORWARDED_HOST, alias).body(()).ok()?;
        timeout(self.limits.member, self.ask(member, zone, request)).await.ok()?
    }

    /// Sends a member a request for which it may wait for its origin.
    pub(super) async fn ask_while_alive(
        &self,
        member: u32,
        zone: &ActiveZone,
        request: Request<()>,
    ) -> Option<Response<Body>> {
        let probes = async {
            sleep(PROBE_INTERVAL).await;
            while self.ask_briefly(member, zone, Method::TRACE, "", "/").await.is_some() {
                sleep(PROBE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            response = self.ask(member, zone, request) => response,
            _ = timeout(self.silence(zone) + self.limits.member, probes) => {
                zone.pause_member(member);
                None
            }
        }
    }

    async fn ask(&self, member: u32, zone: &ActiveZone, mut request: Request<()>) -> Option<Response<Body>> {
        let members = self.members.read().clone()?;
        let id = zone.id_for(request.method(), request.uri().path());
        address_to_member(&mut request, zone, fields::from_number(id));
        let response = members.send(member, request).await;
        response.inspect_err(|error| tracing::debug!(member, %error, "cannot ask a member")).ok()
    }
}
