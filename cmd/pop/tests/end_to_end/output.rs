//! What `get` and `export` write: modes, temporary files, and the text of others on the terminal.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::process::Command;

use pop_testkit::{Node, http, random_bytes, wait_for};
use serde_json::json;

use crate::daemon::TIMEOUT;
use crate::{MIB, UNKNOWN};

/// Runs a command with a umask.
fn run_with_umask(node: &Node, umask: &str, args: &[&str]) {
    let pop = node.command(args);
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"umask "$0" && exec "$@""#, umask]).arg(pop.get_program()).args(pop.get_args());
    let output = shell.env("POP_REPO", node.repo()).current_dir(node.file("")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn new_files_follow_the_umask_of_the_caller_and_replaced_ones_keep_their_mode() {
    let node = Node::start(&[]).unwrap();
    fs::create_dir_all(node.file("tree/deep")).unwrap();
    fs::write(node.file("tree/deep/file"), "content").unwrap();
    let tree = format!("{}/tree", node.publish(&node.file("tree")).unwrap());
    let file = format!("{tree}/deep/file");
    let write_all = |umask: &str, to: &str| {
        for (command, what, name) in
            [("get", &tree, "tree"), ("get", &file, "file"), ("export", &tree, "car")]
        {
            run_with_umask(&node, umask, &[command, what, "-o", &format!("{to}-{name}")]);
        }
        let names = ["tree", "tree/deep", "tree/deep/file", "file", "car"];
        names.map(|name| node.file(&format!("{to}-{name}")).metadata().unwrap().mode() & 0o777)
    };
    assert_eq!(write_all("077", "own"), [0o700, 0o700, 0o600, 0o600, 0o600]);
    assert_eq!(write_all("002", "group"), [0o775, 0o775, 0o664, 0o664, 0o664]);
    assert_eq!(write_all("022", "own"), [0o700, 0o700, 0o600, 0o600, 0o600]);

    fs::set_permissions(node.file("tree/deep/file"), Permissions::from_mode(0o777)).unwrap();
    let added = node.call(&["add", "tree/deep/file", "--preserve"]).unwrap();
    run_with_umask(&node, "027", &["get", &format!("{}/file", added["root"].as_str().unwrap())]);
    assert_eq!(node.file("file").metadata().unwrap().mode() & 0o777, 0o750);
}

#[test]
fn an_unwritable_target_is_refused_before_the_download() {
    let (sender, receiver) = (Node::start(&[]).unwrap(), Node::start(&[]).unwrap());
    fs::write(sender.file("a"), "content").unwrap();
    fs::write(receiver.file("file"), "").unwrap();
    let shared = sender.call(&["share", "a"]).unwrap();
    let ticket = shared["ticket"].as_str().unwrap();
    for target in ["missing/a", "file/a", "/proc/a", "/proc", "/dev/null", &"x".repeat(256)] {
        receiver.call(&["get", ticket, "-o", target]).unwrap_err().assert_code(7);
        assert_eq!(receiver.call(&["list"]).unwrap(), json!([]), "{target}");
    }
    receiver.call(&["get", ticket, "-o", &"x".repeat(255)]).unwrap();
}

#[test]
fn the_next_start_deletes_what_a_killed_daemon_was_writing() {
    let mut node = Node::start(&[]).unwrap();
    fs::File::create(node.file("zeros")).unwrap().set_len(1 << 30).unwrap();
    let root = node.publish(&node.file("zeros")).unwrap();
    fs::create_dir(node.file("out")).unwrap();
    let mut get = node.spawn(&["get", &format!("{root}/zeros"), "-o", "out/zeros"]).unwrap();
    get.wait_for_progress("write", 0).unwrap();
    node.kill();
    let left = |node: &Node| {
        fs::read_dir(node.file("out")).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>()
    };
    assert_eq!(left(&node).len(), 1);
    node.start_daemon().unwrap();
    // On a busy machine, the file may have been completed.
    assert!(left(&node).iter().all(|name| name == "zeros"), "{:?}", left(&node));
}

#[test]
fn an_output_grows_during_the_transfer_and_replaces_the_target_only_when_it_is_complete() {
    let [slow, fast, mut receiver] =
        [&["--up-limit", "4MiB/s"][..], &[], &[]].map(|flags| Node::start(flags).unwrap());
    let content = random_bytes(96 * MIB, 1);
    let file = format!("{}/film", slow.publish_bytes("film", &content).unwrap());
    let (out, target) = (receiver.file("out"), receiver.file("out/film"));
    fs::create_dir(&out).unwrap();
    fs::write(&target, "old").unwrap();
    let partial_sizes = || -> Vec<u64> {
        let entries = fs::read_dir(&out).unwrap().flatten().filter(|entry| entry.file_name() != "film");
        entries.filter_map(|entry| Some(entry.metadata().ok()?.len())).collect()
    };
    let start = |receiver: &Node| {
        let get =
            receiver.spawn(&["get", &file, "-o", "out/film", "--peer", &slow.address().unwrap()]).unwrap();
        wait_for("partial output, which needs 1 GiB of free space,", TIMEOUT, || {
            Ok(partial_sizes().into_iter().find(|size| *size > 0))
        })
        .unwrap();
        get
    };

    let get = start(&receiver);
    get.interrupt().unwrap();
    get.wait_for_result().unwrap_err().assert_code(130);
    wait_for("deletion of the partial output", TIMEOUT, || Ok(partial_sizes().is_empty().then_some(())))
        .unwrap();
    assert_eq!(fs::read(&target).unwrap(), b"old");

    let get = start(&receiver);
    receiver.kill();
    get.wait_for_result().unwrap_err();
    receiver.start_daemon().unwrap();
    assert!(partial_sizes().is_empty());
    assert_eq!(fs::read(&target).unwrap(), b"old");

    fast.publish_bytes("film", &content).unwrap();
    receiver.call(&["get", &file, "-o", "out/film", "--peer", &fast.address().unwrap()]).unwrap();
    assert!(fs::read(&target).unwrap() == content && partial_sizes().is_empty());
}

#[test]
fn names_of_others_cannot_control_the_terminal() {
    const EVIL: &str = "\u{1b}]0;title\u{7}\u{9b}2J\r\nerror: forged\u{202e}";
    let node = Node::start(&[]).unwrap();
    fs::create_dir(node.file("tree")).unwrap();
    symlink(format!("/{EVIL}"), node.file("tree").join(EVIL)).unwrap();
    symlink(format!("/{EVIL}"), node.file("tree/link")).unwrap();
    let tree = format!("{}/tree", node.publish(&node.file("tree")).unwrap());
    let (link, missing) = (format!("{tree}/link"), format!("{tree}/{EVIL}x"));
    let commands: [&[&str]; 8] = [
        &["get", &tree, "-o", "copy"],
        &["get", &link, "-o", "copy-link"],
        &["cat", &link],
        &["ls", &tree],
        &["get", &missing],
        &["add", "tree"],
        &["--json", "ls", &tree],
        &["--json", "get", &tree, "-o", "json"],
    ];
    for args in commands {
        let output = node.command(args).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("title"), "{args:?}: {text}");
        assert!(!text.contains(['\u{1b}', '\u{7}', '\u{9b}', '\r', '\u{202e}']), "{args:?}: {text:?}");
        assert!(!text.contains("\nerror: forged"), "{args:?}: {text:?}");
    }
}

#[test]
fn names_cannot_control_the_terminal_through_the_log() {
    for format in ["text", "json"] {
        let mut node = Node::new(&["--log-format", format]).unwrap().with_repo("a\u{1b}[2J\u{9b}\nforged");
        node.start_daemon().unwrap();
        node.stop().unwrap();
        let log = node.log();
        assert!(
            log.contains("forged") && !log.contains(['\u{1b}', '\u{9b}']) && !log.contains("\nforged"),
            "{log:?}"
        );
    }
}

#[test]
fn error_pages_do_not_show_the_urls_of_upstreams() {
    let origin = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    for address in [origin.gateway().unwrap(), closed] {
        let upstream = format!("http://{address}/v1/SECRET");
        let flags =
            ["--gateway-listen", "127.0.0.1:0", "--gateway-fetch", "upstream", "--upstream", &upstream];
        let cache = Node::start(&flags).unwrap();
        for accept in ["", "Accept: text/html\r\n", "Accept: application/json\r\n"] {
            let response = http::send(cache.gateway().unwrap(), &format!("/ipfs/{UNKNOWN}"), accept).unwrap();
            let response = response.read_response().unwrap();
            let text = response.text();
            assert!(
                response.head.status >= 400
                    && !text.contains("SECRET")
                    && !text.contains(&address.to_string()),
                "{text}"
            );
        }
    }
}
