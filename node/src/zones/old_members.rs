//! Members of release 80e5e6d6, which store a purge of a group, but apply it only to `Cache-Groups`.
//!
//! They are recognized by the lack of a call that came together with the other headers for groups.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::HeaderMap;
use pop_records::{BACKING_STORE, Records};
use pop_rpc::ZonePurge;
use pop_trade::internal::Roster;

/// The name of the call that returns when a member serves the zones in its records.
pub(super) const FOLLOW_CALL: &str = "follow-zones";
/// How long a caller waits for it.
pub(super) const FOLLOW_TIMEOUT: Duration = Duration::from_secs(5);
/// The headers whose groups such a member ignores.
const IGNORED_HEADERS: [&str; 2] = ["surrogate-key", "cache-tag"];
/// How long an answer to the call counts. It saves a round trip for each response.
const ANSWER_LIFETIME: Duration = Duration::from_secs(10);

/// The check of responses from members. Clones share what it has learned.
#[derive(Clone)]
pub(super) struct ResponseCheck {
    roster: Roster,
    records: Records,
    /// When each member has last answered the call, by its number.
    answered: Arc<Mutex<HashMap<u32, Instant>>>,
}

impl ResponseCheck {
    pub(super) fn new(roster: Roster, records: Records) -> Self {
        Self { roster, records, answered: Arc::default() }
    }

    /// Returns whether a member may have kept a response with these headers despite a purge. Cancel safe.
    pub(super) async fn may_be_purged(&self, member: u32, headers: &HeaderMap) -> bool {
        let has_groups = IGNORED_HEADERS.iter().any(|name| headers.contains_key(*name));
        if !has_groups || self.records.last_purge().is_none() {
            return false;
        }
        if self.lock().get(&member).is_some_and(|time| time.elapsed() < ANSWER_LIFETIME) {
            return false;
        }
        let has_answered = self.roster.answers_call(member, FOLLOW_CALL, FOLLOW_TIMEOUT).await;
        if has_answered {
            let mut answered = self.lock();
            answered.retain(|_, time| time.elapsed() < ANSWER_LIFETIME);
            answered.insert(member, Instant::now());
        }
        !has_answered
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u32, Instant>> {
        self.answered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Names the members as missing that have stored a purge of a group, but may not apply it. Cancel safe.
pub(super) async fn correct_group_purge(roster: &Roster, purge: &mut ZonePurge) {
    let answers = roster.links().call_all(FOLLOW_CALL, Bytes::new(), FOLLOW_TIMEOUT).await;
    keep_confirmed(purge, &answers);
}

/// Keeps those members among the confirmed ones that have answered the call, and names those that lack it.
fn keep_confirmed(purge: &mut ZonePurge, answers: &[(String, io::Result<Bytes>)]) {
    let applies = |holder: &String| {
        holder == BACKING_STORE || answers.iter().any(|(name, answer)| name == holder && answer.is_ok())
    };
    // A member without the call resets the stream. One that is silent or gone says nothing about its version.
    let rejects = |answer: &io::Result<Bytes>| {
        answer.as_ref().is_err_and(|error| {
            !matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::NotConnected)
        })
    };
    let is_outdated =
        |holder: &String| answers.iter().any(|(name, answer)| name == holder && rejects(answer));
    let outdated: Vec<String> =
        purge.confirmed.iter().filter(|holder| is_outdated(holder)).cloned().collect();
    purge.outdated = (!outdated.is_empty()).then_some(outdated);
    purge.missing.extend(purge.confirmed.iter().filter(|holder| !applies(holder)).cloned());
    purge.missing.sort();
    purge.confirmed.retain(applies);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_without_the_call_has_not_confirmed_a_purge_of_a_group() {
        let mut purge = ZonePurge::default();
        purge.confirmed =
            [BACKING_STORE, "member 1", "member 2", "member 4", "member 5"].map(str::to_owned).into();
        purge.missing = vec!["member 3".to_owned()];
        let answers = [
            ("member 1".to_owned(), Ok(Bytes::new())),
            ("member 2".to_owned(), Err(io::Error::other("the stream was reset"))),
            ("member 5".to_owned(), Err(io::ErrorKind::TimedOut.into())),
        ];
        keep_confirmed(&mut purge, &answers);
        assert_eq!(purge.confirmed, [BACKING_STORE, "member 1"]);
        assert_eq!(purge.missing, ["member 2", "member 3", "member 4", "member 5"]);
        assert_eq!(purge.outdated.unwrap(), ["member 2"]);
    }
}
