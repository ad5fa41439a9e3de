//! Keeps a client that loads the files of a branch one by one from getting stored answers of different commits.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::key::short_hash;

/// The number of loads that are remembered.
const MAX_LOADS: usize = 2048;
/// The number of files that are remembered for each.
const MAX_FILES: usize = 64;
/// The longest time between two files of a load, in which the first one is downloaded.
const MAX_PAUSE: Duration = Duration::from_secs(600);
/// The time in which a client asks for a file again without beginning a new load, as with `HEAD` and then `GET`.
const REPEAT_TIME: Duration = Duration::from_secs(5);

/// The last load of each client and branch.
pub(crate) struct ModelLoads(quick_cache::sync::Cache<(IpAddr, u64), ModelLoad>);

/// A client's request for a file of a branch.
pub(crate) struct LoadStep {
    client: IpAddr,
    branch: u64,
    file: u64,
    time: Instant,
}

/// The files that a client has got of one commit.
#[derive(Clone)]
pub(crate) struct ModelLoad {
    pub(crate) commit: String,
    /// Whether the hub itself has named the commit.
    is_confirmed: bool,
    /// The hash of each, and when it was first asked for.
    files: Vec<(u64, Instant)>,
    time: Instant,
}

impl LoadStep {
    /// `branch` is the target without the file.
    pub(crate) fn new(client: IpAddr, branch: &str, file: &str, time: Instant) -> Self {
        Self { client, branch: short_hash(branch.as_bytes()), file: short_hash(file.as_bytes()), time }
    }
}

impl ModelLoad {
    /// Returns whether an answer fits the load. A branch that moves between two answers of the hub does so without a mirror too.
    pub(crate) fn accepts(&self, commit: &str, is_confirmed: bool) -> bool {
        self.commit == commit || (self.is_confirmed && is_confirmed)
    }
}

impl ModelLoads {
    pub(crate) fn new() -> Self {
        Self(quick_cache::sync::Cache::new(MAX_LOADS))
    }

    /// Returns the load that a request continues. One for a file that the client has got earlier begins a new load.
    pub(crate) fn find(&self, step: &LoadStep) -> Option<ModelLoad> {
        let is_repeated =
            |&(file, time): &(u64, Instant)| file == step.file && step.time > time + REPEAT_TIME;
        self.0
            .get(&(step.client, step.branch))
            .filter(|load| step.time < load.time + MAX_PAUSE && !load.files.iter().any(is_repeated))
    }

    /// Notes the answer to a request.
    pub(crate) fn note(&self, step: &LoadStep, commit: &str, is_confirmed: bool) {
        let mut files =
            self.find(step).filter(|load| load.commit == commit).map(|load| load.files).unwrap_or_default();
        if files.len() < MAX_FILES && files.iter().all(|(file, _)| *file != step.file) {
            files.push((step.file, step.time));
        }
        self.0.insert(
            (step.client, step.branch),
            ModelLoad { commit: commit.to_owned(), is_confirmed, files, time: step.time },
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_ends_with_a_pause_or_a_repeated_file() {
        let start = Instant::now();
        let step = |client, file, seconds| {
            LoadStep::new([10, 0, 0, client].into(), "main", file, start + Duration::from_secs(seconds))
        };
        let loads = ModelLoads::new();
        loads.note(&step(1, "config", 0), "1", true);
        for next in [step(1, "config", 1), step(1, "weights", 500)] {
            assert_eq!(loads.find(&next).unwrap().commit, "1");
        }
        for next in [step(1, "config", 11), step(1, "weights", 700), step(2, "weights", 1)] {
            assert!(loads.find(&next).is_none());
        }
    }
}
