//! Members with different protocol numbers.

use pop_cluster::records::{MemberRole, RecordOptions, Records, Update};

use super::*;

/// A member with its records and its roster.
struct Member {
    node: Node,
    records: Records,
    roster: Roster,
}

impl Member {
    /// Starts a closed node. `met` are the holders that it remembers from an earlier run.
    async fn start(setup: Setup, met: &[&str]) -> Self {
        let mut node = Node::idle(setup);
        node.shared.set_access(PeerAccess::Named);
        let state = node.shared.store.state();
        let earlier = Records::open(state.clone(), Pool::new(), Default::default()).unwrap();
        earlier.put(&format!("key/{}", node.id()), Vec::new()).await.unwrap();
        for name in met {
            earlier.receive(name, Update::default()).await.unwrap();
        }
        let options = RecordOptions { is_shared: !met.is_empty(), identity: None };
        let records = Records::open(state, Pool::new(), options).unwrap();
        let roster = Roster::register(&node.trade, &records, None, Arc::get_mut(&mut node.router).unwrap());
        node.serve();
        Self { node, records, roster }
    }

    /// Waits until member 1 is reachable, or is known to have another version.
    async fn wait_for_other(&self, has_other_version: bool) -> RosterEntry {
        let is_it = |entry: &RosterEntry| {
            entry.number == 1
                && entry.is_reachable != has_other_version
                && entry.other_version.is_some() == has_other_version
                && self.node.shared.connected_members().is_empty() == has_other_version
        };
        within(async {
            loop {
                if let Some(entry) = self.roster.members().into_iter().find(is_it) {
                    break entry;
                }
                tokio::task::yield_now().await;
            }
        })
        .await
    }
}

fn setup(ordinal: u8) -> Setup {
    Setup::member(ordinal, PricePerByte::FREE, &Arc::default())
}

/// Gives a node another protocol number, or none.
fn with_number(mut setup: Setup, number: Option<u32>) -> Setup {
    setup.protocols.retain(|id| !member::PROTOCOLS.contains(&id.as_str()));
    setup.protocols.extend(number.map(|number| format!("/pop/member/{number}/records")));
    setup
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_another_number_is_missing_and_gets_what_a_stranger_gets() {
    for number in [None, Some(member::NUMBER + 1)] {
        let own = Member::start(setup(0), &[]).await;
        let other = Member::start(with_number(setup(1), number), &[]).await;
        let (root, size) = own.node.add_file(1000, 1);
        let answer = ask(&other.node, &own.node, TRANSFER, root).await;
        assert!(matches!(answer, Some(ProviderMessage::Refused { code: RefusalCode::Token, .. })));
        let version = own.wait_for_other(true).await.other_version.unwrap();
        assert_eq!(version.is_newer, number.is_some());
        assert_eq!(own.records.replicated().await.missing, ["member 1"]);
        assert_eq!(own.roster.links().order(b"key"), [None]);
        assert_eq!([&own, &other].map(|member| member.records.list("key/").len()), [1, 1]);
        assert!(!own.node.shared.view_for(&other.node.id(), root).unwrap().allows(&root));
        let options = DispatchOptions {
            factor: ReplicationFactor::new(1),
            recipients: Recipients::Named,
            peers: vec![other.node.id()],
            attempts: 0,
            backoff: Duration::ZERO,
        };
        assert!(
            within(own.node.trade.dispatch(root, size, options, Reporter::mute())).await.unwrap().is_empty()
        );
        assert!(!own.roster.is_removed() && own.roster.removals() == 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_does_not_wait_for_another_version_and_its_upgrade_brings_the_records() {
    let own = Member::start(setup(0), &["member 1"]).await;
    let other = Member::start(with_number(setup(1), None), &[]).await;
    other.node.join(&own.node).await;
    own.wait_for_other(true).await;
    // Unlike the end of the wait, this does not come with time.
    let mut feed = pop_cluster::records::Feed::new(&own.records, "member 2");
    within(async {
        while !feed.next_update().is_current {
            tokio::task::yield_now().await;
        }
    })
    .await;
    drop(other);

    let upgraded = Member::start(setup(1), &[]).await;
    upgraded.node.join(&own.node).await;
    own.wait_for_other(false).await;
    for member in [&own, &upgraded] {
        let mut changes = member.records.subscribe();
        while member.records.list("key/").len() < 2 {
            within(changes.changed()).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ticket_of_another_version_is_refused_with_the_cause_and_stays_valid() {
    let newer = || with_number(Setup::default(), Some(member::NUMBER + 1));
    // In the first case, the joiner notices the difference, and in the second one the inviter.
    for (inviter, joiner, step) in
        [(newer(), Setup::default(), "this node"), (Setup::default(), newer(), "that member")]
    {
        let inviter = Member::start(inviter, &[]).await;
        let joiner = Member::start(joiner, &[]).await;
        let addresses = vec![inviter.node.address().await];
        inviter.roster.publish(MemberProfile { addresses, ..MemberProfile::default() }).await.unwrap();
        let invitation = inviter.roster.invite(MemberRole::All).await.unwrap();
        let error = within(joiner.roster.join(invitation, None, &[].into())).await.unwrap_err().0;
        assert!(error.message.contains("runs another version"), "{}", error.message);
        assert_eq!(error.hint, Some(format!("upgrade {step}, and join again")));
        assert_eq!(inviter.roster.open_invitations().await.unwrap(), 1);
        assert!(!inviter.roster.links().has_members() && !joiner.roster.links().has_members());
    }
}
