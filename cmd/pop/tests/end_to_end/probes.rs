//! The probes and `pop doctor` of a node whose disk fails.

use std::fs;
use std::process::{Child, Command, Stdio};

use pop_testkit::{Node, http, random_bytes, wait_for};
use serde_json::Value;

use crate::daemon::TIMEOUT;

/// A running `strace` that makes system calls of a node fail. Dropping it ends the fault.
struct FailingDisk(Child);

impl FailingDisk {
    /// Makes all reads of the segments of a store fail. `store` is its folder in the repo.
    fn start(node: &Node, store: &str) -> Self {
        let segments = fs::read_dir(node.repo().join(store).join("segs")).unwrap();
        let paths = segments.map(|entry| format!("--trace-path={}", entry.unwrap().path().display()));
        let mut command = Command::new("strace");
        command.args(["-f", "-o", "/dev/null", "-e", "inject=pread64,preadv,preadv2,sendfile:error=EIO"]);
        command.args(paths).arg(format!("--attach={}", node.pid().unwrap()));
        Self(command.stderr(Stdio::null()).spawn().expect("strace is installed"))
    }
}

impl Drop for FailingDisk {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the address of the admin listener, which only the log has.
pub(crate) fn admin_address(node: &Node) -> String {
    let log = node.log();
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter_map(|line| Some(line["admin"].as_str()?.to_owned())).next_back().unwrap()
}

/// Returns the first finding of `pop doctor` for a check, or null.
pub(crate) fn finding(node: &Node, check: &str) -> Value {
    let diagnosis = node.call(&["doctor"]).unwrap_or_else(|error| error.json);
    let mut findings = diagnosis["findings"].as_array().unwrap().iter();
    findings.find(|found| found["check"] == check).cloned().unwrap_or_default()
}

#[test]
#[ignore = "needs root, and Debian's package strace"]
fn a_node_is_not_ready_while_one_of_its_stores_cannot_read() {
    let mut node =
        Node::start(&["--gateway-listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"]).unwrap();
    let public = node.publish_bytes("public", &random_bytes(100_000, 1)).unwrap();
    fs::write(node.file("secret"), random_bytes(100_000, 2)).unwrap();
    let private = node.call(&["share", "secret", "--private"]).unwrap()["root"].as_str().unwrap().to_owned();
    node.stop().unwrap();
    node.start_daemon().unwrap();
    let (admin, gateway) = (admin_address(&node), node.gateway().unwrap());
    let status = |path| http::get(&admin, path).unwrap().head.status;

    for (name, store, root) in [("public", "blocks", &public), ("private", "private/blocks", &private)] {
        let read = || {
            let _ = fs::remove_dir_all(node.file("out"));
            node.call(&["get", root, "-o", "out", "--timeout", "1s"])
        };
        let fault = FailingDisk::start(&node, store);
        let has_failed = || Ok((read().is_err() && status("/readyz") == 503).then_some(()));
        wait_for("the failure", TIMEOUT, has_failed).unwrap();
        assert_eq!(http::get(gateway, "/.pop/ready").unwrap().head.status, 503);
        assert_eq!(status("/livez"), 200);
        let found = finding(&node, "store");
        assert!(found["message"].as_str().unwrap().contains("Input/output error"), "{found}");
        assert!(found["next_step"].as_str().unwrap().starts_with("check the disk"), "{found}");
        assert_eq!(finding(&node, "reads")["status"], "error");
        let problem = format!("pop_problem{{kind=\"store\",name=\"{name}\"}} 1");
        let has_problem = || Ok(http::get(&admin, "/metrics")?.text().contains(&problem).then_some(()));
        wait_for("the problem", TIMEOUT, has_problem).unwrap();

        drop(fault);
        let has_healed = || Ok((status("/readyz") == 200 && finding(&node, "reads").is_null()).then_some(()));
        wait_for("the recovery", TIMEOUT, has_healed).unwrap();
        read().unwrap();
        assert!(finding(&node, "store").is_null());
    }
    let log = node.log();
    assert!(log.contains("the store cannot read or write") && log.contains("the store works again"), "{log}");
}
