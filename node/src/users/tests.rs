//! A search in moves of a zone, partial exchanges of records and restores at three members: users last while a member has their host.
//!
//! `POP_ACCESS_SEEDS` sets the number of sequences.

use pop_records::Update;
use pop_task::Pool;
use pop_testkit::random_bytes;
use serde_json::json;

use super::*;

const HOST: &str = "a.example";
const IDS: [&str; 3] = ["member0", "member1", "member2"];
/// The number of partitions in a sequence, and of the steps in each.
const PARTITIONS: usize = 8;
const STEPS: usize = 10;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Adds or changes the zone.
    Publish,
    Remove,
    /// Gets the records of the member at this distance, and of no other.
    Receive(usize),
    /// Goes back to the records from before the partition.
    Restore,
}

/// A write that concerns the host.
#[derive(Clone, Copy, Debug)]
enum Change {
    /// Adds the version with this number.
    Deploy(u64),
    Shorten,
    RemoveSite,
    /// Precedes the removal of a site, except in an earlier release.
    Announce,
    Zone,
    LoginZone,
    /// Publishes a zone with a login, and then without, as a holder does that goes back to an earlier release.
    LostLogin,
    /// Changes that zone there.
    OldZone,
    Alias,
}

struct Member {
    id: &'static str,
    users: Arc<Users>,
    store: Store,
    /// Whether it has a zone of the host with a login, which it does not publish.
    has_own_login: bool,
    _repo: tempfile::TempDir,
}

impl Member {
    fn new(id: &'static str) -> Self {
        let repo = tempfile::tempdir().unwrap();
        let store = Store::open(repo.path(), pop_store::Options::default()).unwrap();
        let records = Records::open(store.state(), Pool::new(), false).unwrap();
        Self {
            id,
            users: Arc::new(Users::new(records, store.clone())),
            store,
            has_own_login: false,
            _repo: repo,
        }
    }

    fn zone_key(&self) -> String {
        format!("zone/{HOST}/{}", self.id)
    }

    fn records(&self) -> Vec<Arc<Record>> {
        self.users.records.lasting().records
    }

    async fn publish(&self) {
        self.users.records.put(&self.zone_key(), Vec::new()).await.unwrap();
    }

    async fn remove(&self) {
        let records = &self.users.records;
        records.delete(&self.zone_key()).await.unwrap();
        if removals::published(records, HOST).is_empty() {
            removals::begin(records, HOST, self.id).await.unwrap();
        }
    }

    /// Gets records as an earlier release, which does not answer.
    async fn store(&self, records: Vec<Arc<Record>>) {
        let update = Update { records, is_complete: true, is_current: true };
        self.users.records.receive("member", update).await.unwrap();
    }

    fn restart(&mut self) {
        self.users = Arc::new(Users::new(self.users.records.clone(), self.store.clone()));
    }

    async fn write(&self, change: Change) {
        let records = &self.users.records;
        let site = format!("site/{HOST}/");
        let zone = |options: serde_json::Value| json!({ "options": options }).to_string().into_bytes();
        match change {
            Change::Deploy(number) => {
                records.append(&site, json!({ "number": number }).to_string().into_bytes()).await.unwrap();
            }
            Change::Shorten => records.trim(&site, 1).await.unwrap(),
            Change::RemoveSite => records.delete(&site).await.unwrap(),
            Change::Announce => self.users.before_site_removal(HOST).await,
            Change::Zone => self.publish().await,
            Change::LoginZone => {
                let options = json!({ "access": [{ "path": "/*", "login": true }] });
                records.put(&self.zone_key(), zone(options)).await.unwrap();
            }
            Change::LostLogin => {
                let options = json!({ "access": [{ "path": "/*", "login": true }] });
                records.put(&format!("zone-access/0/{}", self.id), whole_zone(options)).await.unwrap();
                records.put(&self.zone_key(), whole_zone(json!({ "cluster": true }))).await.unwrap();
            }
            Change::OldZone => {
                let options = json!({ "cluster": true, "compress": true });
                records.put(&self.zone_key(), whole_zone(options)).await.unwrap();
            }
            Change::Alias => {
                let key = format!("zone/b.example/{}", self.id);
                records.put(&key, zone(json!({ "aliases": [HOST] }))).await.unwrap();
            }
        }
    }

    async fn receive(&self, records: Vec<Arc<Record>>) {
        self.store(records).await;
        let records = &self.users.records;
        removals::record_implied(records, self.id, |_| self.has_own_login).await.unwrap();
        for removal in removals::all(records) {
            self.users.answer(&removal, self.id, || self.has_own_login).await.unwrap();
            if removal.is_agreed(records, self.id, &IDS.map(str::to_owned)) {
                self.users.complete(&removal).await.unwrap();
            }
        }
    }

    fn admits(&self, token: &str) -> bool {
        self.users.find(token.as_bytes()).is_some()
    }
}

fn whole_zone(options: serde_json::Value) -> Vec<u8> {
    let zone =
        json!({ "name": HOST, "path": "/", "share": false, "origin": null, "source": 0, "options": options });
    zone.to_string().into_bytes()
}

/// Passes the records around for a removal, its answers and its completion.
async fn heal(members: &[Member]) {
    for turn in 0..3 * members.len() {
        members[(turn + 1) % members.len()].receive(members[turn % members.len()].records()).await;
    }
}

#[tokio::test]
async fn users_end_at_once_and_are_deleted_when_the_last_member_agrees() {
    let members = IDS.map(Member::new);
    members[0].publish().await;
    let token = members[0].users.add(HOST, "ann", u64::MAX, false).await.unwrap();
    members[0].remove().await;
    heal(&members[..2]).await;
    members[1].publish().await;
    for (connected, stored) in [(&members[..2], 1), (&members[..], 0)] {
        heal(connected).await;
        for member in connected {
            assert_eq!((member.admits(&token), member.users.records.list(FOLDER).len()), (false, stored));
        }
    }
}

#[tokio::test]
async fn an_upgraded_member_keeps_the_users_only_for_a_zone_that_it_had_when_it_learned_of_the_removal() {
    for has_moved in [false, true] {
        let mut members = IDS.map(Member::new);
        let token = members[0].users.add(HOST, "ann", u64::MAX, false).await.unwrap();
        members[0].remove().await;
        if has_moved {
            members[1].publish().await;
        }
        // An earlier release does not answer.
        let records = members[1].users.records.clone();
        let update = Update { records: members[0].records(), is_complete: true, is_current: true };
        records.receive("member", update).await.unwrap();
        if !has_moved {
            members[1].publish().await;
        }
        members[1].users = Arc::new(Users::new(records, members[1].store.clone()));
        heal(&members).await;
        assert_eq!(members.each_ref().map(|member| member.admits(&token)), [has_moved; 3]);
    }
}

#[tokio::test]
async fn users_end_with_their_site_although_no_member_sees_the_states_between() {
    use Change::*;
    for (changes, stays) in [
        (vec![RemoveSite], false),
        (vec![RemoveSite, Deploy(1)], false),
        (vec![RemoveSite, Deploy(1), RemoveSite, Deploy(1), Deploy(2)], false),
        (vec![RemoveSite, Zone], false),
        (vec![RemoveSite, Alias], false),
        (vec![Deploy(2), Shorten], true),
        (vec![RemoveSite, Deploy(2)], true),
        (vec![Zone, RemoveSite, Deploy(1)], true),
        (vec![Alias, RemoveSite], true),
        (vec![LoginZone, RemoveSite, LoginZone], true),
        (vec![Zone, Announce, RemoveSite, Zone], true),
        (vec![LostLogin, RemoveSite, OldZone], true),
        // A zone that was removed and added again leaves the same record, and neither has a login.
        (vec![OldZone, RemoveSite, OldZone], false),
    ] {
        let mut members = IDS.map(Member::new);
        members[0].write(Deploy(1)).await;
        let token = members[0].users.add(HOST, "ann", u64::MAX, false).await.unwrap();
        members[1].store(members[0].records()).await;
        for change in &changes {
            members[1].write(*change).await;
        }
        members[0].store(members[1].records()).await;
        assert_eq!(members[0].admits(&token), stays, "{changes:?}");
        let later = members[0].users.add(HOST, "bob", u64::MAX, false).await.unwrap();
        members[0].receive(Vec::new()).await;
        members[1].restart();
        heal(&members).await;
        for member in &members {
            assert_eq!((member.admits(&token), member.admits(&later)), (stays, true), "{changes:?}");
            assert_eq!(member.users.records.list(FOLDER).len(), 1 + usize::from(stays), "{changes:?}");
        }
    }
}

#[tokio::test]
async fn the_users_of_an_own_zone_outlast_a_site_that_an_earlier_release_removes() {
    for first_to_learn in [vec![0], vec![2], vec![0, 2]] {
        let mut members = IDS.map(Member::new);
        members[0].has_own_login = true;
        members[0].write(Change::Deploy(1)).await;
        let token = members[0].users.add(HOST, "ann", u64::MAX, true).await.unwrap();
        members[1].store(members[0].records()).await;
        members[1].write(Change::RemoveSite).await;
        for at in &first_to_learn {
            members[*at].receive(members[1].records()).await;
        }
        heal(&members).await;
        assert!(members[0].admits(&token), "{first_to_learn:?}");
        assert!(removals::all(&members[0].users.records).is_empty(), "{first_to_learn:?}");
    }
}

#[tokio::test]
async fn a_write_that_arrives_after_an_unanswered_removal_keeps_the_users_only_if_it_is_no_reuse() {
    use Change::*;
    for (change, stays) in
        [(Zone, false), (Alias, false), (Deploy(1), false), (Deploy(2), true), (LoginZone, true)]
    {
        for is_implied in [false, true] {
            let mut members = IDS.map(Member::new);
            let token = members[0].users.add(HOST, "ann", u64::MAX, false).await.unwrap();
            if !is_implied {
                members[0].write(Announce).await;
            }
            members[0].write(RemoveSite).await;
            if !is_implied {
                members[0].remove().await;
            }
            members[0].receive(Vec::new()).await;
            members[1].store(members[0].records()).await;
            members[1].write(change).await;
            members[1].restart();
            heal(&members).await;
            let admitted = members.each_ref().map(|member| member.admits(&token));
            assert_eq!(admitted, [stays; 3], "{change:?}, {is_implied}");
        }
    }
}

#[tokio::test]
async fn no_generated_sequence_loses_the_user_of_a_zone_that_has_moved() {
    use Step::*;
    let kinds = [Publish, Publish, Remove, Remove, Receive(1), Receive(1), Receive(2), Receive(2), Restore];
    for seed in 1..=std::env::var("POP_ACCESS_SEEDS").map_or(3, |count| count.parse().unwrap()) {
        let mut members = IDS.map(Member::new);
        let token = members[0].users.add(HOST, "ann", u64::MAX, false).await.unwrap();
        heal(&members).await;
        for (partition, numbers) in random_bytes(PARTITIONS * STEPS, seed).chunks(STEPS).enumerate() {
            let backup = members[0].records();
            let holder = partition % IDS.len();
            members[holder].publish().await;
            let to_step = |number: usize| (number % IDS.len(), kinds[number / IDS.len() % kinds.len()]);
            let mut steps = vec![((holder + 2) % IDS.len(), Remove)];
            steps.extend(numbers.iter().copied().map(usize::from).map(to_step));
            for &(at, step) in &steps {
                match step {
                    Publish => members[at].publish().await,
                    Receive(distance) => {
                        members[at].receive(members[(at + distance) % IDS.len()].records()).await
                    }
                    Remove | Restore if at == holder => {}
                    Remove => members[at].remove().await,
                    Restore => {
                        members[at] = Member::new(IDS[at]);
                        members[at].receive(backup.clone()).await;
                    }
                }
                assert!(members[holder].admits(&token), "seed {seed}: {steps:?}");
            }
            heal(&members).await;
            for member in members.iter().filter(|member| member.id != IDS[holder]) {
                assert!(member.admits(&token), "seed {seed}: {steps:?}");
                member.remove().await;
            }
            heal(&members).await;
        }
    }
}
