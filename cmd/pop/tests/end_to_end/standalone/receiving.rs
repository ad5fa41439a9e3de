//! What `get` does with a target that has a part of the content, or cannot take all of it.

mod targets;

use std::path::{Path, PathBuf};

use super::*;

fn write(user: &Node, name: &str, content: impl AsRef<[u8]>) {
    fs::create_dir_all(user.file(name).parent().unwrap()).unwrap();
    fs::write(user.file(name), content).unwrap();
}

/// In the place of a flag: the daemon of the sender shares a root that `add` has made, which has no modes.
const WITHOUT_MODES: &str = "without modes";

fn share(sender: &Node, flag: &str) -> Running {
    if flag == WITHOUT_MODES {
        let content = format!("{}/t", sender.publish(&sender.file("t")).unwrap());
        return Running::start(&mut pop(sender, &["share", "--private", &content]));
    }
    Running::start(&mut pop(sender, &["share", "--standalone", flag, "t"]))
}

/// Receives the folder `t` over an earlier one, compares it, and returns the number of transferred bytes.
fn receive(sender: &Node, receiver: &Node, flag: &str) -> usize {
    let share = share(sender, flag);
    let output = pop(receiver, &["--json", "get", &share.ticket(), "-o", "t", "--force"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    run(Command::new("diff").arg("-rq").args([sender.file("t"), receiver.file("t")]));
    assert_eq!(files(receiver), ["t"]);
    let got: Value = serde_json::from_slice(&output.stdout).unwrap();
    got["providers"][0]["size"].as_u64().unwrap().try_into().unwrap()
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

/// Returns the largest number of bytes in the reports of `--json` about the transfer.
fn transferred(reports: &str) -> u64 {
    let reports = reports.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    reports
        .filter(|report| report["stage"] == "transfer")
        .filter_map(|report| report["done"].as_u64())
        .max()
        .unwrap_or(0)
}

#[test]
fn one_changed_file_of_a_thousand_costs_at_most_a_hundredth_more() {
    const SIZE: usize = 10_000;
    for flag in [WITHOUT_MODES, "--private"] {
        let [sender, receiver] = [Node::start, Node::new].map(|create| create(&[]).unwrap());
        for (index, content) in random_bytes(999 * SIZE, 1).chunks(SIZE).enumerate() {
            write(&sender, &format!("t/{}/{index}", index % 20), content);
        }
        write(&sender, "t/film", random_bytes(3 * MIB, 2));
        let whole = receive(&sender, &receiver, flag);
        let inode = || receiver.file("t/film").metadata().unwrap().ino();
        let before = inode();
        write(&sender, "t/7/507", random_bytes(SIZE, 3));
        let again = receive(&sender, &receiver, flag);
        assert!((SIZE..=SIZE + whole / 100).contains(&again), "{flag}: {again} of {whole}");
        assert_eq!(inode(), before);
    }
}

#[test]
fn only_the_listings_of_folders_that_differ_are_transferred() {
    const SIZE: usize = 2000;
    const LISTING: usize = 1700;
    let [sender, receiver] = [Node::start, Node::new].map(|create| create(&[]).unwrap());
    for (index, content) in random_bytes(900 * SIZE, 1).chunks(SIZE).enumerate() {
        for user in [&sender, &receiver] {
            write(user, &format!("t/{}/{index}", index % 30), content);
        }
    }
    write(&sender, "t/0/0", random_bytes(SIZE, 2));
    write(&receiver, "t/15/15", random_bytes(SIZE, 3));
    fs::remove_file(receiver.file("t/7/7")).unwrap();
    let size = receive(&sender, &receiver, WITHOUT_MODES);
    assert!((3 * SIZE..3 * SIZE + 4 * LISTING).contains(&size), "{size}");
}

#[test]
fn the_other_files_arrive_if_one_has_changed_at_the_sender() {
    for flag in ["--private", "--public"] {
        let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
        for (name, seed) in [("t/a", 1), ("t/in/b", 2), ("t/in/c", 3), ("t/z", 4)] {
            write(&sender, name, random_bytes(3 * MIB, seed));
        }
        let first = share(&sender, flag);
        let ticket = first.ticket();
        write(&sender, "t/in/b", random_bytes(3 * MIB, 5));
        let (code, errors) = outcome(&mut pop(&receiver, &["get", &ticket]));
        assert!(code == 5 && errors.contains("skipped \"in/b\""), "{flag} {code}: {errors}");
        assert!(files(&receiver) == ["t"] && !receiver.file("t/in/b").exists());
        assert!(receive(&sender, &receiver, flag) < 3 * MIB + 4096);
    }
}

#[test]
fn an_interrupted_get_continues_with_a_share_of_changed_files() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    write(&sender, "t/film", random_bytes(24 * MIB, 1));
    let slow = Running::start(pop(&sender, &["share", "--standalone", "t"]).env("POP_UP_LIMIT", "2MiB/s"));
    let mut get = Running::start(&mut pop(&receiver, &["--json", "get", &slow.ticket()]));
    get.line(|line| transferred(line) > 6 << 20);
    assert_eq!(get.end("-INT"), Some(130));
    write(&sender, "t/new", "text");
    assert!(receive(&sender, &receiver, "--private") < 20 * MIB);
}

#[test]
fn reused_files_that_change_during_the_transfer_are_fetched() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    for user in [&sender, &receiver] {
        write(user, "t/y", random_bytes(50_000, 1));
        write(user, "t/z", random_bytes(50_000, 2));
    }
    write(&sender, "t/film", random_bytes(10 * MIB, 3));
    let slow = Running::start(pop(&sender, &["share", "--standalone", "t"]).env("POP_UP_LIMIT", "2MiB/s"));
    let mut get = Running::start(&mut pop(&receiver, &["--json", "get", "--force", &slow.ticket()]));
    get.line(|line| transferred(line) > 1 << 20);
    fs::remove_file(receiver.file("t/y")).unwrap();
    write(&receiver, "t/z", "edited");
    assert_eq!(get.wait(), Some(0), "{}", get.text());
    run(Command::new("diff").arg("-rq").args([sender.file("t"), receiver.file("t")]));
}

#[test]
fn the_part_of_a_skipped_file_that_has_arrived_is_reused() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    let mut film = random_bytes(24 * MIB, 1);
    write(&sender, "t/a", random_bytes(50_000, 2));
    write(&sender, "t/film", &film);
    let first = share(&sender, "--private");
    let ticket = first.ticket();
    film[24 * MIB - 1] ^= 1;
    write(&sender, "t/film", &film);
    let (code, errors) = outcome(&mut pop(&receiver, &["get", &ticket]));
    assert!(code == 5 && errors.contains("-o FOLDER") && errors.contains("is kept in"), "{errors}");
    assert!(receive(&sender, &receiver, "--private") < 16 * MIB);
}

#[test]
fn a_folder_in_the_place_of_a_file_and_an_old_download_are_named() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    ["t/a", "t/b"].iter().for_each(|name| write(&sender, name, name));
    ["t/a/own", "t/.pop-get-other/x"].iter().for_each(|name| write(&receiver, name, name));
    let share = share(&sender, "--private");
    let (code, errors) = outcome(&mut pop(&receiver, &["get", &share.ticket(), "-o", "t"]));
    assert!(
        code == 7 && errors.contains("skipped \"a\"") && errors.contains(".pop-get-other has"),
        "{errors}"
    );
    assert!(receiver.file("t/a/own").exists() && receiver.file("t/b").exists());
}

#[test]
#[ignore = "needs the program script"]
fn a_terminal_replaces_no_more_than_a_script() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    write(&sender, "t/a", "new");
    write(&receiver, "out/a", "old");
    let share = share(&sender, "--private");
    assert_eq!(outcome(&mut on_terminal(&receiver, &format!("get {} -o out/", share.ticket()))).0, 6);
    assert_eq!(fs::read_to_string(receiver.file("out/a")).unwrap(), "old");
}

/// A file system that is unmounted on drop.
struct Mount(PathBuf);

impl Mount {
    /// Mounts an image of 128 MiB that the command `format` has prepared.
    fn image(path: &Path, format: &[&str], kind: &str) -> Self {
        let image = path.with_extension("img");
        File::create(&image).unwrap().set_len(128 << 20).unwrap();
        run(Command::new(format[0]).args(&format[1..]).arg(&image));
        Self::new(path, kind, "loop", &image)
    }

    fn exfat(path: &Path) -> Self {
        Self::image(path, &["mkfs.exfat"], "exfat-fuse")
    }

    fn new(path: &Path, kind: &str, options: &str, source: &Path) -> Self {
        fs::create_dir(path).unwrap();
        run(Command::new("mount").args(["-t", kind, "-o", options]).arg(source).arg(path));
        Self(path.to_owned())
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[test]
#[ignore = "needs root, exfatprogs and exfat-fuse"]
fn exfat_gets_every_file_once_whatever_its_name() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    let stick = Mount::exfat(&receiver.file("stick"));
    let letters = || "aAéÉ:?*\"<>|\\\t. ".chars();
    let mut names: Vec<_> =
        letters().flat_map(|one| letters().map(move |two| format!("t/d{one}/f{two}"))).collect();
    names.sort();
    names.iter().for_each(|name| write(&sender, name, name));
    std::os::unix::fs::symlink("da", sender.file("t/link")).unwrap();
    let share = share(&sender, "--private");
    let list = |dir: PathBuf| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    fs::create_dir(stick.0.join("empty")).unwrap();
    for output in ["stick/t", "stick/t", "stick/empty"] {
        let (code, errors) = outcome(&mut pop(&receiver, &["get", &share.ticket(), "-o", output]));
        assert!(
            code == 7 && errors.contains("176 renamed, 1 skipped") && errors.contains("\"link\""),
            "{errors}"
        );
        assert!(errors.contains("will rename \"d:\""), "{errors}");
        let mut found: Vec<_> = list(receiver.file(output))
            .flat_map(list)
            .map(|file| fs::read_to_string(file).unwrap())
            .collect();
        found.sort();
        assert_eq!(found, names);
    }
    let (code, errors) =
        outcome(&mut pop(&receiver, &["get", &format!("{}/da/f:", share.ticket()), "-o", "stick"]));
    assert!(code == 7 && errors.contains("renamed \"f:\" to \"f_~"), "{errors}");
    assert_eq!(list(stick.0.clone()).count(), 3);
}

#[test]
#[ignore = "needs root, exfatprogs and exfat-fuse"]
fn exfat_that_is_too_small_costs_only_the_listing() {
    let sender = Node::new(&[]).unwrap();
    write(&sender, "t/in/film", random_bytes(130 * MIB, 1));
    let share = share(&sender, "--private");
    for receiver in [Node::new(&[]).unwrap(), Node::start(&[]).unwrap()] {
        let stick = Mount::exfat(&receiver.file("stick"));
        let mut get =
            Running::start(&mut pop(&receiver, &["--json", "get", &share.ticket(), "-o", "stick/t"]));
        assert_eq!(get.wait(), Some(8));
        assert!(get.text().contains("not enough space") && transferred(&get.text()) < 1024, "{}", get.text());
        assert_eq!(fs::read_dir(&stick.0).unwrap().count(), 0);
    }
}

#[test]
#[ignore = "needs root, exfatprogs and exfat-fuse"]
fn exfat_that_only_renames_ends_a_share_for_one_download() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    let _stick = Mount::exfat(&receiver.file("stick"));
    write(&sender, "t/a:b", "text");
    let mut share = share(&sender, "--once");
    assert_eq!(outcome(&mut pop(&receiver, &["get", &share.ticket(), "-o", "stick/t"])).0, 7);
    assert_eq!(share.wait(), Some(0));
}
