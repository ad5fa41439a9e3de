//! A search in sequences of commands at three members: a login ends only with `access rm`, or when a host whose last zone was removed begins again.
//!
//! `POP_ACCESS_SEEDS` sets the number of sequences. A failure prints the seed and the steps.

#![expect(clippy::print_stderr, reason = "the harness shows the steps of a failed test")]

use std::collections::BTreeSet;

use pop_testkit::{Node, random_bytes, wait_for};

use super::zones::start_origin;
use super::{pop, status};
use crate::daemon::TIMEOUT;
use crate::members::{GATEWAY, join, wait_for_members};

const MEMBERS: usize = 3;
const STEPS: usize = 24;
const URLS: [&str; 3] = ["a.example/own/a", "a.example/%6fwn/a", "a.example/x/../own/a"];

#[derive(Clone, Copy, Debug)]
enum Step {
    Publish,
    PublishPath,
    AddOwnZone,
    Restrict,
    Unrestrict,
    RemoveZone,
    EmptySettings,
    Restart,
    ReplaceMember,
}

/// What the operators have asked for.
#[derive(Debug, Default)]
struct Model {
    /// Whether the login comes with more networks than fit into a record.
    has_long_list: bool,
    /// The members with a zone, those among them that publish it, and those with the login in their settings.
    with_zone: BTreeSet<usize>,
    holders: BTreeSet<usize>,
    with_login: BTreeSet<usize>,
    /// Whether the last login of a holder has ended without `access rm`.
    is_lost: bool,
    /// Whether an owner has then removed the last published zone.
    is_retired: bool,
    /// The members whose zones have the login only through others.
    bound: BTreeSet<usize>,
}

impl Model {
    fn is_published(&self) -> bool {
        !self.holders.is_disjoint(&self.with_login)
    }

    fn remove_zone(&mut self, member: usize) {
        self.is_lost = self.is_lost || self.is_published();
        for members in [&mut self.with_zone, &mut self.holders, &mut self.with_login] {
            members.remove(&member);
        }
    }

    fn is_closed_at(&self, member: usize) -> bool {
        let is_alone = self.with_zone.contains(&member) && !self.holders.contains(&member);
        self.is_published()
            || self.with_login.contains(&member)
            || (self.is_lost && (!is_alone || self.bound.contains(&member)))
    }
}

fn apply(step: Step, at: usize, nodes: &mut [Node], origin: &str, model: &mut Model) {
    let has_zone = model.with_zone.contains(&at);
    let had_holders = !model.holders.is_empty();
    let list =
        if model.has_long_list { format!(" --deny {}", super::changes::long_list()) } else { String::new() };
    let entry = format!("a.example /own/* --login{list}");
    let node = &mut nodes[at];
    let mut add = |options: &str| {
        let added = pop(node, &format!("zone add a.example --origin {origin}{options}"));
        model.with_zone.insert(at);
        model.holders.extend(options.contains("--cluster").then_some(at));
        model.with_login.extend(added["policy"]["access"][0].is_object().then_some(at));
    };
    match step {
        Step::Publish if !has_zone => add(" --cluster"),
        Step::PublishPath if !has_zone => add("/own/ --path /own/ --cluster"),
        Step::AddOwnZone if !has_zone => add(""),
        Step::Restrict if has_zone => {
            pop(node, &format!("access add {entry}"));
            model.with_login.insert(at);
        }
        Step::Unrestrict if model.with_login.remove(&at) => drop(pop(node, &format!("access rm {entry}"))),
        Step::RemoveZone if has_zone => match node.call(&["zone", "rm", "a.example"]) {
            Ok(_) => model.remove_zone(at),
            Err(refusal) => assert_eq!(refusal.code, Some(6)),
        },
        Step::EmptySettings => {
            std::fs::write(node.repo().join("config.toml"), "").unwrap();
            pop(node, "reload");
            model.remove_zone(at);
        }
        Step::Restart => {
            node.stop().unwrap();
            node.start_daemon().unwrap();
        }
        Step::ReplaceMember => {
            let id = pop(node, "ping")["peer_id"].as_str().unwrap().to_owned();
            let other = &nodes[(at + 1) % MEMBERS];
            pop(other, &format!("cluster remove {id} --force"));
            nodes[at] = join(other, &format!("m{}", &id[id.len() - 8..]).to_lowercase(), &GATEWAY);
            model.remove_zone(at);
        }
        _ => {}
    }
    model.is_retired |= had_holders && model.holders.is_empty() && !matches!(step, Step::ReplaceMember);
    let begins_again = !model.holders.is_empty() && std::mem::take(&mut model.is_retired);
    model.is_lost &= !begins_again && !model.is_published();
    model.bound = model
        .with_zone
        .difference(&model.with_login)
        .copied()
        .filter(|member| model.is_closed_at(*member))
        .collect();
}

fn run(steps: impl IntoIterator<Item = (usize, Step)>, has_long_list: bool) {
    let (origin, _) = start_origin();
    let first = Node::start(&GATEWAY).unwrap();
    let mut nodes = [join(&first, "eu", &GATEWAY), join(&first, "us", &GATEWAY), first];
    let mut model = Model { has_long_list, ..Model::default() };
    nodes.iter().for_each(|node| wait_for_members(node, MEMBERS));
    for (at, step) in steps {
        eprintln!("({at}, {step:?}),");
        apply(step, at, &mut nodes, &origin.url(), &mut model);
        nodes.iter().for_each(|node| wait_for_members(node, MEMBERS));
        for (member, node) in nodes.iter().enumerate() {
            if model.is_closed_at(member) {
                URLS.iter()
                    .for_each(|url| assert_ne!(status(node, url, &[]), 200, "{url} at {member}: {model:?}"));
            } else if !model.holders.is_empty() {
                wait_for("an open zone", TIMEOUT, || Ok((status(node, URLS[0], &[]) == 200).then_some(())))
                    .unwrap();
            }
        }
    }
}

#[test]
fn a_login_outlasts_its_zone_and_its_holder_until_another_holder_removes_it() {
    use Step::*;
    run(
        [
            (0, Publish),
            (1, PublishPath),
            (0, Restrict),
            (0, Unrestrict),
            (1, Restrict),
            (1, ReplaceMember),
            (0, Restart),
            (0, Restrict),
            (0, Unrestrict),
            (2, Publish),
            (2, Restrict),
            (2, EmptySettings),
            (0, RemoveZone),
            (1, Publish),
            (0, AddOwnZone),
            (1, Restrict),
            (1, ReplaceMember),
            (0, Restart),
            (2, Publish),
        ],
        true,
    );
}

#[test]
fn no_generated_sequence_opens_a_host_or_keeps_it_closed() {
    use Step::*;
    let kinds = [
        Publish,
        Publish,
        PublishPath,
        AddOwnZone,
        Restrict,
        Restrict,
        Restrict,
        Unrestrict,
        RemoveZone,
        EmptySettings,
        Restart,
        ReplaceMember,
    ];
    for seed in 1..=std::env::var("POP_ACCESS_SEEDS").map_or(1, |count| count.parse().unwrap()) {
        eprintln!("seed {seed}");
        let numbers = random_bytes(STEPS, seed).into_iter().map(usize::from);
        let steps = numbers.map(|number| (number % MEMBERS, kinds[number / MEMBERS % kinds.len()]));
        run([(0, Publish)].into_iter().chain(steps), seed % 2 == 0);
    }
}
