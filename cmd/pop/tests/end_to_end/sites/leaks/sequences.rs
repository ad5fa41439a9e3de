//! A search in sequences of commands at three members that come and go: once all have met, none serves what a restriction has closed.
//!
//! `POP_LEAK_SEEDS` sets the seeds, as in `1-100`. A failure prints the seed and the steps.

#![expect(clippy::print_stderr, reason = "the harness shows the steps of a failed test")]

use pop_testkit::random_bytes;

use super::*;

const MEMBERS: usize = 3;
const STEPS_BEFORE: usize = 9;
const STEPS_AFTER: usize = 6;
const RESTRICTIONS: [Restriction; 5] = [
    Restriction::FileRemoval,
    Restriction::Password,
    Restriction::Login,
    Restriction::VersionRemoval,
    Restriction::DirectoryRemoval,
];
const PREVIEWS: [&str; 2] = ["pr-0", "pr-1"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Restriction {
    FileRemoval,
    Password,
    Login,
    /// The removal of all previews, and of each version with the file.
    VersionRemoval,
    DirectoryRemoval,
}

impl Restriction {
    fn removes_path(self) -> bool {
        matches!(self, Self::FileRemoval | Self::DirectoryRemoval)
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Deploy,
    DeployPreview(usize),
    RemovePreview(usize),
    Promote(usize),
    Rollback,
    RemoveSite,
    /// Requests each root by CID, so that the member may cache it.
    Read,
    /// Requests only the directories and files by their own CIDs, so that the member caches them without their roots.
    ReadParts,
    /// Deletes the cached roots of a member.
    Evict,
    Kill,
    /// Stops all other members.
    Isolate,
    Restrict,
}

/// A root with the file.
struct Published {
    address: String,
    /// The paths of the file by its own CID and by that of its directory, if no other root has the same bytes.
    parts: Vec<String>,
    /// Whether a password leaves it readable, as it does with the earlier versions of a site.
    outlasts_password: bool,
}

struct Cluster {
    members: Vec<Node>,
    is_running: [bool; MEMBERS],
    restriction: Restriction,
    is_restricted: bool,
    builds: u32,
    published: Vec<Published>,
    _folder: tempfile::TempDir,
}

impl Cluster {
    /// Starts a member unless it runs, and connects it to the others.
    fn start(&mut self, at: usize) {
        if std::mem::replace(&mut self.is_running[at], true) {
            return;
        }
        self.members[at].start_daemon().unwrap();
        for other in (0..MEMBERS).filter(|other| *other != at && self.is_running[*other]) {
            connect(&self.members[at], &self.members[other..=other]);
        }
    }

    /// Starts all members, and lets each send its records to the others.
    fn meet(&mut self) {
        (0..MEMBERS).for_each(|at| self.start(at));
        for at in 0..MEMBERS {
            let confirmed =
                || self.try_call(at, "site deploy SITE dist").map(|change| change["confirmed"].clone());
            build(&self.members[at], 1, &[]);
            let has_all = |names: Value| names.as_array().unwrap().len() + 1 == MEMBERS;
            wait_for("members", TIMEOUT, || Ok(confirmed().is_some_and(has_all).then_some(()))).unwrap();
        }
    }

    fn remove_versions(&mut self, at: usize) {
        self.meet();
        self.apply((at + 1) % MEMBERS, Step::Kill);
        for preview in 0..PREVIEWS.len() {
            self.apply(at, Step::RemovePreview(preview));
        }
        let current = deploy(&self.members[at], 1)["root"].clone();
        let earlier = || {
            let history = call(&self.members[at], "site history SITE");
            history.as_array().unwrap().iter().find(|version| version["root"] != current).cloned()
        };
        while let Some(version) = earlier() {
            call(&self.members[at], &format!("site rm SITE {}", version["version"]));
        }
    }

    /// Runs a command that may not apply to the member's state.
    fn try_call(&self, at: usize, line: &str) -> Option<Value> {
        let line = line.replace("SITE", SITE);
        let result = self.members[at].call(&Vec::from_iter(line.split_whitespace()));
        result.inspect_err(|error| eprintln!("    // {error}")).ok()
    }

    fn deploy(&mut self, at: usize, options: &str) -> Option<String> {
        self.builds += 1;
        // A deploy after the removal would publish the file again.
        let is_removal = self.restriction.removes_path() || self.restriction == Restriction::VersionRemoval;
        let has_file = !(self.is_restricted && is_removal);
        let has_own_bytes = self.builds.is_multiple_of(2);
        let text = format!("{}{}", if has_own_bytes { self.builds } else { 0 }, secret());
        build(&self.members[at], self.builds, &[(LEAK, text.as_str())][..usize::from(has_file)]);
        let address = address(&self.try_call(at, &format!("site deploy SITE dist {options}"))?);
        let outlasts_password = options.is_empty() && !self.is_restricted;
        let parts =
            if has_file && has_own_bytes { part_addresses(&self.members[at], &address) } else { Vec::new() };
        self.published.push(Published { address: address.clone(), parts, outlasts_password });
        Some(address)
    }

    fn restrict(&mut self, at: usize) {
        // Only a password can come with a new site.
        if self.restriction == Restriction::Password {
            build(&self.members[at], 1, &[(LEAK, &secret())]);
        } else {
            self.deploy(at, "").unwrap();
        }
        let member = &self.members[at];
        fs::write(member.file("password"), "twelve letters").unwrap();
        match self.restriction {
            Restriction::FileRemoval => drop(call(member, &format!("site rm SITE --file /{LEAK}"))),
            Restriction::DirectoryRemoval => drop(call(member, "site rm SITE --file /docs/")),
            Restriction::Password => drop(call(member, "site deploy SITE dist --password-file password")),
            Restriction::Login => drop(call(member, "access add SITE /* --login")),
            Restriction::VersionRemoval => self.remove_versions(at),
        }
        self.is_restricted = true;
    }

    fn apply(&mut self, at: usize, step: Step) {
        eprintln!("({at}, {step:?}),");
        self.start(at);
        match step {
            Step::Deploy => drop(self.deploy(at, "")),
            Step::DeployPreview(preview) => {
                drop(self.deploy(at, &format!("--preview {}", PREVIEWS[preview])))
            }
            Step::RemovePreview(preview) => {
                self.try_call(at, &format!("site rm SITE --preview {}", PREVIEWS[preview]));
            }
            Step::Promote(preview) => {
                let promoted = self.try_call(at, &format!("site promote SITE {}", PREVIEWS[preview]));
                let promoted = promoted.filter(|_| !self.is_restricted).map(|change| address(&change));
                for root in self.published.iter_mut().filter(|root| Some(&root.address) == promoted.as_ref())
                {
                    root.outlasts_password = true;
                }
            }
            Step::Rollback => drop(self.try_call(at, "site rollback SITE")),
            Step::RemoveSite if self.restriction.removes_path() => drop(self.try_call(at, "site rm SITE")),
            // A password and a login end with their site.
            Step::RemoveSite if self.is_restricted => {}
            Step::RemoveSite => {
                self.meet();
                call(&self.members[at], "site rm SITE");
                self.published.iter_mut().for_each(|root| root.outlasts_password = false);
            }
            Step::Read => drop(readable(&self.members[at], &self.addresses(|_| true))),
            Step::ReadParts => drop(readable(&self.members[at], &self.part_addresses())),
            Step::Evict => {
                let list = call(&self.members[at], "list");
                for found in list.as_array().unwrap().iter().filter(|found| found["pinned"] == false) {
                    self.try_call(at, &format!("rm {}", found["root"].as_str().unwrap()));
                }
            }
            Step::Kill => {
                self.members[at].kill();
                self.is_running[at] = false;
            }
            Step::Isolate => {
                for other in (0..MEMBERS).filter(|other| *other != at) {
                    if std::mem::take(&mut self.is_running[other]) {
                        self.members[other].stop().unwrap();
                    }
                }
            }
            Step::Restrict => self.restrict(at),
        }
    }

    /// Returns the host and the path of the file in the chosen roots.
    fn addresses(&self, is_chosen: impl Fn(&Published) -> bool) -> Vec<(String, String)> {
        let chosen = self.published.iter().filter(|root| is_chosen(root));
        let paths = chosen.flat_map(|root| root.parts.iter().chain([&root.address]));
        paths.map(|path| ("127.0.0.1".to_owned(), path.clone())).collect()
    }

    fn part_addresses(&self) -> Vec<(String, String)> {
        let paths = self.published.iter().flat_map(|root| &root.parts);
        paths.map(|path| ("127.0.0.1".to_owned(), path.clone())).collect()
    }

    fn assert_closed(&self) {
        let mut closed =
            self.addresses(|root| !(root.outlasts_password && self.restriction == Restriction::Password));
        let previews = PREVIEWS.map(|name| format!("{name}.preview.{SITE}"));
        closed.extend(previews.into_iter().chain([SITE.to_owned()]).map(|host| (host, format!("/{LEAK}"))));
        self.assert_unreadable(&closed);
    }

    /// Waits until no running member serves a file at any of the addresses.
    fn assert_unreadable(&self, addresses: &[(String, String)]) {
        let running = || self.members.iter().zip(self.is_running).filter(|(_, is_running)| *is_running);
        let open = || Vec::from_iter(running().map(|(member, _)| readable(member, addresses)));
        wait_for("end of the leak", TIMEOUT, || Ok(open().iter().all(Vec::is_empty).then_some(())))
            .unwrap_or_else(|error| panic!("{error}: {:?}", open()));
    }
}

/// Returns the path of the file below the root of a version.
fn address(version: &Value) -> String {
    format!("/ipfs/{}/{LEAK}", version["root"].as_str().unwrap())
}

/// Returns the paths of a file by the CIDs of its directory and of itself.
fn part_addresses(member: &Node, address: &str) -> Vec<String> {
    let response = fetch(member, "127.0.0.1", address, "");
    let roots = Vec::from_iter(response.head.header("x-ipfs-roots").unwrap_or_default().split(','));
    // A simultaneous change on another member can have removed the version.
    let [_, directory, file] = roots[..] else { return Vec::new() };
    vec![format!("/ipfs/{directory}/pay.csv"), format!("/ipfs/{file}")]
}

/// Returns the hosts and paths at which a member serves a file. It asks for all at once, because each miss waits for other nodes.
fn readable(member: &Node, addresses: &[(String, String)]) -> Vec<String> {
    std::thread::scope(|scope| {
        let requests = Vec::from_iter(addresses.iter().map(|(host, path)| {
            scope.spawn(move || (status(member, host, path) == 200).then(|| format!("{host}{path}")))
        }));
        requests.into_iter().filter_map(|request| request.join().unwrap()).collect()
    })
}

/// Starts a cluster whose site has the file, and applies some steps.
fn start(restriction: Restriction, steps: impl IntoIterator<Item = (usize, Step)>) -> Cluster {
    let (_folder, members) = start_cluster(&[["--capacity", "1GiB"]; MEMBERS]);
    let mut cluster = Cluster {
        members,
        is_running: [true; MEMBERS],
        restriction,
        is_restricted: false,
        builds: 2,
        published: Vec::new(),
        _folder,
    };
    let first = cluster.deploy(0, "").unwrap();
    assert_eq!(part_addresses(&cluster.members[1], &first).len(), 2);
    steps.into_iter().for_each(|(at, step)| cluster.apply(at, step));
    cluster
}

fn run(restriction: Restriction, steps: impl IntoIterator<Item = (usize, Step)>) {
    let mut cluster = start(restriction, steps);
    (0..MEMBERS).for_each(|at| cluster.start(at));
    cluster.assert_closed();
}

#[test]
fn each_restriction_deletes_an_ended_preview_that_only_another_member_still_has() {
    use Step::*;
    for restriction in RESTRICTIONS {
        run(
            restriction,
            [(0, DeployPreview(0)), (0, RemovePreview(0)), (1, Read), (0, Evict), (2, Restrict)],
        );
    }
}

/// Lets member 1 cache the file and its directory from a preview that ended while it was away.
fn cache_parts(restriction: Restriction) -> Cluster {
    use Step::*;
    let cluster =
        start(restriction, [(1, Kill), (0, DeployPreview(0)), (0, RemovePreview(0)), (1, ReadParts)]);
    let parts = cluster.part_addresses();
    let has_both = || Ok((readable(&cluster.members[1], &parts).len() == 2).then_some(()));
    wait_for("copies of the parts", TIMEOUT, has_both).unwrap();
    cluster
}

#[test]
fn each_restriction_deletes_files_that_were_cached_alone_although_their_deployer_stays_away() {
    for restriction in RESTRICTIONS {
        let mut cluster = cache_parts(restriction);
        cluster.apply(0, Step::Kill);
        cluster.apply(2, Step::Restrict);
        cluster.assert_closed();
    }
}

#[test]
fn a_mistyped_path_keeps_the_copies_of_an_ended_preview() {
    let cluster = cache_parts(Restriction::FileRemoval);
    assert!(cluster.try_call(2, "site rm SITE --file /docs/pay.cvs").is_none());
    // This waits until each member has the records of the removal.
    deploy(&cluster.members[2], 9);
    let all = cluster.addresses(|_| true);
    for member in &cluster.members {
        assert_eq!(readable(member, &all).len(), all.len());
    }
}

#[test]
fn the_removal_of_a_version_deletes_its_files_that_a_member_has_cached_alone() {
    use Step::*;
    let mut cluster = start(Restriction::FileRemoval, [(0, Deploy)]);
    let removed = cluster.addresses(|root| !root.parts.is_empty());
    let number = call(&cluster.members[0], "site history SITE")[0]["version"].clone();
    // The members pin five versions.
    for version in 10..15 {
        deploy(&cluster.members[0], version);
    }
    let is_cached = || {
        readable(&cluster.members[1], &cluster.part_addresses());
        let roots = column(&call(&cluster.members[1], "list"), "root");
        let is_directory = |root: &Value| removed[0].1.contains(root.as_str().unwrap());
        Ok(roots.as_array().unwrap().iter().any(is_directory).then_some(()))
    };
    wait_for("copy of the directory", TIMEOUT, is_cached).unwrap();
    cluster.apply(0, Evict);
    call(&cluster.members[2], &format!("site rm SITE {number}"));
    cluster.assert_unreadable(&removed);
}

#[test]
fn the_removal_of_a_version_deletes_an_ended_preview_and_a_deploy_can_publish_it_again_at_once() {
    let mut cluster = cache_parts(Restriction::FileRemoval);
    deploy(&cluster.members[2], 9);
    call(&cluster.members[2], "site rm SITE 2");
    let all = cluster.addresses(|_| true);
    cluster.assert_unreadable(&all);
    for _ in 0..3 {
        // The files of the first version.
        cluster.builds = 2;
        let address = cluster.deploy(0, "").unwrap();
        assert!(cluster.members.iter().all(|member| status(member, "127.0.0.1", &address) == 200));
        let next = deploy(&cluster.members[0], 9)["version"].as_u64().unwrap();
        call(&cluster.members[0], &format!("site rm SITE {}", next - 1));
    }
}

#[test]
fn no_generated_sequence_leaves_a_restricted_file_readable() {
    use Step::*;
    let kinds = [
        Deploy,
        DeployPreview(0),
        DeployPreview(0),
        DeployPreview(1),
        RemovePreview(0),
        RemovePreview(0),
        Promote(0),
        Promote(1),
        Rollback,
        RemoveSite,
        Read,
        ReadParts,
        Evict,
        Kill,
        Isolate,
        Isolate,
    ];
    let seeds = std::env::var("POP_LEAK_SEEDS").unwrap_or_else(|_| "1-5".to_owned());
    let (first, last) = seeds.split_once('-').unwrap();
    for seed in first.parse::<u64>().unwrap()..=last.parse().unwrap() {
        let restriction = RESTRICTIONS[usize::try_from(seed).unwrap() % RESTRICTIONS.len()];
        eprintln!("seed {seed}: {restriction:?}");
        let numbers = random_bytes(STEPS_BEFORE + 1 + STEPS_AFTER, seed).into_iter().map(usize::from);
        let mut steps =
            Vec::from_iter(numbers.map(|number| (number % MEMBERS, kinds[number / MEMBERS % kinds.len()])));
        steps[STEPS_BEFORE].1 = Restrict;
        run(restriction, steps);
    }
}
