//! The path by which this program was started. Its links are not resolved, because an upgrade may switch one of them.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Returns the absolute path, if the system tells it. The first call must come before the program can have been replaced.
pub(crate) fn program_path() -> Option<&'static Path> {
    static PATH: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
        let running = std::env::current_exe().ok()?;
        let name = std::env::args_os().next().unwrap_or_default();
        Some(find(&name, &std::env::var_os("PATH").unwrap_or_default(), &running).unwrap_or(running))
    });
    PATH.as_deref()
}

/// Looks for `name` as a shell does. The parent process can pass any name, so only a path to `running` counts.
fn find(name: &OsStr, search_path: &OsStr, running: &Path) -> Option<PathBuf> {
    let running = running.canonicalize().ok()?;
    let folders = if name.as_encoded_bytes().contains(&b'/') { OsStr::new(".") } else { search_path };
    std::env::split_paths(folders)
        .filter_map(|folder| std::path::absolute(folder.join(name)).ok())
        // These links follow an open file, and not what is installed.
        .filter(|path| !path.starts_with("/proc") && !path.starts_with("/dev/fd"))
        .find(|path| path.canonicalize().is_ok_and(|target| target == running))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_path_to_the_running_program_is_found_and_it_keeps_its_link() {
        let folder = tempfile::tempdir().unwrap();
        let running = std::env::current_exe().unwrap();
        let link = folder.path().join("pop");
        std::os::unix::fs::symlink(&running, &link).unwrap();
        let search_path = std::env::join_paths([Path::new("/bin"), folder.path()]).unwrap();
        for (name, expected) in [
            ("pop", Some(&link)),
            (link.to_str().unwrap(), Some(&link)),
            ("./pop", None),
            ("sh", None),
            ("", None),
            ("/proc/self/exe", None),
        ] {
            assert_eq!(find(name.as_ref(), &search_path, &running).as_ref(), expected, "{name}");
        }
    }
}
