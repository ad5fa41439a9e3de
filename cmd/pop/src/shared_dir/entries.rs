//! Copies the entries of a daemon's output, and renames or skips those that the target cannot take.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::path::Path;
use std::{fs, io};

use pop_node::internal::{Deviation, Deviations, Obstacle, portable_name};

/// Calls `copy` for each entry of the directory `from`. The deviations get their paths there.
pub(super) fn copy_entries(
    from: &Path,
    to: &Path,
    deviations: &Deviations,
    copy: &dyn Fn(&Path, &Path) -> io::Result<()>,
) -> io::Result<()> {
    let mut unused = names(to)?;
    for name in names(from)? {
        let path = from.join(&name);
        let mut attempt = |name: &OsStr| {
            let target = to.join(name);
            let is_taken = !unused.remove(name) && target.symlink_metadata().is_ok();
            let result = if is_taken { Err(ErrorKind::AlreadyExists.into()) } else { copy(&path, &target) };
            result.err().map(|error| find_obstacle(&path, &target, is_taken, &error).ok_or(error)).transpose()
        };
        let Some(mut obstacle) = attempt(&name)? else { continue };
        let mut new_name = None;
        if matches!(obstacle, Obstacle::Name | Obstacle::SameName) {
            let portable = portable_name(&name);
            match attempt(portable.as_ref())? {
                Some(further) => obstacle = further,
                None => new_name = Some(portable),
            }
        }
        deviations.push(Deviation { path, obstacle, new_name });
    }
    Ok(())
}

/// Returns the obstacle if the other entries can still be copied after an error.
fn find_obstacle(from: &Path, to: &Path, is_taken: bool, error: &io::Error) -> Option<Obstacle> {
    match error.kind() {
        // Another symlink could lead through this one, out of the tree.
        _ if to.is_symlink() => None,
        _ if is_taken => Some(Obstacle::SameName),
        // The error is that of an entry below it.
        _ if from.is_dir() && !from.is_symlink() && to.is_dir() => None,
        ErrorKind::AlreadyExists => to.exists().then_some(Obstacle::OtherKind),
        ErrorKind::Unsupported | ErrorKind::PermissionDenied if from.is_symlink() => Some(Obstacle::Symlink),
        _ => Obstacle::of_io(error),
    }
}

fn names(directory: &Path) -> io::Result<BTreeSet<OsString>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect()
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_an_error_of_the_whole_disk_keeps_later_entries_out() {
        let renamed = portable_name("a:b".as_ref());
        for (errno, expected) in
            [(Errno::INVAL, vec![&*renamed, "z"]), (Errno::FBIG, vec!["z"]), (Errno::NOSPC, vec![])]
        {
            let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            ["a:b", "z"].iter().for_each(|name| fs::write(from.path().join(name), name).unwrap());
            let deviations = Deviations::default();
            let copy = |from: &Path, to: &Path| {
                if to.ends_with("a:b") { Err(errno.into()) } else { fs::copy(from, to).map(drop) }
            };
            let is_done = copy_entries(from.path(), to.path(), &deviations, &copy).is_ok();
            assert_eq!([is_done, deviations.list().first.len() == 1], [errno != Errno::NOSPC; 2]);
            assert_eq!(Vec::from_iter(names(to.path()).unwrap()), expected);
        }
    }
}
