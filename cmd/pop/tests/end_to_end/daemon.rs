//! Starting and stopping the daemon, exit codes, passphrases, signals and the demo.

mod history;

use std::fs::{self, File};
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use pop_testkit::{Node, wait_for};
use serde_json::{Value, json};

use crate::UNKNOWN;

/// How long a process may take to start or to end.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(90);

/// Returns whether this process ignores SIGHUP, as with `nohup`. Its child processes then ignore it too.
pub(crate) fn is_hangup_ignored() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    ignored.is_some_and(|mask| u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & 1 == 1))
}

/// Sends a signal like `-TERM` to a process.
pub(crate) fn signal(pid: u32, name: &str) {
    assert!(Command::new("kill").args([name, &pid.to_string()]).status().unwrap().success());
}

#[test]
fn content_is_retrieved_unchanged_to_files_and_pipes() {
    let node = Node::start(&[]).unwrap();
    let bytes: Vec<u8> = (0..3_000_000_u32).flat_map(u32::to_le_bytes).collect();
    fs::write(node.file("data"), &bytes).unwrap();
    let put = node.call(&["put", "data"]).unwrap();
    assert_eq!(put["entries"][0]["key"], "data");
    assert_eq!(put["total_size"], bytes.len());
    let committed = node.call(&["commit", "--cache-rf", "0"]).unwrap();
    assert_eq!(node.call(&["status"]).unwrap(), json!({ "tx": null }));
    let path = format!("{}/data", committed["root"].as_str().unwrap());
    assert!(node.command(&["get", &path, "-o", "-"]).output().unwrap().stdout == bytes);
    let got = node.call(&["get", &path, "-o", "copy"]).unwrap();
    assert_eq!((&got["source"], &got["spent_atto"]), (&Value::from("local"), &Value::from("0")));
    assert!(fs::read(node.file("copy")).unwrap() == bytes);
}

#[test]
fn share_prints_only_the_ticket_and_cat_only_the_content() {
    let node = Node::start(&[]).unwrap();
    let stdout = |args: &[&str]| node.command(args).output().unwrap().stdout;
    fs::write(node.file("data"), "content").unwrap();
    let shared = String::from_utf8(stdout(&["share", "data"])).unwrap();
    let ticket = shared.strip_suffix('\n').unwrap();
    assert!(
        ticket.starts_with("popticket2") && ticket.chars().all(|c| c.is_ascii_alphanumeric()),
        "{shared}"
    );
    assert_eq!(stdout(&["cat", ticket]), b"content");
    assert_eq!(stdout(&["cat", "data"]), b"content");
    // The changed file is shared, and not the stored content with the same name.
    fs::write(node.file("data"), "changed").unwrap();
    stdout(&["share", "data"]);
    let list = node.call(&["list"]).unwrap();
    assert_eq!(list.as_array().unwrap().len(), 2);
    // A directory cannot be written to stdout.
    let shown = node.command(&["cat", list[0]["root"].as_str().unwrap()]).output().unwrap();
    assert_eq!(shown.status.code(), Some(7));
}

#[test]
fn result_that_cannot_be_printed_is_an_error_except_to_a_closed_pipe() {
    let node = Node::start(&[]).unwrap();
    fs::write(node.file("data"), vec![7; 1_000_000]).unwrap();
    node.call(&["add", "data", "--cache-rf", "0"]).unwrap();
    for args in [&["list"][..], &["--json", "list"], &["cat", "data"]] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let output = node.command(args).stdout(full).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(8), "{args:?}: {error}");
        assert!(error.contains("error: standard output: "), "{args:?}: {error}");

        let mut command = node.command(args);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        drop(child.stdout.take());
        let output = child.wait_with_output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && !error.contains("error"), "{args:?}: {error}");
    }
}

#[test]
fn car_is_imported_from_stdin_and_refused_if_truncated() {
    let node = Node::start(&[]).unwrap();
    let root = node.publish_bytes("data", &[7; 100_000]).unwrap();
    let car = node.command(&["export", &root, "-o", "-"]).output().unwrap().stdout;
    let import = |bytes: &[u8]| {
        let mut import = node.command(&["--json", "import", "-"]);
        let mut child =
            import.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(bytes).unwrap();
        child.wait_with_output().unwrap()
    };
    let imported: Value = serde_json::from_slice(&import(&car).stdout).unwrap();
    assert_eq!(imported["roots"], json!([root]));
    assert_eq!(import(&car[..car.len() - 1]).status.code(), Some(7));
    assert_eq!(fs::read_dir(node.repo().join("tmp")).unwrap().count(), 0);
}

#[test]
fn failures_have_specific_exit_codes() {
    let node = Node::start(&[]).unwrap();
    node.call(&["get", UNKNOWN, "--timeout", "100ms"]).unwrap_err().assert_code(4);
    node.call(&["start"]).unwrap_err().assert_code(8);
    let missing = node.call(&["put", "missing"]).unwrap_err();
    missing.assert_code(7);
    assert_eq!(missing.json["error"]["code"], "bad_input");
}

#[test]
fn node_starts_only_with_the_passphrase_of_its_keys() {
    let mut node = Node::new(&[]).unwrap();
    let mut start_with = |passphrase: Option<&str>| {
        let spawn = |command: &mut Command| {
            command.envs(passphrase.map(|text| ("POP_WALLET_PASSPHRASE", text)));
            Ok(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?)
        };
        node.start_daemon_with(spawn).unwrap();
        let address = node.wallet_address().unwrap();
        node.stop().unwrap();
        address
    };
    let address = start_with(None);
    assert_eq!(start_with(Some("correct horse\n")), address, "the plain key is encrypted");
    assert_eq!(start_with(Some("correct horse")), address);
    for wrong in [None, Some("correct hoarse")] {
        let mut command = node.command(&["--json", "start", "--listen", "/ip4/127.0.0.1/tcp/0"]);
        let output = command.envs(wrong.map(|text| ("POP_WALLET_PASSPHRASE", text))).output().unwrap();
        let refused: Value = serde_json::from_slice(&output.stdout).unwrap();
        let code = &refused["error"]["code"];
        assert_eq!((output.status.code(), code), (Some(9), &"locked".into()), "{refused}");
        assert!(refused["error"]["hint"].as_str().unwrap().contains("POP_WALLET_PASSPHRASE"));
    }
}

#[test]
fn concurrent_commands_get_their_own_results() {
    let node = Node::start(&[]).unwrap();
    fs::write(node.file("data"), vec![1; 5_000_000]).unwrap();
    let put = node.spawn(&["put", "data"]).unwrap();
    let pings: Vec<_> = (0..4).map(|_| node.spawn(&["ping"]).unwrap()).collect();
    assert_eq!(put.wait_for_result().unwrap()["total_size"], 5_000_000);
    let pings: Vec<_> = pings.into_iter().map(|ping| ping.wait_for_result().unwrap()).collect();
    assert!(pings.iter().all(|ping| ping["peer_id"].is_string() && ping["peer_id"] == pings[0]["peer_id"]));
}

#[test]
fn off_returns_after_the_daemon_has_ended() {
    let mut node = Node::start(&[]).unwrap();
    assert_eq!(node.call(&["off"]).unwrap(), json!({ "stopped": true, "drain": "30s" }));
    assert!(node.wait().unwrap().success());
    node.call(&["status"]).unwrap_err().assert_code(3);
}

#[test]
fn init_refuses_an_existing_repo() {
    let node = Node::new(&[]).unwrap();
    let made = node.call(&["init"]).unwrap();
    assert!(made["peer_id"].is_string() && made["address"].as_str().unwrap().starts_with("f1"));
    node.call(&["init"]).unwrap_err().assert_code(6);
}

#[test]
fn init_says_that_its_address_is_for_play_money() {
    let node = Node::new(&[]).unwrap();
    let output = node.command(&["init"]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("send no real FIL"), "{output:?}");
}

#[test]
fn interrupted_command_exits_with_130_and_leaves_no_files() {
    let node = Node::start(&[]).unwrap();
    let spooled = || fs::read_dir(node.repo().join("tmp")).unwrap().count();
    let signals =
        ["-INT", "-TERM", "-HUP"].into_iter().filter(|name| *name != "-HUP" || !is_hangup_ignored());
    for name in signals {
        // The command waits for its stdin.
        let mut import = node.command(&["import", "-"]);
        let mut import = import.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        wait_for("reading import", TIMEOUT, || Ok((spooled() == 1).then_some(()))).unwrap();
        signal(import.id(), name);
        let status = wait_for("end of the import", TIMEOUT, || Ok(import.try_wait()?)).unwrap();
        assert_eq!((status.code(), spooled()), (Some(130), 0), "{name}");
    }
}

#[test]
fn demo_verifies_the_content_and_accounts_for_all_money() {
    let node = Node::new(&[]).unwrap();
    let temporary = node.file("temporary");
    fs::create_dir(&temporary).unwrap();
    // Both nodes that have content of this size sell a part of it.
    let output =
        node.command(&["--json", "demo", "--size", "96MiB"]).env("TMPDIR", &temporary).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors} {}", String::from_utf8_lossy(&output.stdout));
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(result["verified"], true);
    assert_eq!(result["spent_atto"], result["earned_atto"]);
    assert_ne!(result["spent_atto"], "0");
    assert_eq!(result["cached_by"].as_array().unwrap().len(), 1);
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0, "the demo did not delete all files");
}

#[test]
fn off_returns_when_the_process_has_closed_all_files() {
    let mut node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    for _ in 0..5 {
        let threads = format!("/proc/{}/task", node.pid().unwrap());
        node.call(&["off"]).unwrap();
        let open = |thread: fs::DirEntry| fs::read_dir(thread.path().join("fd")).map_or(0, Iterator::count);
        assert_eq!(fs::read_dir(threads).unwrap().flatten().map(open).sum::<usize>(), 0);
        assert!(node.wait().unwrap().success());
        node.start_daemon().unwrap();
    }
}

#[test]
fn a_command_waits_for_a_daemon_that_is_starting() {
    let mut node = Node::new(&[]).unwrap();
    let (mut early, mut list) = (node.command(&["list"]), None);
    node.start_daemon_with(|start| {
        list = Some(early.stdout(Stdio::piped()).spawn()?);
        Ok(start.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?)
    })
    .unwrap();
    let output = list.unwrap().wait_with_output().unwrap();
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(0), &b"no stored content\n"[..]));
}

/// A guard that stops the daemon of a node, which is not a child of this process.
struct Detached<'a>(&'a Node);

impl Drop for Detached<'_> {
    fn drop(&mut self) {
        let _ = self.0.call(&["off"]);
    }
}

const DETACH: &[&str] = &["start", "--detach", "--listen", "/ip4/127.0.0.1/tcp/0"];

#[test]
fn detach_returns_with_a_few_lines_when_the_node_is_ready() {
    let node = Node::new(&[]).unwrap();
    let _daemon = Detached(&node);
    // This also waits until no process has the pipes open.
    let output = node.command(DETACH).output().unwrap();
    assert!(output.status.success() && node.repo().join("api").exists(), "{output:?}");
    let (text, ping) = (String::from_utf8(output.stdout).unwrap(), node.call(&["ping"]).unwrap());
    assert!(text.lines().count() <= 6 && text.contains(&node.address().unwrap()), "{text}");
    assert!(text.contains("from this machine only") && text.contains("run: pop share PATH"), "{text}");
    assert_eq!(node.call(&["restart"]).unwrap()["peer_id"], ping["peer_id"]);
    node.call(&["off"]).unwrap();
    assert_eq!(node.call(DETACH).unwrap()["peer_id"], ping["peer_id"]);
    assert!(fs::read_to_string(node.repo().join("pop.log.old")).unwrap().contains("stopped"));
}

#[test]
fn detach_ends_with_the_error_of_the_node() {
    let node = Node::start(&[]).unwrap();
    assert!(node.call(DETACH).unwrap_err().assert_code(8).contains("is in use by the daemon"));
    let other = Node::new(&[]).unwrap();
    for flag in ["--capacity=much", "--temp-repo"] {
        other.call(&[DETACH, &[flag]].concat()).unwrap_err().assert_code(2);
        assert!(!other.repo().exists(), "{flag}");
    }
}

#[test]
fn add_shows_one_cid_and_the_command_that_fetches_it() {
    let node = Node::start(&[]).unwrap();
    fs::write(node.file("my notes"), "content").unwrap();
    let text = String::from_utf8(node.command(&["add", "my notes"]).output().unwrap().stdout).unwrap();
    let added = node.call(&["add", "my notes"]).unwrap();
    assert!(text.contains(&format!("pop get '{}/my notes'\n", added["root"].as_str().unwrap())), "{text}");
    assert!(!text.contains(added["entries"][0]["cid"].as_str().unwrap()), "{text}");
}

#[test]
fn commands_agree_on_the_name_and_the_sizes_of_content() {
    let node = Node::start(&[]).unwrap();
    fs::create_dir(node.file("twins")).unwrap();
    for name in ["twins/a", "twins/b"] {
        fs::write(node.file(name), vec![7; crate::MIB]).unwrap();
    }
    // The files have 2 MiB, and their one block half of that.
    for (args, expected) in [
        (&["add", "twins"][..], "/twins 2 MiB root"),
        (&["get", "twins", "-o", "copy"], "size 2 MiB"),
        (&["dispatch", "twins"], "name twins stored 1 MiB"),
        (&["replicas", "twins"], "name twins stored 1 MiB"),
        (&["replicas"], "1 MiB 0 of 2 twins"),
        (&["list"], "pinned twins"),
        (&["pin", "twins"], " twins"),
    ] {
        let text = String::from_utf8(node.command(args).output().unwrap().stdout).unwrap();
        assert!(text.split_whitespace().collect::<Vec<_>>().join(" ").contains(expected), "{args:?}: {text}");
    }
}
