//! A wrong setting never stops a running node, and a start that fails says why.

use std::fs;
use std::net::TcpListener;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pop_config::SETTINGS;
use pop_testkit::{HttpServer, Node, Reply, http};
use serde_json::{Value, json};

use crate::access::{pop, status, visit};

/// The settings of the node that runs.
pub(crate) const GOOD: &str = "gateway_listen = '127.0.0.1:0'\n";
/// The settings for which `?` is no valid value, or the name of a missing file.
const REFUSE_ANY_TEXT: &str = "listen announce bootstrap allow_peer block_peer identity_ordinal shared_cache location
    dns_rate relay nat upnp mdns encryption regions capacity eviction low_watermark up_limit down_limit peer_share
    limit_hours monthly_cap max_connections max_memory max_open_files price price_rate price_rate_url
    price_rate_max_age max_price max_spend_per_day upstream index index_publish ipfs ipfs_bootstrap name_map
    name_resolvers backing_store backing_store_backup replicate_interval replicate_budget replicate_max_price chain
    chain_confirmations payment_fee gateway_serve gateway_hosts gateway_dnslink gateway_routing gateway_proxies
    gateway_fetch gateway_fetch_for gateway_fetch_spend gateway_timeout gateway_deny_file
    gateway_allow_file zones zone_policy signing_key_file stale_with_s_maxage gateway_connections gateway_requests
    gateway_requests_per_address gateway_rate upload_token_file upload_limit upload_quota access_log_format
    access_log_hosts domains acme_roots_file acme_eab_id acme_eab_key_file https_redirect tls_cert_file
    tls_key_file dashboard_hosts drain shutdown_delay rpc_group rpc_origins update_url log_level log_format
    default_host https_only peer_access alert_url sites acme acme_directory origin_proxy tcp_congestion
    site_aliases host_access differences";
/// The settings that get the address of another program.
const LISTENERS: &str =
    "dns_listen chain_listen interledger_listen settlement_listen gateway_listen tls_listen
    registry_listen admin_listen dashboard_listen rpc_listen rpc_browser_listen";
/// The settings whose files exist but have other content, or cannot be created.
const FILES: [(&str, &str); 2] =
    [("identity_seed_file", "config.toml"), ("access_log", "missing/access.log")];
/// The settings that this node does not use, so that no value prevents its start.
const UNUSED: &str = "geo_file price_rate_path chain_token_file acme_profile acme_storage acme_exclude
    acme_contact update_key";

/// The addresses for peers that can be parsed, but have no transport.
const UNSUPPORTED: &str = "/dns4/localhost/tcp/0 /ip4/127.0.0.1 /ip4/127.0.0.1/udp/0 /ip4/127.0.0.1/udp/0/quic /ip4/127.0.0.1/tcp/0/wss";

/// Sets a flag when it is dropped, so that a failed assertion ends the load.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(crate) fn write_settings(node: &Node, text: &str) {
    fs::write(node.repo().join("config.toml"), text).unwrap();
}

fn start() -> Node {
    let mut node = Node::new(&[]).unwrap().closed();
    fs::create_dir_all(node.repo()).unwrap();
    write_settings(&node, GOOD);
    node.start_daemon().unwrap();
    node
}

/// Starts the daemon as systemd does. Returns whether it runs.
pub(crate) fn start_as_service(node: &mut Node) -> bool {
    start_as_service_with(node, &[])
}

/// Like [`start_as_service`], with further options, and variables like `NAME=VALUE`.
pub(crate) fn start_as_service_with(node: &mut Node, options: &[&str]) -> bool {
    node.start_daemon_with(|command| {
        let variables = command.get_envs().filter_map(|(name, value)| Some((name, value?)));
        let mut service = std::process::Command::new("/bin/sh");
        service
            .env_clear()
            .envs(variables)
            .envs(options.iter().filter_map(|word| word.split_once('=')))
            .args(["-c", "SYSTEMD_EXEC_PID=$$ exec \"$@\" >/dev/null 2>&1", "sh"]);
        Ok(service
            .arg(command.get_program())
            .args(command.get_args())
            .args(options.iter().filter(|word| !word.contains('=')))
            .spawn()?)
    })
    .is_ok()
}

/// Returns a wrong value for a setting, or `None` if the node does not use it.
pub(crate) fn wrong_value<'a>(key: &str, taken: &'a str) -> Option<&'a str> {
    let is_in = |keys: &str| keys.split_whitespace().any(|listed| listed == key);
    let file = FILES.iter().find(|(listed, _)| *listed == key).map(|(_, path)| *path);
    let value = file.or(is_in(LISTENERS).then_some(taken)).or(is_in(REFUSE_ANY_TEXT).then_some("?"));
    assert!(value.is_some() || is_in(UNUSED), "add a wrong value for {key} to this test");
    value
}

/// Saves a value as an editor would, without a check.
fn edit(node: &Node, key: &str, value: &str) {
    pop_config::set_in_file(&node.repo().join("config.toml"), key, value).unwrap();
}

fn saved(node: &Node) -> String {
    fs::read_to_string(node.repo().join("config.toml")).unwrap()
}

fn running(node: &Node) -> Value {
    node.call_method("pop_configShow", &json!({})).unwrap()
}

/// Gives a setting a wrong value with `config set`, and then in the file. The file also has the settings `valid`.
fn try_wrong_value(node: &Node, key: &str, value: &str, valid: &str) {
    let before = running(node);
    write_settings(node, valid);
    assert!(node.call(&["config", "set", key, value]).is_err(), "{key} = {value}");
    let others = valid.lines().filter(|line| !line.starts_with(&format!("{key} =")));
    // A start takes any text for a setting that the node does not use, but no table.
    let is_unused = value == "?" && wrong_value(key, "").is_none();
    let line = if is_unused { format!("{key} = {{}}") } else { format!("{key} = '{value}'") };
    write_settings(node, &Vec::from_iter([line.as_str()].into_iter().chain(others)).join("\n"));
    for (method, params) in [("pop_reload", json!({})), ("pop_off", json!({"restart": true}))] {
        let refused = node.call_method(method, &params).unwrap_err().to_string();
        assert!(refused.contains("the node keeps its"), "{line}: {refused}");
    }
    assert_eq!(running(node), before, "{line}");
}

/// Values that look right, but that no other setting could make valid.
const NEVER_VALID: [(&str, &str); 16] = [
    ("domains", "https://www.example.org"),
    ("gateway_hosts", "localhost:8080"),
    ("default_host", "www.example.org/"),
    ("acme_directory", "http://127.0.0.1:1/"),
    ("acme_storage", "config.toml"),
    ("access_log", "missing/access.log"),
    ("tls_cert_file", "config.toml"),
    ("gateway_deny_file", "."),
    ("sites", "a.example=missing"),
    ("rpc_listen", "192.0.2.1:41506"),
    ("rpc_origins", "console.example.org"),
    ("regions", ""),
    ("max_open_files", "20"),
    ("up_limit", "20"),
    ("gateway_sell", "free"),
    ("https_redirect", "off"),
];

#[test]
fn no_value_is_saved_that_no_other_setting_could_make_valid() {
    let mut node = Node::start(&[]).unwrap();
    // An authority chooses the form of its IDs, and the log can have any name.
    let keys =
        SETTINGS.iter().map(|setting| setting.key).filter(|key| !["acme_eab_id", "access_log"].contains(key));
    let values: Vec<_> = keys.map(|key| (key, "?")).chain(NEVER_VALID).collect();
    // In the second file, a missing setting could hide each further mistake.
    for (is_running, file) in [(true, "# Mine.\n"), (false, "tls_listen = '127.0.0.1:0'\n")] {
        if !is_running {
            node.stop().unwrap();
        }
        write_settings(&node, file);
        for (key, value) in &values {
            let code = node.call(&["config", "set", key, value]).err().and_then(|refused| refused.code);
            assert_eq!((code, saved(&node).as_str()), (Some(2), file), "{key} = {value}");
        }
    }
}

#[test]
fn settings_that_require_each_other_succeed_with_the_last() {
    let node = Node::new(&[]).unwrap().closed();
    fs::create_dir_all(node.repo()).unwrap();
    let first = node.call(&["config", "set", "rpc_origins", "https://a.example"]).unwrap_err();
    assert!(first.assert_code(6).contains("saved, but not in effect: rpc_origins: rpc_origins requires"));
    node.call(&["config", "set", "rpc_browser_listen", "127.0.0.1:0"]).unwrap();
    node.call(&["config", "set", "gateway_sell", "node"]).unwrap();
    node.call(&["config", "check"]).unwrap();
}

#[test]
fn doctor_names_the_setting_for_which_another_one_waits() {
    let node = Node::start(&[]).unwrap();
    node.call(&["config", "set", "rpc_origins", "https://a.example"]).unwrap_err().assert_code(6);
    let doctor = String::from_utf8(node.command(&["--json", "doctor"]).output().unwrap().stdout).unwrap();
    assert!(doctor.contains("rpc_origins requires rpc_browser_listen: set that"), "{doctor}");
}

#[test]
fn a_wrong_value_of_any_setting_fails_no_request_and_changes_no_setting() {
    let node = start();
    let origin = HttpServer::start(|_| Reply::ok(b"zone".to_vec())).unwrap();
    fs::create_dir(node.file("site")).unwrap();
    fs::write(node.file("site/index.html"), "site").unwrap();
    let site = format!("{GOOD}[host.'site.test']\nfolder = {:?}\n", node.file("site"));
    write_settings(&node, &format!("{site}[host.'zone.test']\norigin = '{}'\n", origin.url()));
    pop(&node, "reload");
    // If a part of this file applied, the client would lose the zone.
    let valid = format!("capacity = '1GiB'\n{site}");
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = other.local_addr().unwrap().to_string();
    let pipe = node.file("pipe");
    pop_os::create_fifo(&pipe).unwrap();
    let chains = [200, 401, 404].map(|status| {
        HttpServer::start(move |_| Reply { status, ..Reply::ok(b"<html>no</html>".to_vec()) }).unwrap()
    });
    let urls = chains.each_ref().map(HttpServer::url);
    let of_rows = SETTINGS.iter().map(|row| (row.key, wrong_value(row.key, &taken).unwrap_or("?")));
    let pipes =
        SETTINGS.iter().filter(|row| row.is_input_file()).map(|row| (row.key, pipe.to_str().unwrap()));
    let further = [
        ("max_open_files", "20"),
        ("gateway_deny_file", "/dev/zero"),
        ("gateway_deny_file", "/"),
        ("access_log", "/"),
    ];
    let cases = of_rows.chain(pipes).chain(further).chain(urls.iter().map(|url| ("chain", url.as_str())));
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                for name in ["site", "zone"] {
                    assert_eq!(visit(&node, &format!("{name}.test/"), &[]).expect_ok(), name.as_bytes());
                }
                // The pause leaves the cores to the commands.
                std::thread::park_timeout(Duration::from_millis(10));
            }
        });
        let _done = SetOnDrop(&is_done);
        for (key, value) in cases {
            try_wrong_value(&node, key, value, &valid);
        }
    });
    write_settings(&node, &valid);
    assert_eq!(pop(&node, "reload")["applied"], json!(["capacity", "zones"]));
    assert_ne!(visit(&node, "zone.test/", &[]).text(), "zone");
}

#[test]
fn only_the_port_of_another_program_is_in_use() {
    let node = start();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    write_settings(&node, &format!("gateway_listen = '{}'\n", node.gateway().unwrap()));
    node.call(&["config", "check"]).unwrap();
    write_settings(&node, &format!("gateway_listen = '{}'\n", other.local_addr().unwrap()));
    assert!(node.call(&["config", "check"]).unwrap_err().assert_code(2).contains("gateway_listen"));
}

#[test]
fn a_change_is_saved_only_if_the_node_could_start() {
    let mut node = start();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = other.local_addr().unwrap().to_string();
    let check = |node: &Node, code| {
        let set = |value| node.call(&["config", "set", "admin_listen", value]);
        write_settings(node, GOOD);
        set(&taken).unwrap_err();
        assert_eq!(saved(node), GOOD);
        assert_eq!(set("127.0.0.1:0").err().and_then(|waiting| waiting.code), code);
        assert!(saved(node).contains("admin_listen"));
    };
    check(&node, Some(6));
    node.stop().unwrap();
    check(&node, None);
    node.call(&["config", "set", "--strict", "capacity", "1GiB"]).unwrap();
}

#[test]
fn a_peer_address_without_a_transport_stops_no_node() {
    let mut node = Node::new(&[]).unwrap().closed();
    fs::create_dir_all(node.repo()).unwrap();
    write_settings(&node, "listen = '/ip4/127.0.0.1/tcp/0'\n");
    // The usual command has the flag `--listen`, which would override the file.
    let mut command = node.command(&["start", "--mdns", "off", "--upnp", "off"]);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    node.start_daemon_with(|_| Ok(command.spawn()?)).unwrap();
    for address in UNSUPPORTED.split_whitespace() {
        try_wrong_value(&node, "listen", address, GOOD);
    }
    node.call(&["ping"]).unwrap();
}

#[test]
fn while_the_file_is_broken_or_waits_a_command_changes_nothing_but_can_protect_a_host() {
    let node = start();
    let origin = HttpServer::start(|_| Reply::ok(Vec::new())).unwrap();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = format!("admin_listen = '{}'", other.local_addr().unwrap());
    let add = format!("zone add new.test --origin {}", origin.url());
    pop(&node, &add.replace("new.", "a."));
    let whole = saved(&node);
    for (line, code, step) in [
        ("regions = 'Europe'", 6, "pop restart"),
        ("[", 2, "line 1"),
        ("capasity = '1GiB'", 2, "capasity"),
        ("up_limit = '?'", 2, "up_limit"),
        ("gateway_allow_file = 'missing'", 2, "gateway_allow_file"),
        ("tls_listen = '127.0.0.1:0'", 2, "tls_listen requires"),
        (busy.as_str(), 2, "admin_listen"),
    ] {
        let before = running(&node);
        let file = format!("{line}\n{whole}");
        write_settings(&node, &file);
        for command in ["reload", "config set capacity 1GiB", "zone rm a.test", &add] {
            let refused = node.call(&command.split(' ').collect::<Vec<_>>()).unwrap_err();
            assert!(
                refused.code == Some(code) && refused.json.to_string().contains(step),
                "{line}: {refused:?}"
            );
            assert_eq!((&saved(&node), &running(&node)), (&file, &before), "{line}: {command}");
        }
        pop(&node, "access add a.test /* --deny 127.0.0.0/8");
        assert_eq!(status(&node, "a.test/", &[]), 403, "{line}");
        // The protection outlasts the repair.
        write_settings(&node, &whole);
        pop(&node, "reload");
        assert_eq!(status(&node, "a.test/", &[]), 403, "{line}");
        pop(&node, "access rm a.test /*");
        assert_eq!(status(&node, "a.test/", &[]), 200, "{line}");
    }
}

#[test]
fn changes_that_need_a_restart_add_up_and_can_be_taken_back() {
    let node = start();
    for (key, value) in [("regions", "Europe"), ("eviction", "lru"), ("relay", "off")] {
        assert!(node.call(&["config", "set", key, value]).unwrap_err().assert_code(6).contains("saved, but"));
    }
    pop(&node, "config unset relay");
    pop(&node, "config set capacity 10GiB");
    // A correction is saved, because the restart would fail without it.
    edit(&node, "gateway_deny_file", "missing");
    fs::write(node.repo().join("deny"), "").unwrap();
    let corrected = node.call(&["config", "set", "gateway_deny_file", "deny"]).unwrap_err();
    assert!(corrected.assert_code(6).contains("saved, but"));
    pop(&node, "restart");
    let settings = running(&node);
    assert_eq!(["eviction", "relay"].map(|key| settings[key]["value"].as_str().unwrap()), ["lru", "auto"]);
    assert_eq!(pop(&node, "reload")["applied"], json!([]));
}

#[test]
fn a_setting_for_a_new_address_does_not_apply_on_the_old_one() {
    let node = start();
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    node.call(&["config", "set", "gateway_listen", &free.to_string()]).unwrap();
    let before = running(&node);
    // The node never binds this address, because it waits for a restart.
    write_settings(&node, &format!("gateway_listen = '0.0.0.0:{}'\ngateway_serve = 'full'\n", free.port()));
    assert!(node.call(&["reload"]).unwrap_err().assert_code(6).contains("not in effect: gateway_listen:"));
    assert_eq!(running(&node), before);
    let doctor = String::from_utf8(node.command(&["doctor"]).output().unwrap().stdout).unwrap();
    assert!(doctor.contains("not in effect: gateway_listen, gateway_serve"), "{doctor}");
}

#[test]
fn hosts_change_while_a_file_of_a_running_setting_is_gone() {
    let node = start();
    let deny = node.file("deny");
    fs::write(&deny, "").unwrap();
    node.call(&["config", "set", "gateway_deny_file", deny.to_str().unwrap()]).unwrap();
    fs::remove_file(&deny).unwrap();
    node.call(&["config", "set", "gateway_rate", "100"]).unwrap_err().assert_code(2);
    let has_zone = || pop(&node, "zone list").to_string().contains("a.test");
    pop(&node, "zone add a.test --origin http://127.0.0.1:1");
    assert!(has_zone());
    pop(&node, "zone rm a.test");
    assert!(!has_zone());
    assert!(node.call(&["reload"]).unwrap_err().assert_code(2).contains("gateway_deny_file"));
    let doctor = node.command(&["doctor"]).output().unwrap();
    let text = String::from_utf8(doctor.stdout).unwrap();
    assert!(!doctor.status.success() && text.contains("gateway_deny_file"), "{text}");
}

#[test]
fn a_refused_reload_ends_no_entry_and_a_mistyped_host_is_named() {
    let node = start();
    let login = "access = [{ path = '/*', login = true }]";
    fs::create_dir(node.file("site")).unwrap();
    fs::write(node.file("site/index.html"), "draft").unwrap();
    let site = format!("folder = {:?}\naliases = ['b.test']", node.file("site"));
    write_settings(&node, &format!("{GOOD}[host.'a.test']\n{site}\n{login}\n[host.'c.tset']\n{login}\n"));
    let reloaded = node.command(&["reload"]).output().unwrap();
    assert!(String::from_utf8_lossy(&reloaded.stderr).contains("c.tset, which has no site"), "{reloaded:?}");
    for wrong in [
        format!("[host.'a.test']\n{site}\n[host.'b.test']\n{login}\n"),
        format!("geo_file = '.'\n[host.'d.test']\n{site}\n{login}\n"),
    ] {
        write_settings(&node, &format!("{GOOD}{wrong}"));
        node.call(&["reload"]).unwrap_err().assert_code(2);
        let host = node.call(&["host", "a.test"]).unwrap();
        assert_eq!(host["access"][0]["entry"]["login"], true, "{wrong}");
    }
}

#[test]
fn a_restart_does_not_wait_for_the_reader_of_the_access_log() {
    let node = start();
    let pipe = node.file("pipe");
    pop_os::create_fifo(&pipe).unwrap();
    node.call(&["config", "set", "access_log", pipe.to_str().unwrap()]).unwrap();
    node.call(&["restart"]).unwrap();
    assert_eq!(http::get(node.gateway().unwrap(), "/.pop/ready").unwrap().head.status, 200);
}

#[test]
fn an_emptied_file_stops_no_gateway() {
    let node = start();
    node.call(&["zone", "add", "a.test", "--origin", "http://127.0.0.1:1"]).unwrap();
    write_settings(&node, "");
    for command in ["reload", "restart"] {
        assert!(node.call(&[command]).unwrap_err().assert_code(2).contains("is empty"), "{command}");
    }
    write_settings(&node, "# Nothing.\n");
    node.call(&["reload"]).unwrap();
    assert!(!node.call(&["zone", "list"]).unwrap().to_string().contains("a.test"));
}

#[test]
fn a_busy_admin_listener_is_named() {
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut node = Node::new(&["--admin-listen", &other.local_addr().unwrap().to_string()]).unwrap();
    node.start_daemon().unwrap_err();
    assert!(node.log().contains("admin_listen: cannot listen on"), "{}", node.log());
}

#[test]
fn listeners_that_swap_their_ports_wait_for_a_restart() {
    let node = start();
    let free = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [first, second] = free.map(|listener| listener.local_addr().unwrap());
    let reload = |http, https| {
        let acme = "domains = '127.0.0.1'\nacme_directory = 'https://127.0.0.1:1/'";
        write_settings(&node, &format!("gateway_listen = '{http}'\ntls_listen = '{https}'\n{acme}\n"));
        node.call(&["reload"])
    };
    reload(first, second).unwrap();
    assert!(reload(second, first).unwrap_err().assert_code(6).contains("gateway_listen, tls_listen"));
}

#[test]
fn another_file_is_checked_instead_of_that_of_the_running_node() {
    let node = start();
    for (text, code) in [(GOOD, 0), ("nonsense = = 1", 2)] {
        fs::write(node.file("next.toml"), text).unwrap();
        let checked =
            node.command(&["config", "check"]).env("POP_CONFIG", node.file("next.toml")).output().unwrap();
        assert_eq!(checked.status.code(), Some(code), "{checked:?}");
    }
}
