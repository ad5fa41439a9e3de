//! Cgroups that limit the memory of one node each.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use pop_testkit::Node;
use pop_units::ByteCount;

use crate::program::quote;

/// The files of the memory controller in one version of cgroups.
struct ControllerFiles {
    limit: &'static str,
    /// The file that turns swapping off with 0.
    swap: &'static str,
    /// The file with the line `oom_kill COUNT`.
    events: &'static str,
}

const V1: ControllerFiles = ControllerFiles {
    limit: "memory.limit_in_bytes",
    swap: "memory.swappiness",
    events: "memory.oom_control",
};
const V2: ControllerFiles =
    ControllerFiles { limit: "memory.max", swap: "memory.swap.max", events: "memory.events" };

/// A cgroup that this process has created. It is removed on drop.
pub(super) struct MemoryCgroup {
    path: PathBuf,
    limit: ByteCount,
}

impl MemoryCgroup {
    /// Creates the cgroup of a node as a child of `parent`, or of the cgroup of this process.
    pub(super) fn create(parent: Option<&Path>, number: usize, limit: ByteCount) -> Result<Self> {
        let parent = match parent {
            Some(parent) => std::path::absolute(parent)?,
            None => own_cgroup(&fs::read_to_string("/proc/self/cgroup").context("/proc/self/cgroup")?)
                .context("this process is in no cgroup; run without --memory-limit")?,
        };
        let shown = parent.display();
        ensure!(
            parent.join("cgroup.procs").exists(),
            "{shown} is not a cgroup; name one with --cgroup-parent"
        );
        let path = parent.join(format!("pop-soak-{}-{number}", std::process::id()));
        fs::create_dir(&path).with_context(|| {
            format!(
                "cannot create a cgroup in {shown}; run as root, or name a delegated one with --cgroup-parent"
            )
        })?;
        let cgroup = Self { path, limit };
        let files = cgroup.files();
        ensure!(
            cgroup.path.join(files.limit).exists(),
            "the children of {shown} have no memory controller; name a cgroup with `memory` in its \
             cgroup.subtree_control with --cgroup-parent"
        );
        cgroup.write(files.limit, limit.get())?;
        if cgroup.path.join(files.swap).exists() {
            cgroup.write(files.swap, 0)?;
        }
        Ok(cgroup)
    }

    /// Starts a node whose daemon enters the cgroup before it reads its limit, also after a kill. Its other commands stay
    /// outside.
    pub(super) fn start_node(&self, binary: &Path, folder: &Path, flags: &[&str]) -> Result<Node> {
        let processes = self.path.join("cgroup.procs");
        let enter = format!("if [ \"$2\" = start ]; then echo $$ >{} || exit; fi", quote(&processes)?);
        let script = folder.join("pop-in-cgroup");
        fs::create_dir_all(folder)?;
        fs::write(&script, format!("#!/bin/sh\n{enter}\nexec {} \"$@\"\n", quote(binary)?))?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
        let node = Node::start_in(&script, folder, flags)?;
        let pid = node.pid().context("the daemon does not run")?.to_string();
        let is_inside = fs::read_to_string(&processes)?.lines().any(|line| line == pid);
        ensure!(is_inside, "the daemon is not in {}", self.path.display());
        Ok(node)
    }

    fn files(&self) -> ControllerFiles {
        if self.path.join("cgroup.controllers").exists() { V2 } else { V1 }
    }

    fn write(&self, name: &str, value: u64) -> Result<()> {
        let path = self.path.join(name);
        fs::write(&path, value.to_string()).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Returns how many processes the kernel has killed at the limit.
    fn kills(&self) -> Result<u64> {
        let events = fs::read_to_string(self.path.join(self.files().events))?;
        let count = events.lines().find_map(|line| line.strip_prefix("oom_kill "));
        Ok(count.context("the kernel does not count kills at the limit")?.parse()?)
    }
}

impl Drop for MemoryCgroup {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.path) {
            eprintln!("cannot remove the cgroup {}: {error}", self.path.display());
        }
    }
}

/// Checks that the kernel has killed no node, and returns a summary.
pub(super) fn check(cgroups: &[MemoryCgroup]) -> Result<String> {
    for (number, cgroup) in cgroups.iter().enumerate() {
        ensure!(cgroup.kills()? == 0, "the kernel has killed node {number} at its limit of {}", cgroup.limit);
    }
    Ok(format!("no node was killed at its limit of {}", cgroups.first().context("no cgroups")?.limit))
}

/// Returns the folder of the cgroup with the memory controller, from the text of `/proc/self/cgroup`.
fn own_cgroup(text: &str) -> Option<PathBuf> {
    let v1 = text.lines().find_map(|line| line.split_once(":memory:"));
    if let Some((_, path)) = v1 {
        return Some(format!("/sys/fs/cgroup/memory{path}").into());
    }
    let path = text.lines().find_map(|line| line.strip_prefix("0::"))?;
    Some(format!("/sys/fs/cgroup{path}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_with_the_memory_controller_is_chosen() {
        for (text, expected) in [
            ("0::/user.slice/a.scope\n", Some("/sys/fs/cgroup/user.slice/a.scope")),
            ("5:cpu:/\n4:memory:/a/b\n0::/\n", Some("/sys/fs/cgroup/memory/a/b")),
            ("5:cpu:/\n", None),
        ] {
            assert_eq!(own_cgroup(text), expected.map(PathBuf::from), "{text}");
        }
    }
}
