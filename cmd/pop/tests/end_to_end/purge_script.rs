//! The script that purges the Debian package.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use pop_testkit::Node;

/// Runs the script for a system below `root`.
fn purge(root: &Path) {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../infra/debian/pop.postrm");
    assert!(Command::new("sh").args([script, "purge"]).env("DPKG_ROOT", root).status().unwrap().success());
}

fn names(folder: &Path) -> Vec<String> {
    let name = |entry: std::io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string().unwrap();
    let mut names: Vec<_> = fs::read_dir(folder).unwrap().map(name).collect();
    names.sort();
    names
}

#[test]
fn purging_keeps_the_keys_and_other_files_and_follows_no_link() {
    let mut node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    node.publish_bytes("a.bin", b"content").unwrap();
    node.call(&["config", "set", "capacity", "1GiB"]).unwrap();
    node.stop().unwrap();
    let root = node.file("root");
    let repo = root.join("var/lib/pop");
    fs::create_dir_all(root.join("var/lib")).unwrap();
    symlink(node.repo(), &repo).unwrap();
    let before = names(&repo);
    purge(&root);
    assert_eq!(names(&repo), before);

    fs::remove_file(&repo).unwrap();
    fs::rename(node.repo(), &repo).unwrap();
    fs::write(repo.join("notes.txt"), "mine").unwrap();
    fs::rename(repo.join("blocks"), root.join("disk")).unwrap();
    symlink(root.join("disk"), repo.join("blocks")).unwrap();
    let kept = [names(&root.join("disk")), names(&repo.join("keystore"))];
    purge(&root);
    assert_eq!(names(&repo), ["identity.key", "keystore", "notes.txt"]);
    assert_eq!([names(&root.join("disk")), names(&repo.join("keystore"))], kept);
}
