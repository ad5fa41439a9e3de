//! What other members have published, which the gateway of this node serves to every client too.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use pop_dag::Cid;
use pop_exchange::cluster::Cluster;
use pop_net::PeerId;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::shared::{PUBLISHED_TIMEOUT, Shared, ask_published};

/// How long an answer holds while its member is connected. So a removal at that member takes effect here within this time.
const LIFETIME: Duration = Duration::from_secs(60);
/// Maximum number of remembered answers, in about 3 MiB. At the limit, all are forgotten.
const MAX_ANSWERS: usize = 16_384;
/// Maximum number of concurrent questions. Any client can cause them, and transfers need the other substreams of members.
const MAX_QUESTIONS: usize = 64;

/// The roots and blocks that members have said to be published.
pub(super) struct MemberPublications {
    /// The member that has said so, and when.
    answers: Mutex<HashMap<Cid, (PeerId, Instant)>>,
    questions: Semaphore,
}

impl MemberPublications {
    pub(super) fn new() -> Self {
        Self { answers: Mutex::default(), questions: Semaphore::new(MAX_QUESTIONS) }
    }

    /// Returns whether there is a recent answer, or one of a member that is away.
    pub(super) fn is_current(&self, members: &Mutex<Cluster>, cid: &Cid) -> bool {
        let Some((member, since)) = self.answers.lock().get(cid).copied() else { return false };
        let members = members.lock();
        members.is_member(&member)
            && (since.elapsed() < LIFETIME || members.connected().all(|other| other != member))
    }

    /// Asks the connected members, unless there is a current answer. An earlier answer holds until its member revokes it.
    pub(super) async fn ask(
        &self,
        shared: &Shared,
        members: &Mutex<Cluster>,
        cid: Cid,
        has_price: bool,
    ) -> bool {
        if self.is_current(members, &cid) {
            return true;
        }
        let connected: Vec<PeerId> = members.lock().connected().collect();
        let ask_all = async {
            let _permit = self.questions.acquire().await;
            let mut answers = FuturesUnordered::new();
            for member in connected {
                answers.push(async move { (member, ask_published(shared, member, cid, has_price).await) });
            }
            while let Some((member, answer)) = answers.next().await {
                if let Some(is_published) = answer {
                    self.record(cid, member, is_published);
                }
                if answer == Some(true) {
                    return;
                }
            }
        };
        // The answers so far are recorded.
        let _ = timeout(PUBLISHED_TIMEOUT, ask_all).await;
        let publisher = self.answers.lock().get(&cid).map(|(member, _)| *member);
        publisher.is_some_and(|member| members.lock().is_member(&member))
    }

    fn record(&self, cid: Cid, member: PeerId, is_published: bool) {
        let mut answers = self.answers.lock();
        if is_published {
            if answers.len() >= MAX_ANSWERS {
                answers.clear();
            }
            answers.insert(cid, (member, Instant::now()));
        } else if answers.get(&cid).is_some_and(|(publisher, _)| *publisher == member) {
            answers.remove(&cid);
        }
    }
}

#[cfg(test)]
mod tests {
    use pop_dag::{Block, Codec};

    use super::*;

    #[test]
    fn an_answer_holds_until_its_member_revokes_it_or_is_removed() {
        let [local, publisher, other] = [(); 3].map(|()| PeerId::random());
        let members = Mutex::new(Cluster::new(local, [local, publisher, other].iter().copied()));
        let cid = *Block::of(Codec::Raw, "content".into()).cid();
        let published = MemberPublications::new();
        published.record(cid, publisher, true);
        published.record(cid, other, false);
        assert!(published.is_current(&members, &cid));
        published.record(cid, publisher, false);
        assert!(!published.is_current(&members, &cid));
        published.record(cid, publisher, true);
        members.lock().remove_member(&publisher);
        assert!(!published.is_current(&members, &cid));
    }
}
