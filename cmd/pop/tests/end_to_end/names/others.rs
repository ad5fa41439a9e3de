//! Names with other programs: DNSLink from dnsmasq, and records to and from kubo.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use super::*;

/// A kubo node on loopback that knows no other node. It stops on drop.
struct Kubo {
    repo: PathBuf,
    daemon: Option<Child>,
}

impl Kubo {
    /// Starts a node whose only router is `url`.
    fn start(repo: PathBuf, url: &str) -> Self {
        let mut kubo = Self { repo, daemon: None };
        kubo.run(&["init", "--profile=test"]);
        kubo.run(&["config", "Routing.Type", "delegated"]);
        kubo.run(&["config", "--json", "Provide.Enabled", "false"]);
        kubo.run(&["config", "--json", "Routing.DelegatedRouters", &format!("[\"{url}\"]")]);
        kubo.run(&["config", "--json", "Ipns.DelegatedPublishers", &format!("[\"{url}/routing/v1/ipns\"]")]);
        kubo.daemon = Some(kubo.command(&["daemon"]).stdout(Stdio::null()).spawn().unwrap());
        wait_for("kubo", TIMEOUT, || Ok(kubo.repo.join("api").exists().then_some(()))).unwrap();
        kubo
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(std::env::var_os("POP_KUBO").unwrap_or("ipfs".into()));
        command.env("IPFS_PATH", &self.repo).env("IPFS_TELEMETRY", "off").args(args);
        command
    }

    fn run(&self, args: &[&str]) -> String {
        let output =
            self.command(&["--timeout=60s"]).args(args).output().expect("kubo, or its path in POP_KUBO");
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }
}

impl Drop for Kubo {
    fn drop(&mut self) {
        if let Some(mut daemon) = self.daemon.take() {
            let _ = (daemon.kill(), daemon.wait());
        }
    }
}

#[test]
#[ignore = "needs kubo"]
fn kubo_uses_a_node_as_its_delegated_router() {
    let node = start(&["--gateway-routing", "on", "--ipfs", "share"]);
    let kubo = Kubo::start(node.file("kubo"), &format!("http://{}", node.gateway().unwrap()));
    let root = node.publish_bytes("file", b"from pop").unwrap();
    // The node knows no server of the DHT, so only its own router has the record.
    node.call(&["name", "publish", &root]).unwrap_err().assert_code(5);
    let name = string_field(&node.call(&["name", "list"]).unwrap()[0], "name").unwrap();
    assert_eq!(kubo.run(&["cat", &format!("/ipns/{name}/file")]), "from pop");
    for kind in ["ed25519", "rsa"] {
        let name = kubo.run(&["key", "gen", "--type", kind, kind]);
        kubo.run(&["name", "publish", "--allow-delegated", "--key", kind, "/ipfs/bafkqaalb"]);
        assert_eq!(cat(&node, &format!("/ipns/{name}")), "a", "{kind}");
    }
}

#[test]
#[ignore = "needs root and dnsmasq"]
fn domains_are_resolved_with_the_dns_server_of_the_system() {
    // The daemon and its DNS server get namespaces of their own, and end together.
    const SCRIPT: &str = r#"set -e; ip link set lo up; mount --bind resolv.conf /etc/resolv.conf
        dnsmasq --conf-file=dnsmasq.conf --pid-file= --user=root; exec "$@""#;
    let mut node = Node::new(&[]).unwrap();
    fs::write(node.file("resolv.conf"), "nameserver 127.0.0.1\nsearch home.test\n").unwrap();
    let records = [
        r#"_dnslink.a.test,"dnslink=/ipfs/","bafkqaalb""#,
        "_dnslink.a.test,other",
        "_dnslink.b.test,dnslink=/ipns/a.test",
        "_dnslink.two.test,dnslink=/ipfs/bafkqaalb",
        "_dnslink.two.test,dnslink=/ipfs/bafkqaalc",
        "_dnslink.loop.test,dnslink=/ipns/loop.test",
        "_dnslink.none.test.home.test,dnslink=/ipfs/bafkqaalb",
    ];
    let records = records.map(|record| format!("txt-record={record}\n")).concat();
    fs::write(node.file("dnsmasq.conf"), format!("no-resolv\nlocal=/test/\nlocal-ttl=120\n{records}"))
        .unwrap();
    let folder = node.file("");
    node.start_daemon_with(|command| {
        let mut inside = Command::new("unshare");
        inside.args(["--net", "--mount", "--pid", "--kill-child", "sh", "-c", SCRIPT, "sh"]);
        inside.arg(command.get_program()).args(command.get_args()).current_dir(folder);
        inside.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        Ok(inside.stdout(Stdio::null()).spawn()?)
    })
    .unwrap();
    assert_eq!(cat(&node, "/ipns/b.test"), "a");
    assert!(node.call(&["name", "resolve", "a.test"]).unwrap()["ttl_s"].as_u64().unwrap() <= 120);
    for (name, code, reason) in [
        ("none.test", 4, "no TXT record"),
        ("two.test", 7, "more than one"),
        ("loop.test", 7, "loop"),
        ("refused.example", 5, "DNS"),
    ] {
        let message = node.call(&["name", "resolve", name]).unwrap_err().assert_code(code);
        assert!(message.contains(reason), "{message}");
    }
}
