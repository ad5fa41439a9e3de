//! Messages to `alert_url`, and to the watchdog of systemd.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pop_testkit::{HttpServer, Node, Reply, wait_for};

use crate::wrong_settings::{start_as_service, write_settings};

const TIMEOUT: Duration = Duration::from_secs(90);

/// A server that keeps the bodies that it confirms.
struct Receiver {
    server: HttpServer,
    bodies: Arc<Mutex<Vec<String>>>,
    is_failing: Arc<AtomicBool>,
}

impl Receiver {
    fn start() -> Self {
        let bodies = Arc::new(Mutex::new(Vec::new()));
        let is_failing = Arc::new(AtomicBool::new(false));
        let kept = Arc::clone(&bodies);
        let fails = Arc::clone(&is_failing);
        let server = HttpServer::start(move |request| {
            if fails.load(Ordering::SeqCst) {
                return Reply::status(500);
            }
            kept.lock().unwrap().push(String::from_utf8(request.body.clone()).unwrap());
            Reply::status(204)
        });
        Self { server: server.unwrap(), bodies, is_failing }
    }

    fn url(&self, path: &str) -> String {
        format!("{}{path}", self.server.url())
    }

    fn wait_for(&self, count: usize) -> Vec<String> {
        let received =
            || Ok(Some(self.bodies.lock().unwrap().clone()).filter(|bodies| bodies.len() >= count));
        wait_for("alerts", TIMEOUT, received).unwrap()
    }
}

pub(crate) fn doctor(node: &Node) -> String {
    node.call(&["doctor"]).unwrap_or_else(|error| error.json).to_string()
}

#[test]
fn a_problem_has_one_beginning_and_one_end_across_a_restart_and_an_outage_of_the_receiver() {
    let receiver = Receiver::start();
    receiver.is_failing.store(true, Ordering::SeqCst);
    let mut node = Node::start(&[]).unwrap();
    node.call(&["config", "set", "alert_url", &receiver.url("/s3cret")]).unwrap();
    // The node has no gateway for this site.
    crate::members::deploy(&node, "a.example", "text");
    let failing = || Ok(Some(doctor(&node)).filter(|found| found.contains("cannot deliver alerts")));
    assert!(!wait_for("the warning", TIMEOUT, failing).unwrap().contains("s3cret"));
    node.stop().unwrap();
    receiver.is_failing.store(false, Ordering::SeqCst);
    node.start_daemon().unwrap();
    let begun = receiver.wait_for(1).remove(0);
    assert!(begun.starts_with("PROBLEM on ") && begun.contains(": gateway\n"), "{begun}");
    assert!(begun.contains("next: run `pop config set gateway_listen"), "{begun}");
    node.call(&["site", "rm", "a.example"]).unwrap();
    let ended = receiver.wait_for(2).remove(1);
    assert!(ended.starts_with("RESOLVED on ") && ended.contains(": gateway"), "{ended}");
    assert!(!doctor(&node).contains("cannot deliver alerts"));
    assert!(!node.log().contains("s3cret"));
}

#[test]
fn a_test_message_has_the_format_of_slack_and_no_command_shows_the_url() {
    let receiver = Receiver::start();
    let node = Node::new(&[]).unwrap();
    fs::create_dir_all(node.repo()).unwrap();
    node.call(&["config", "test-alert"]).unwrap_err().assert_code(2);
    let set = node.call(&["config", "set", "alert_url", &receiver.url("/services/s3cret")]).unwrap();
    node.call(&["config", "test-alert"]).unwrap();
    let body: serde_json::Value = serde_json::from_str(&receiver.wait_for(1)[0]).unwrap();
    assert!(body["text"].as_str().unwrap().starts_with("TEST from "), "{body}");
    receiver.is_failing.store(true, Ordering::SeqCst);
    let failed = node.call(&["config", "test-alert"]).unwrap_err().json;
    assert!(failed.to_string().contains("500"), "{failed}");
    let invalid = node.call(&["config", "set", "alert_url", "ntfy.example/s3cret"]).unwrap_err().json;
    for output in [set, failed, invalid, node.call(&["config", "show"]).unwrap()] {
        assert!(!output.to_string().contains("s3cret"), "{output}");
    }
}

/// Starts a node that notifies `socket`, which has the name `name`, and checks the messages around a restart.
fn check_watchdog(mut node: Node, socket: UnixDatagram, name: &str) {
    const ALIVE: &str = "WATCHDOG_USEC=400000\nWATCHDOG=1";
    const OFF: &str = "WATCHDOG_USEC=0";
    // The queue of a socket is short, so it is read all the time.
    let (sender, messages) = std::sync::mpsc::channel();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    std::thread::spawn(move || {
        let mut buffer = [0; 64];
        while let Ok(length) = socket.recv(&mut buffer) {
            let _ = sender.send(String::from_utf8_lossy(&buffer[..length]).into_owned());
        }
    });
    let next = || messages.recv_timeout(TIMEOUT).unwrap();
    node.start_daemon_with(|command| {
        command.env("NOTIFY_SOCKET", name).env("WATCHDOG_USEC", "400000").env_remove("WATCHDOG_PID");
        Ok(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?)
    })
    .unwrap();
    assert_eq!(next(), ALIVE);
    // The following messages are those of a node that has started.
    messages.try_iter().for_each(drop);
    assert_eq!([next(), next()], [ALIVE; 2]);
    node.call(&["restart"]).unwrap();
    assert_eq!(std::iter::repeat_with(next).find(|message| message != ALIVE).unwrap(), OFF);
    assert_eq!(next(), ALIVE);
}

#[test]
fn the_watchdog_is_fed_and_is_off_while_the_program_is_replaced() {
    let node = Node::new(&[]).unwrap();
    let path = node.file("notify");
    check_watchdog(node, UnixDatagram::bind(&path).unwrap(), path.to_str().unwrap());
}

#[test]
#[cfg(target_os = "linux")]
fn the_socket_of_the_watchdog_can_be_abstract() {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::SocketAddr;

    let node = Node::new(&[]).unwrap();
    let name = node.file("notify").display().to_string();
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    check_watchdog(node, socket, &format!("@{name}"));
}

#[test]
fn a_chain_that_stops_and_a_wrong_setting_are_reported_without_their_secrets() {
    let receiver = Receiver::start();
    let mut bank = Node::start(&["--chain-listen", "127.0.0.1:0"]).unwrap();
    let url = bank.call(&["chain", "status"]).unwrap()["listen"].as_str().unwrap().to_owned();
    let token = bank.repo().join("chain.token");
    let mut node = Node::start(&["--chain", &url, "--chain-token-file", token.to_str().unwrap()]).unwrap();
    node.call(&["config", "set", "alert_url", &receiver.url("/topic")]).unwrap();
    node.stop().unwrap();
    bank.stop().unwrap();
    let file = node.repo().join("config.toml");
    fs::write(&file, format!("upstream = 'htps://me:s3cret@a.test'\n{}", fs::read_to_string(&file).unwrap()))
        .unwrap();
    assert!(crate::wrong_settings::start_as_service(&mut node));
    let bodies = receiver.wait_for(2).join("\n");
    assert!(bodies.contains("earlier settings") && bodies.contains("the chain does not answer"), "{bodies}");
    assert!(!bodies.contains("s3cret"), "{bodies}");
}

#[test]
fn a_service_that_cannot_start_says_so_once() {
    let receiver = Receiver::start();
    let mut node = Node::new(&[]).unwrap();
    fs::create_dir_all(node.repo()).unwrap();
    fs::write(node.repo().join("seed"), pop_testkit::random_bytes(32, 1)).unwrap();
    let url = receiver.url("/topic");
    write_settings(&node, &format!("alert_url = '{url}'\nidentity_seed_file = 'seed'\nidentity_ordinal = 0"));
    assert!(start_as_service(&mut node));
    node.stop().unwrap();
    fs::remove_file(node.repo().join("seed")).unwrap();
    node.start_daemon().unwrap_err();
    assert_eq!(receiver.wait_for(0), [""; 0], "a user sees the error");
    for is_failing in [true, false, false] {
        receiver.is_failing.store(is_failing, Ordering::SeqCst);
        assert!(!start_as_service(&mut node));
    }
    let bodies = receiver.wait_for(1);
    assert!(
        matches!(&bodies[..], [one] if one.starts_with("PROBLEM") && one.contains(": start\n")),
        "{bodies:?}"
    );
}

#[test]
fn a_signed_zone_that_becomes_public_causes_a_notice() {
    let receiver = Receiver::start();
    let origin = HttpServer::start(|_| Reply::ok(Vec::new())).unwrap();
    let mut node =
        Node::new(&["--gateway-listen", "127.0.0.1:0", "--alert-url", &receiver.url("/topic")]).unwrap();
    fs::create_dir_all(node.repo()).unwrap();
    let url = origin.url();
    let kept = format!("'a.test={url}', 'b.test={url}'");
    let tables =
        ["a.test", "b.test/in/", "c.test"].map(|zone| format!("[zone_policy.'{zone}']\nsigned = true\n"));
    write_settings(
        &node,
        &format!(
            "peer_access = 'members'\nzones = [{kept}, 'b.test={url};path=/in/', 'c.test={url}']\n{}",
            tables.concat()
        ),
    );
    node.start_daemon().unwrap();
    wait_for("the journal", TIMEOUT, || Ok(node.repo().join("alerts.json").exists().then_some(()))).unwrap();
    node.stop().unwrap();
    write_settings(&node, &format!("zones = [{kept}]"));
    node.start_daemon().unwrap();
    let notice = receiver.wait_for(1).remove(0);
    assert!(
        notice.starts_with("NOTICE") && notice.contains("protection (3) a.test/, b.test/in/, peer_access\n"),
        "{notice}"
    );
}

#[test]
fn a_receiver_hears_that_the_file_has_lost_it() {
    let receiver = Receiver::start();
    let node = Node::start(&[]).unwrap();
    node.call(&["config", "set", "alert_url", &receiver.url("/topic")]).unwrap();
    write_settings(&node, "# Cut.\n");
    node.call(&["reload"]).unwrap();
    assert!(receiver.wait_for(1)[0].contains(": alert_url\n"));
}
