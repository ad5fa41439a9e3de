//! Where the command runs, which decides the next steps that can work.

use std::path::Path;

/// The files with which Docker and Podman mark a container.
const CONTAINER_MARKERS: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];

/// Returns whether this process is the command of a container, directly or below an init process.
pub(super) fn is_container() -> bool {
    let is_marked = CONTAINER_MARKERS.iter().any(|path| Path::new(path).exists());
    std::process::id() == 1 || (is_marked && std::os::unix::process::parent_id() == 1)
}

/// Returns how a node in the foreground is kept after a reboot.
pub(super) fn reboot_note() -> String {
    if is_container() {
        return "the repo keeps the name and the certificates; to keep them after a reboot, give the container a volume and a restart policy".to_owned();
    }
    let option = if rustix::process::geteuid().is_root() { " --as-root" } else { "" };
    format!(
        "Ctrl-C stops the node, and its repo keeps the name and the certificates; to run it also after a reboot, stop it and \
         run `pop service install{option}`"
    )
}
