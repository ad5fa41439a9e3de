//! [The search of the testkit](pop_testkit::host_search) in one process: changes pass `pop_config::host::apply`, the records of three
//! replicas, and the rules that judge requests. A site or a zone is only a record, so a visitor passes or does not.

mod replica;

use std::collections::BTreeMap;

use pop_cluster::records::Feed;
use pop_testkit::Result;
use pop_testkit::host_search::{
    Action, Content, Entrance, HostName, MEMBERS, Members, Outcome, Question, Search, Step, Way,
};
use tokio::runtime::Runtime;

use self::replica::{Backup, Replica};

/// The number of hosts after which the replicas begin empty, so that backups stay small.
const HOSTS_PER_START: u64 = 50;

struct Replicas {
    replicas: Vec<Replica>,
    /// What each sender has yet to send to each receiver.
    feeds: BTreeMap<[usize; 2], Feed>,
    away: [bool; MEMBERS],
    backup: Option<Backup>,
    /// The tokens of users, by the IDs of their steps.
    tokens: BTreeMap<usize, String>,
    hosts: u64,
    runtime: Runtime,
}

impl Replicas {
    fn new() -> Self {
        Self {
            replicas: Vec::new(),
            feeds: BTreeMap::new(),
            away: [false; MEMBERS],
            backup: None,
            tokens: BTreeMap::new(),
            hosts: 0,
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap(),
        }
    }

    /// Passes the records of all connected members to those receivers that `is_meant` selects.
    fn send(&mut self, is_meant: impl Fn(usize) -> bool) -> Result<()> {
        for [from, to] in (0..MEMBERS).flat_map(|from| (0..MEMBERS).map(move |to| [from, to])) {
            if from == to || self.away[from] || self.away[to] || !is_meant(to) {
                continue;
            }
            let [sender, receiver] = [from, to].map(|index| &self.replicas[index]);
            let feed =
                self.feeds.entry([from, to]).or_insert_with(|| Feed::new(&sender.records, &receiver.id));
            let mut is_complete = false;
            while !is_complete {
                let update = feed.next_update();
                is_complete = update.is_complete;
                self.runtime.block_on(receiver.records.receive(&sender.id, update))?;
            }
        }
        Ok(())
    }

    /// Runs a step that concerns a member as a whole, and returns whether it is one.
    fn run_for_member(&mut self, step: &Step) -> Result<bool> {
        let member = step.member;
        if step.action == Action::Backup {
            self.backup = Some(self.replicas[member].backup()?);
        } else if step.action == Action::Leave {
            self.away[member] = true;
        } else if step.action == Action::Return {
            self.away[member] = false;
            self.send(|to| to == member)?;
        } else if let Some(backup) = self.backup.take_if(|_| step.action == Action::Restore) {
            self.feeds.retain(|ends, _| !ends.contains(&member));
            self.replicas[member].restore(backup)?;
            self.send(|to| to == member)?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }
}

impl Members for Replicas {
    fn begin(&mut self) -> Result<()> {
        if self.hosts.is_multiple_of(HOSTS_PER_START) {
            self.feeds.clear();
            self.replicas = (0..MEMBERS).map(Replica::new).collect::<Result<_>>()?;
        }
        self.hosts += 1;
        for replica in &mut self.replicas {
            replica.begin(format!("host{}.test", self.hosts));
        }
        self.backup = None;
        self.tokens.clear();
        self.send(|_| true)
    }

    fn run(&mut self, step: &Step) -> Result<(Outcome, String)> {
        let mut line = format!("{:?}", step.action);
        if self.run_for_member(step)? {
            return Ok((Outcome::Done, line));
        }
        let replica = &mut self.replicas[step.member];
        let outcome = if step.entrance == Entrance::Settings && replica.edit_file(step.action) {
            line.push_str(" in the file");
            Outcome::InFile
        } else if let Action::AddUser(name) = step.action {
            self.tokens.insert(step.id, self.runtime.block_on(replica.add_user(name))?);
            Outcome::Done
        } else if self.runtime.block_on(replica.run(step.action))? {
            Outcome::Done
        } else {
            Outcome::Refused
        };
        self.runtime.block_on(replica.follow())?;
        if outcome == Outcome::Done {
            self.send(|_| true)?;
        }
        Ok((outcome, line))
    }

    fn meet(&mut self) -> Result<()> {
        self.send(|_| true)?;
        for replica in &self.replicas {
            self.runtime.block_on(replica.follow())?;
        }
        self.send(|_| true)
    }

    fn ask(&mut self, question: &Question) -> Result<Option<Content>> {
        let Way::Url(name @ (HostName::Host | HostName::Preview), path) = question.way else {
            return Ok(None);
        };
        let token = question.visitor.token.and_then(|id| self.tokens.get(&id));
        let replica = &mut self.replicas[question.member];
        Ok(replica
            .admits(name.is_preview(), path, question.visitor, token.map(String::as_str))
            .then_some(Content::Any))
    }
}

fn search(seeds: impl IntoIterator<Item = u64>) {
    let mut replicas = Replicas::new();
    let mut search = Search { shrinks: true, ..Search::default() };
    for seed in seeds {
        search.run_seed(&mut replicas, seed).unwrap();
    }
    println!("{search}");
    assert!(search.findings.is_empty(), "the output has the steps");
    assert!(search.decided.iter().all(|count| count * 20 > search.questions), "the model decides too little");
}

#[test]
fn visitors_read_what_the_owner_has_asked_for() {
    // These give a preview the password of its site, or edit an entry of the file after the removal of the site.
    let rare = [65, 2727, 2789, 3243, 5454, 9564];
    search((1..=40).chain(rare));
}

#[test]
#[ignore = "takes minutes"]
fn visitors_read_what_the_owner_has_asked_for_in_a_long_search() {
    std::thread::scope(|scope| {
        for seeds in [1..=5_000, 5_001..=10_000] {
            scope.spawn(move || search(seeds));
        }
    });
}
