//! No command and no visitor waits for a file system that does not answer.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};

use pop_testkit::{Node, http, wait_for};

use crate::daemon::TIMEOUT;
use crate::wrong_settings::{start_as_service, start_as_service_with, write_settings};

/// A FUSE mount, which is detached when it is dropped.
struct FuseMount {
    server: Child,
    path: PathBuf,
}

impl FuseMount {
    /// Mounts the node's folder `real`.
    fn new(node: &Node, path: PathBuf) -> Self {
        fs::write(node.file("real/list"), "").unwrap();
        let mut bindfs = Command::new("bindfs");
        bindfs.args(["-f", "-o", "attr_timeout=0,entry_timeout=0"]).arg(node.file("real")).arg(&path);
        let mount = Self { server: bindfs.spawn().unwrap(), path };
        wait_for("the mount", TIMEOUT, || Ok(mount.path.join("list").exists().then_some(()))).unwrap();
        mount
    }

    fn hang(&self) {
        let pause = format!("kill -STOP {}", self.server.id());
        assert!(Command::new("sh").args(["-c", &pause]).status().unwrap().success());
    }
}

impl Drop for FuseMount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-flc").arg(&self.path).status();
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// Runs a command with a deadline, and returns its exit code and its messages.
fn run(node: &Node, args: &[&str]) -> (i32, String) {
    let mut command = node.command(args);
    let running = std::thread::spawn(move || command.output().unwrap());
    wait_for(&args.join(" "), TIMEOUT, || Ok(running.is_finished().then_some(()))).unwrap();
    let output = running.join().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
#[ignore = "needs root, FUSE and Debian's package bindfs"]
fn commands_end_and_a_restart_waits_for_the_mount_to_be_detached() {
    let pair = rcgen::generate_simple_self_signed(["a.example".to_owned()]).unwrap();
    for settings in [
        "access_log = 'disk/log'\ngateway_deny_file = 'disk/list'\nupload_token_file = 'disk/secret'\nsigning_key_file = 'disk/secret'",
        "tls_listen = '127.0.0.1:0'\ntls_cert_file = 'disk/cert'\ntls_key_file = 'disk/key'",
        "tls_listen = '127.0.0.1:0'\nacme = 'on'\nacme_directory = 'https://127.0.0.1:1/'\nacme_storage = 'disk'",
    ] {
        let mut node = Node::new(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
        let path = node.repo().join("disk");
        for folder in [&path, &node.file("real"), &node.file("site")] {
            fs::create_dir_all(folder).unwrap();
        }
        fs::write(node.file("site/index.html"), "page").unwrap();
        fs::write(node.file("real/cert"), pair.cert.pem()).unwrap();
        fs::write(node.file("real/key"), pair.signing_key.serialize_pem()).unwrap();
        fs::write(node.file("real/secret"), "0123456789abcdef".repeat(4)).unwrap();
        let mount = FuseMount::new(&node, path);
        write_settings(&node, settings);
        assert!(start_as_service(&mut node));
        let gateway = node.gateway().unwrap();
        mount.hang();

        for (args, code) in [(&["restart"][..], 6), (&["config", "check"], 2)] {
            let (found, message) = run(&node, args);
            assert!(found == code && message.contains("does not answer"), "{settings}: {found} {message}");
        }
        assert_eq!(run(&node, &["reload"]).0, 2, "{settings}");
        for args in [&["config", "set", "log_level", "info"][..], &["site", "deploy", "a.example", "site"]] {
            assert_eq!(run(&node, args).0, 0, "{settings}: {args:?}");
            assert_eq!(http::get(gateway, "/ipfs/bafkqaaa").unwrap().head.status, 200);
        }
        if settings.contains("upload_token_file") {
            run(&node, &["config", "set", "gateway_requests", "500"]);
            let token = format!("authorization: Bearer {}", "0123456789abcdef".repeat(4));
            assert_ne!(crate::access::status(&node, "POST 127.0.0.1/", &[&token, "content-length: 0"]), 401);
        }
        // The kernel ends no process before it has closed the log.
        if !settings.contains("access_log") {
            assert_eq!(run(&node, &["off"]).0, 0, "{settings}");
            assert!(node.wait().unwrap().success() && start_as_service(&mut node), "{settings}");
        }
        let gateway = node.gateway().unwrap();
        drop(mount);
        wait_for("the restart", TIMEOUT, || Ok((run(&node, &["restart"]).0 == 0).then_some(()))).unwrap();
        assert_eq!(http::get(gateway, "/ipfs/bafkqaaa").unwrap().head.status, 200);
    }
}

#[test]
#[ignore = "needs root, FUSE and Debian's package bindfs"]
fn a_service_stops_and_starts_while_the_file_of_its_settings_hangs() {
    let mut node = Node::new(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    let file = node.file("disk/pop.toml");
    let start = |node: &mut Node| start_as_service_with(node, &["--config", file.to_str().unwrap()]);
    ["disk", "real", "site"].iter().for_each(|name| fs::create_dir(node.file(name)).unwrap());
    fs::write(node.file("site/index.html"), "page").unwrap();
    fs::write(node.file("real/pop.toml"), "log_level = 'info'").unwrap();
    let mount = FuseMount::new(&node, node.file("disk"));
    assert!(start(&mut node));
    mount.hang();
    for command in ["doctor", "reload", "restart"] {
        let (code, message) = run(&node, &[command]);
        assert!(code != 0 && message.contains("does not answer"), "{command}: {message}");
    }
    assert_eq!(run(&node, &["site", "deploy", "a.example", "site"]).0, 0);
    assert_eq!(run(&node, &["off"]).0, 0);
    assert!(node.wait().unwrap().success() && start(&mut node));
    assert_eq!(crate::access::status(&node, "a.example/", &[]), 200);
}
