//! `share` and `get` with temporary nodes, and what they tell the user.

mod in_place;
mod links;
mod receiving;
mod sending;

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::{Child, Command, Output};

use pop_testkit::{Node, random_bytes, wait_for};
use serde_json::Value;

use crate::daemon::{TIMEOUT, signal};
use crate::{MIB, UNKNOWN};

/// Returns a command in the home folder of `user`, whose temporary node stays on loopback and in this folder.
fn pop(user: &Node, args: &[&str]) -> Command {
    let mut command = user.command(args);
    command.env("POP_LISTEN", "/ip4/127.0.0.1/tcp/0").env("TMPDIR", user.file(""));
    command
}

/// Like [`pop`], but the command runs on a terminal.
fn on_terminal(user: &Node, line: &str) -> Command {
    let (inner, mut script) = (pop(user, &[]), Command::new("script"));
    // Below `nohup`, the command would outlive its terminal.
    script
        .args(["-qefc", &format!("exec env --default-signal=HUP \"$PROGRAM\" {line}"), "/dev/null"])
        .current_dir(user.file(""));
    script.env_clear().envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
    script.env("PROGRAM", inner.get_program()).stdin(std::process::Stdio::null());
    script
}

/// Returns the names in the home folder of `user`.
fn files(user: &Node) -> Vec<String> {
    let entries = fs::read_dir(user.file("")).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Returns the exit code and stderr of a command.
fn outcome(command: &mut Command) -> (i32, String) {
    let Output { status, stderr, .. } = command.output().unwrap();
    (status.code().unwrap(), String::from_utf8(stderr).unwrap())
}

/// A running command whose stdout and stderr go to one file. It is killed on drop.
struct Running {
    process: Child,
    output: tempfile::NamedTempFile,
}

impl Running {
    fn start(command: &mut Command) -> Self {
        let output = tempfile::NamedTempFile::new().unwrap();
        let file = || output.as_file().try_clone().unwrap();
        Self { process: command.stdout(file()).stderr(file()).spawn().unwrap(), output }
    }

    fn text(&self) -> String {
        fs::read_to_string(self.output.path()).unwrap()
    }

    /// Waits for a complete line that `is_wanted` accepts.
    fn line(&self, is_wanted: impl Fn(&str) -> bool) -> String {
        let find = || {
            let text = self.text();
            let mut lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(str::trim);
            Ok(lines.find(|line| is_wanted(line)).map(str::to_owned))
        };
        wait_for("line", TIMEOUT, find).unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    fn ticket(&self) -> String {
        self.line(|line| line.starts_with("popticket"))
    }

    /// Sends a signal, and returns the exit code.
    fn end(&mut self, name: &str) -> Option<i32> {
        signal(self.process.id(), name);
        self.wait()
    }

    fn wait(&mut self) -> Option<i32> {
        wait_for("end of the command", TIMEOUT, || Ok(self.process.try_wait()?)).unwrap().code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn one_command_on_each_side_copies_a_directory_and_leaves_nothing_else() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    fs::create_dir(sender.file("tools")).unwrap();
    fs::write(sender.file("tools/run"), random_bytes(3 * MIB, 1)).unwrap();
    fs::set_permissions(sender.file("tools/run"), Permissions::from_mode(0o700)).unwrap();
    // These are meant for the user's own node.
    let variables = [("POP_CAPACITY", "1MiB"), ("POP_PRICE", "1 FIL/GiB"), ("POP_GATEWAY_FETCH", "free")];
    let mut share = Running::start(pop(&sender, &["share", "--standalone", "tools"]).envs(variables));
    let (ticket, text) = (share.ticket(), share.text());
    assert!(text.contains("private: only") && ticket.starts_with("popticket2"), "{text}");
    assert!(text.contains("works in this network only") && text.contains("--relay ADDR"), "{text}");

    let (start, end) = ticket.split_at(70);
    fs::write(sender.file("mail"), format!("{start}\r\n{end}\r\n")).unwrap();
    let mut get = pop(&receiver, &["get", "--standalone", "-"]);
    let (code, errors) = outcome(get.envs(variables).stdin(File::open(sender.file("mail")).unwrap()));
    assert_eq!(code, 0, "{errors}");
    assert_eq!(files(&receiver), ["tools"]);
    assert!(fs::read(receiver.file("tools/run")).unwrap() == random_bytes(3 * MIB, 1));
    assert_eq!(receiver.file("tools/run").metadata().unwrap().mode() & 0o777, 0o700);

    share.line(|line| line.starts_with("finished: "));
    assert_eq!(share.end("-INT"), Some(0));
    assert_eq!(files(&sender), ["mail", "tools"]);
    let (code, errors) = outcome(&mut pop(&receiver, &["get", "--standalone", &ticket, "-o", "late"]));
    assert!(
        code == 5 && errors.contains("only in the sender's network") && errors.contains("relay"),
        "{errors}"
    );
    assert_eq!(files(&receiver), ["tools"]);
}

#[test]
fn an_interrupted_get_continues_with_a_new_ticket() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    let content = random_bytes(32 * MIB, 2);
    fs::write(sender.file("film"), &content).unwrap();
    let args = ["share", "--standalone", "film"];
    let slow = Running::start(pop(&sender, &args).env("POP_UP_LIMIT", "2MiB/s"));
    let mut get = Running::start(&mut pop(&receiver, &["--json", "get", "--standalone", &slow.ticket()]));
    get.line(|line| serde_json::from_str::<Value>(line).unwrap()["done"].as_u64() > Some(8 * MIB as u64));
    slow.line(|line| line == "sending");
    assert_eq!(get.end("-INT"), Some(130));
    assert!(get.text().contains("run the same command again to continue"), "{}", get.text());
    slow.line(|line| line.starts_with("interrupted: "));
    drop(slow);
    // A flipped bit in what has arrived.
    let unfinished = fs::read_dir(receiver.file(&files(&receiver)[0]).join(".unfinished-files")).unwrap();
    let unfinished = File::options().write(true).open(unfinished.last().unwrap().unwrap().path()).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&unfinished, &[content[9] ^ 1], 9).unwrap();

    let share = Running::start(&mut pop(&sender, &args));
    let Output { status, stdout, stderr } =
        pop(&receiver, &["--json", "get", &share.ticket()]).output().unwrap();
    let (code, errors) = (status.code().unwrap(), String::from_utf8(stderr).unwrap());
    assert!(code == 0 && fs::read(receiver.file("film")).unwrap() == content, "{errors}");
    assert_eq!(files(&receiver), ["film"]);
    let got: Value = serde_json::from_slice(&stdout).unwrap();
    assert!(got["providers"][0]["size"].as_u64().unwrap() < 28 << 20, "{got}");
    assert_eq!(files(&sender).len(), 2, "the directory of the killed share is deleted");
}

#[test]
fn temporary_nodes_exchange_content_with_daemons() {
    let (daemon, user) =
        (Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap(), Node::new(&[]).unwrap());
    let path = format!("{}/a", daemon.publish_bytes("a", b"content").unwrap());
    let gateway = format!("http://{}", daemon.gateway().unwrap());
    for source in [["--peer", &daemon.address().unwrap()], ["--provider", &gateway]] {
        let output = pop(&user, &["get", "--standalone", &path, "-o", "-"]).args(source).output().unwrap();
        assert_eq!(output.stdout, b"content", "{output:?}");
        assert!(files(&user).is_empty());
    }
    fs::write(user.file("b"), "other").unwrap();
    let share = Running::start(&mut pop(&user, &["share", "--standalone", "--public", "b"]));
    daemon.call(&["get", &share.ticket()]).unwrap();
    assert!(share.text().contains("public: anyone") && share.ticket().starts_with("popticket1"));
    assert_eq!(fs::read(daemon.file("b")).unwrap(), b"other");
}

#[test]
fn a_share_with_a_daemon_states_the_access() {
    let node = Node::start(&[]).unwrap();
    for (name, flag, access) in
        [("a", "--public", "public: "), ("b", "--private", "private: "), ("c", "--preserve", "private: ")]
    {
        fs::write(node.file(name), name).unwrap();
        let (code, notes) = outcome(&mut node.command(&["share", name, flag]));
        assert!(
            code == 0
                && notes.lines().any(|line| line.starts_with(access))
                && notes.contains("config add bootstrap"),
            "{notes}"
        );
    }
}

#[test]
fn wrong_arguments_get_no_temporary_node() {
    let user = Node::new(&[]).unwrap();
    fs::write(user.file("a"), "content").unwrap();
    let peer = ["--peer", "/ip4/127.0.0.1/tcp/0"];
    for (args, code, text) in [
        (&["share", "--standalone", "missing"][..], 7, "missing"),
        (&["share", "--relay", "nonsense", "a"], 2, "nonsense"),
        (&["get", "--standalone", UNKNOWN], 2, "use a ticket"),
        (&["get", "--standalone", UNKNOWN, peer[0], peer[1], "-o", "missing/a"], 7, "missing"),
        (&["get", "--standalone", "-"], 2, "standard input"),
    ] {
        let (found, errors) = outcome(&mut pop(&user, args));
        assert!(found == code && errors.contains(text), "{args:?}: {found} {errors}");
        assert_eq!(files(&user), ["a"], "{args:?}");
    }
}

#[test]
fn a_script_without_a_daemon_needs_no_flag() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    fs::write(sender.file("a"), "content").unwrap();
    sender.call(&["init"]).unwrap();
    let mut share = Running::start(&mut pop(&sender, &["--json", "share", "a"]));
    let shared: Value = serde_json::from_str(&share.line(|line| line.contains("popticket"))).unwrap();
    assert_eq!(outcome(&mut pop(&receiver, &["get", shared["ticket"].as_str().unwrap()])).0, 0);
    assert_eq!(fs::read(receiver.file("a")).unwrap(), b"content");
    assert_eq!(share.end("-INT"), Some(0));
}

#[test]
#[ignore = "needs the program script"]
fn a_terminal_without_a_daemon_needs_no_flag() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    fs::write(sender.file("a"), "content").unwrap();
    let share = Running::start(&mut on_terminal(&sender, "share a"));
    let get = format!("get {}", share.ticket());
    assert!(share.text().contains("private: only"), "{}", share.text());
    assert_eq!(outcome(&mut on_terminal(&receiver, &get)).0, 0);
    assert_eq!(files(&receiver), ["a"]);
    receiver.call(&["init"]).unwrap();
    assert!(Running::start(&mut on_terminal(&receiver, "share a")).ticket().starts_with("popticket2"));
}

#[test]
fn a_share_of_several_paths_ends_after_one_download_whose_merge_is_named() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    for (user, name) in
        [(&sender, "code/.env"), (&sender, "code/main"), (&sender, "notes"), (&receiver, "out/notes")]
    {
        fs::create_dir_all(user.file(name).parent().unwrap()).unwrap();
        fs::write(user.file(name), name).unwrap();
    }
    receiver.call(&["init"]).unwrap();
    let mut share =
        Running::start(&mut pop(&sender, &["share", "--once", "--exclude", ".env", "code", "notes"]));
    let listed = pop(&receiver, &["ls", &share.ticket()]).output().unwrap();
    assert!(String::from_utf8_lossy(&listed.stdout).contains("notes"), "{listed:?}");
    assert_eq!(
        pop(&receiver, &["cat", &format!("{}/code/main", share.ticket())]).output().unwrap().stdout,
        b"code/main"
    );
    let (code, errors) = outcome(&mut pop(&receiver, &["get", &share.ticket(), "-o", "out/notes"]));
    assert!(code == 7 && errors.contains("is a directory, but") && !errors.contains("again"), "{errors}");
    let mut get = Running::start(&mut pop(&receiver, &["get", &share.ticket(), "-o", "out/", "--force"]));
    get.line(|line| line.starts_with("replaced ") && line.ends_with("out/notes"));
    get.line(|line| line.starts_with("wrote ") && line.contains("2 files"));
    assert_eq!([get.wait(), share.wait()], [Some(0); 2]);
    assert_eq!(fs::read(receiver.file("out/notes")).unwrap(), b"notes");
    assert_eq!(fs::read_dir(receiver.file("out")).unwrap().count(), 2);
}

#[test]
fn a_file_lands_in_a_folder_or_in_a_pipe() {
    let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
    let content = random_bytes(2 * MIB, 3);
    fs::write(sender.file("a"), &content).unwrap();
    let share = Running::start(&mut pop(&sender, &["share", "--standalone", "a"]));
    for (target, is_replaced) in [(".", false), ("new/", false), ("new", true)] {
        let (code, notes) = outcome(
            pop(&receiver, &["get", &share.ticket(), "-o", target]).args(is_replaced.then_some("--force")),
        );
        assert!(code == 0 && notes.contains("replaced ") == is_replaced, "{target}: {notes}");
        assert_eq!(notes.matches("receiving").count(), 1, "{notes}");
        assert!(fs::read(receiver.file(target).join("a")).unwrap() == content);
    }
    assert!(pop(&receiver, &["cat", &share.ticket()]).output().unwrap().stdout == content);
    assert_eq!(files(&receiver), ["a", "new"]);
}

#[test]
fn a_download_that_does_not_reach_stdout_is_not_the_one_of_once() {
    let user = Node::new(&[]).unwrap();
    fs::write(user.file("a"), "text").unwrap();
    let mut share = Running::start(&mut pop(&user, &["share", "--once", "a"]));
    let (code, errors) =
        outcome(pop(&user, &["cat", &share.ticket()]).stdout(File::create("/dev/full").unwrap()));
    assert!(code != 0 && !errors.contains("TMPDIR"), "{errors}");
    assert_eq!(pop(&user, &["cat", &share.ticket()]).output().unwrap().stdout, b"text");
    assert_eq!(share.wait(), Some(0));
}
