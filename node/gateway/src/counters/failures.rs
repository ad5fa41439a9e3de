//! The responses of a site or a zone that have failed its visitors.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;

use http::StatusCode;
use pop_limiter::is_public_address;

use super::CacheResult;

/// The number of culprits that are counted between two readings. One that causes most failures is among the first.
const MAX_CULPRITS: usize = 32;

/// The way in which a response has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// A status of 500 or above.
    ServerError,
    /// The origin has answered 429.
    OriginLimit,
    /// The gateway has answered 429.
    GatewayLimit,
    /// The content has failed after the head was sent.
    Aborted,
    /// The client has given up after a long wait for the node or the origin.
    Abandoned,
}

/// What can explain many failures without an outage, as a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Culprit {
    Path(u64),
    Client(u64),
}

/// One failed response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailedResponse {
    kind: FailureKind,
    culprit: Option<Culprit>,
}

/// The responses of a period, and their failures.
#[derive(Clone, Debug, Default)]
pub struct Outcomes {
    /// The number of all responses.
    pub responses: u64,
    failures: Failures,
    /// They count as failures only after [`Self::judge_abandoned`].
    abandoned: Failures,
    late_answers: u64,
}

/// The numbers of failures by their kind and by their culprit.
#[derive(Clone, Debug, Default)]
struct Failures {
    kinds: BTreeMap<FailureKind, u64>,
    culprits: BTreeMap<Culprit, u64>,
}

impl FailedResponse {
    /// Returns the failure that the head of a response is, if it is one.
    #[inline]
    pub fn of_head(status: StatusCode, result: CacheResult, path: &str, client: IpAddr) -> Option<Self> {
        match status.as_u16() {
            429 => {
                let is_own = result == CacheResult::None;
                let kind = if is_own { FailureKind::GatewayLimit } else { FailureKind::OriginLimit };
                // A private address is probably a proxy, behind which all visitors share one limit.
                let culprit = if is_public_address(client.to_canonical()) {
                    Some(Culprit::Client(hash(&pop_limiter::client_network(client))))
                } else {
                    Culprit::of_path(path).filter(|_| !is_own)
                };
                Some(Self { kind, culprit })
            }
            // 501 answers the methods of scanners.
            500 | 502.. => Some(Self { kind: FailureKind::ServerError, culprit: Culprit::of_path(path) }),
            _ => None,
        }
    }

    /// Returns the failure of a body. `path` is `None` if it is not known.
    pub fn of_body(path: Option<&str>) -> Self {
        Self { kind: FailureKind::Aborted, culprit: path.and_then(Culprit::of_path) }
    }
}

impl Culprit {
    /// Returns `None` for the start page, whose failure is an outage.
    fn of_path(path: &str) -> Option<Self> {
        (path != "/").then(|| Self::Path(hash(&path)))
    }
}

impl Outcomes {
    /// Returns the outcomes of a gateway that has refused some of these connections and requests.
    pub fn of_refusals(responses: u64, refused: u64) -> Self {
        let kinds = [(FailureKind::GatewayLimit, refused)].into();
        Self { responses, failures: Failures { kinds, culprits: BTreeMap::new() }, ..Self::default() }
    }

    /// Counts a failure, but not its response.
    pub fn add(&mut self, failure: FailedResponse) {
        self.failures.add(failure);
    }

    /// Counts a request that its client has given up after a long wait.
    pub(super) fn add_abandoned(&mut self, failure: FailedResponse) {
        self.abandoned.add(FailedResponse { kind: FailureKind::Abandoned, ..failure });
    }

    /// Counts a long wait that has ended well.
    pub(super) const fn add_late_answer(&mut self) {
        self.late_answers += 1;
    }

    /// Makes failures of the abandoned requests, unless as many long waits have ended well, as those of long polls do.
    pub fn judge_abandoned(&mut self) {
        let abandoned = std::mem::take(&mut self.abandoned);
        if abandoned.count() > self.late_answers {
            self.failures.merge(&abandoned);
        }
    }

    /// Adds the counts of another period.
    pub fn merge(&mut self, other: &Self) {
        self.responses += other.responses;
        self.failures.merge(&other.failures);
        self.abandoned.merge(&other.abandoned);
        self.late_answers += other.late_answers;
    }

    /// Returns the number of failed responses.
    pub fn failed(&self) -> u64 {
        self.failures.count()
    }

    /// Returns whether a response has failed or was abandoned.
    pub fn has_trouble(&self) -> bool {
        self.failed() > 0 || self.abandoned.count() > 0
    }

    /// Returns the failures of the path that fails most.
    pub fn of_worst_path(&self) -> u64 {
        self.failures.most(|culprit| matches!(culprit, Culprit::Path(_)))
    }

    /// Returns the failures of the client that is limited most.
    pub fn of_worst_client(&self) -> u64 {
        self.failures.most(|culprit| matches!(culprit, Culprit::Client(_)))
    }

    /// Returns the most frequent kind of failure.
    pub fn main_kind(&self) -> Option<FailureKind> {
        self.failures.kinds.iter().max_by_key(|(_, count)| **count).map(|(kind, _)| *kind)
    }
}

impl Failures {
    fn add(&mut self, failure: FailedResponse) {
        *self.kinds.entry(failure.kind).or_default() += 1;
        if let Some(culprit) = failure.culprit
            && (self.culprits.len() < MAX_CULPRITS || self.culprits.contains_key(&culprit))
        {
            *self.culprits.entry(culprit).or_default() += 1;
        }
    }

    fn merge(&mut self, other: &Self) {
        for (kind, count) in &other.kinds {
            *self.kinds.entry(*kind).or_default() += count;
        }
        for (culprit, count) in &other.culprits {
            *self.culprits.entry(*culprit).or_default() += count;
        }
    }

    fn count(&self) -> u64 {
        self.kinds.values().sum()
    }

    /// Returns the highest count among the culprits of one sort.
    fn most(&self, is_of_sort: fn(Culprit) -> bool) -> u64 {
        let counts = self.culprits.iter().filter(|(culprit, _)| is_of_sort(**culprit));
        counts.map(|(_, count)| *count).max().unwrap_or(0)
    }
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
