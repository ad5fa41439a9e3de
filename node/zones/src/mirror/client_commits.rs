//! The commit that each client has last got for a branch. Only a later answer of the hub changes it, so stored answers cannot
//! give a client that loads a model file by file a mix of commits.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::key::short_hash;

/// The number of pairs of a client and a branch that are remembered.
const MAX_BRANCHES: usize = 4096;
/// The longest time between two files of a model, in which the first one is downloaded.
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// The last answer for each client and branch.
pub(crate) struct ClientCommits(quick_cache::sync::Cache<(IpAddr, u64), BranchAnswer>);

/// An answer for a file of a branch.
#[derive(Clone)]
pub(crate) struct BranchAnswer {
    pub(crate) commit: String,
    /// When the hub has given it, or `None` if it replaces an answer of the hub.
    pub(crate) confirmed: Option<Instant>,
    pub(crate) sent: Instant,
}

impl ClientCommits {
    pub(crate) fn new() -> Self {
        Self(quick_cache::sync::Cache::new(MAX_BRANCHES))
    }

    /// Notes an answer, or returns the commit that the client must get instead.
    pub(crate) fn check(&self, client: IpAddr, branch: &str, mut answer: BranchAnswer) -> Option<String> {
        let key = (client, short_hash(branch.as_bytes()));
        if let Some(last) = self.0.get(&key).filter(|last| answer.sent < last.sent + MAX_PAUSE) {
            if answer.commit != last.commit && answer.confirmed <= last.confirmed {
                return Some(last.commit);
            }
            answer.confirmed = answer.confirmed.max(last.confirmed);
        }
        self.0.insert(key, answer);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_answer_of_the_hub_or_a_pause_changes_the_commit() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let commits = ClientCommits::new();
        for (client, commit, confirmed, sent, instead) in [
            (1, "a", None, 0, None),
            (1, "b", None, 1, Some("a")),
            (1, "b", Some(9), 9, None),
            (1, "b", None, 10, None),
            (1, "a", Some(5), 11, Some("b")),
            (2, "a", None, 11, None),
            (1, "a", None, 500, Some("b")),
            (1, "a", None, 700, None),
        ] {
            let answer = BranchAnswer { commit: commit.into(), confirmed: confirmed.map(at), sent: at(sent) };
            assert_eq!(
                commits.check([10, 0, 0, client].into(), "main", answer).as_deref(),
                instead,
                "{sent}"
            );
        }
    }
}
