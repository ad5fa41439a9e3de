//! Runs tests of other crates, for drivers that need private parts of these crates.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

/// The tests that a driver runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TestSelection {
    package: &'static str,
    /// The name of an integration test, or `None` for the tests of the library.
    target: Option<&'static str>,
    /// The name of a test, or of a module followed by `::`.
    filter: &'static str,
}

impl TestSelection {
    pub(crate) const FIRST_OFFER: Self =
        Self { package: "pop-trade", target: None, filter: "first_offer_benchmark" };
    pub(crate) const KILLED_WALLETS: Self =
        Self::kill("pop-wallet", "no_money_is_lost_or_duplicated_when_wallets_are_killed");
    pub(crate) const KILLED_STORE: Self = Self::kill("pop-store", "every_reported_commit_survives_a_kill");
    pub(crate) const POWER_CUTS: Self = Self::kill("pop-store", "every_reported_commit_survives_a_power_cut");
    pub(crate) const FULL_DISKS: Self = Self::kill("pop-store", "full::");

    const fn kill(package: &'static str, filter: &'static str) -> Self {
        Self { package, target: Some("kill"), filter }
    }

    /// Returns the command that runs the tests one at a time. Further arguments go to the test program.
    pub(crate) fn command(self, cargo_flags: &[&str]) -> Command {
        let mut command = Command::new("cargo");
        command.args(["test", "--quiet", "--package", self.package]).args(cargo_flags);
        match self.target {
            Some(target) => command.args(["--test", target]),
            None => command.arg("--lib"),
        };
        command.args(["--", "--nocapture", "--test-threads", "1", self.filter]);
        command
    }
}

/// Runs tests, and passes each line of their output to `on_line`. Fails unless all pass and at least one has run.
pub(crate) fn run_tests(mut command: Command, mut on_line: impl FnMut(&str)) -> Result<()> {
    let mut child = command.stdout(Stdio::piped()).spawn().context("cargo test")?;
    let stdout = child.stdout.take().context("no stdout")?;
    let mut has_run = false;
    for line in BufReader::new(stdout).lines() {
        let line = line?;
        has_run |= count_passed(&line).is_some_and(|passed| passed > 0);
        on_line(&line);
    }
    let status = child.wait()?;
    ensure!(status.success(), "a check failed, see above: {status}");
    ensure!(has_run, "no test has run; correct its name in the driver: {command:?}");
    Ok(())
}

/// Returns the number of passed tests, if the line is the summary of a successful run.
fn count_passed(line: &str) -> Option<u32> {
    let (count, _) = line.strip_prefix("test result: ok. ")?.split_once(" passed")?;
    count.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use cargo_metadata::MetadataCommand;

    use super::*;

    fn contains_text(path: &Path, text: &str) -> bool {
        if path.is_dir() {
            return path.read_dir().unwrap().any(|entry| contains_text(&entry.unwrap().path(), text));
        }
        String::from_utf8_lossy(&std::fs::read(path).unwrap()).contains(text)
    }

    #[test]
    fn each_selected_test_is_in_its_package() {
        let metadata = MetadataCommand::new().no_deps().exec().unwrap();
        for selection in [
            TestSelection::FIRST_OFFER,
            TestSelection::KILLED_WALLETS,
            TestSelection::KILLED_STORE,
            TestSelection::POWER_CUTS,
            TestSelection::FULL_DISKS,
        ] {
            let package = metadata.packages.iter().find(|package| package.name.as_str() == selection.package);
            let name = selection.target.map_or_else(|| selection.package.replace('-', "_"), str::to_owned);
            let target = package.unwrap().targets.iter().find(|target| target.name == name).unwrap();
            let definition = match selection.filter.strip_suffix("::") {
                Some(module) => format!("mod {module};"),
                None => format!("fn {}(", selection.filter),
            };
            let folder = target.src_path.parent().unwrap();
            assert!(contains_text(folder.as_std_path(), &definition), "{selection:?}");
        }
    }

    #[test]
    fn a_run_succeeds_only_if_a_test_has_passed_and_none_has_failed() {
        for (script, succeeds) in [
            ("echo 'test result: ok. 10 passed; 0 failed; 0 ignored'", true),
            ("echo 'test result: ok. 0 passed; 0 failed; 1 ignored'", false),
            ("echo 'test result: ok. 1 passed; 0 failed; 0 ignored'; exit 101", false),
            ("echo 'running 1 test'", false),
        ] {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            let mut lines = 0;
            assert_eq!(run_tests(command, |_| lines += 1).is_ok(), succeeds, "{script}");
            assert_eq!(lines, 1);
        }
    }
}
