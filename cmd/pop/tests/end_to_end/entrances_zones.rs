//! A change of a zone, a mirror or a rule changes only what it names, and a mirror behaves the same whatever has created it.

use std::collections::BTreeSet;
use std::fs;
use std::sync::{Arc, Mutex};

use pop_testkit::{HttpServer, Node, Reply, Request, wait_for};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use crate::access::{pop, status, visit};
use crate::alerts::doctor;
use crate::daemon::TIMEOUT;
use crate::members::GATEWAY;

const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";
const SERVICES: [&str; 3] = ["github", "huggingface", "pypi"];

/// A command that changes something, with all its options.
struct OptionTable<'a> {
    command: &'a str,
    /// The arguments that only the first call has.
    first: &'a str,
    /// Two options, each of which goes with all others.
    others: [&'a str; 2],
    /// Each option, and after a bar those that it needs.
    rows: &'a [&'a str],
}

/// Returns a node that does not run, with the files that the options name.
fn stopped_node() -> Node {
    let mut node = Node::start(&[]).unwrap();
    node.stop().unwrap();
    for (name, text) in [("key", &*"k".repeat(32)), ("login", "me:secret"), ("headers", "X-Key: secret")] {
        fs::write(node.file(name), text).unwrap();
    }
    pop(&node, "config add gateway_fetch_for 127.0.0.1");
    pop(&node, &format!("config set signing_key_file {}", node.file("key").display()));
    node
}

fn flag_name(option: &str) -> &str {
    option.split_whitespace().next().unwrap().trim_start_matches("--")
}

impl OptionTable<'_> {
    fn check(&self, node: &Node) {
        self.check_rows(node);
        self.check_names(node, self.rows);
    }

    /// Checks all rows at once, because a command waits half a second for a node that may be starting.
    fn check_rows(&self, node: &Node) {
        std::thread::scope(|scope| {
            for row in self.rows {
                scope.spawn(move || self.check_row(node, row));
            }
        });
    }

    /// Sets an option, changes another one, and ends the first, in a repo with a copy of the node's settings.
    fn check_row(&self, node: &Node, row: &str) {
        let (option, needed) = row.split_once('|').unwrap_or((row, ""));
        let name = flag_name(option);
        let other = self.others.into_iter().find(|other| flag_name(other) != name).unwrap();
        fs::create_dir(node.file(&format!("with-{name}"))).unwrap();
        let file = node.file(&format!("with-{name}/config.toml"));
        let reset = || fs::copy(node.repo().join("config.toml"), &file).unwrap();
        let change = |options: &str| {
            let line = format!("--repo with-{name} {} {options}", self.command);
            let words = Vec::from_iter(line.split_whitespace().map(|word| word.replace("/old+", "/old ")));
            let result = node.call(&Vec::from_iter(words.iter().map(String::as_str))).unwrap();
            ["origin", "path", "share", "policy", "rules"].map(|key| result[key].clone())
        };
        reset();
        let only_other = change(&format!("{} {needed} {other}", self.first));
        reset();
        let both = change(&format!("{} {needed} {option} {other}", self.first));
        assert_ne!(both, only_other, "{row}");
        reset();
        change(&format!("{} {needed} {option}", self.first));
        assert_eq!(change(other), both, "{row}");
        // Without its kind, a mirror forwards every request.
        let confirmation = if name == "kind" { "--public" } else { "" };
        assert_eq!(change(&format!("--unset {name} {confirmation}")), only_other, "{row}");
    }

    /// Checks that an unknown name gets the list of the valid ones, all of which have a row.
    fn check_names(&self, node: &Node, rows: &[&str]) {
        let line = format!("{} --unset nothing", self.command);
        let error = node.call(&Vec::from_iter(line.split(' '))).unwrap_err();
        let names = BTreeSet::from_iter(rows.iter().map(|row| flag_name(row)));
        let listed = format!("one of {}\"", Vec::from_iter(names).join(", "));
        assert!(error.code == Some(2) && error.json.to_string().contains(&listed), "{error}");
    }
}

#[test]
fn each_option_of_a_zone_stays_until_it_is_unset() {
    let pin = format!("--pin-certificate {}", "ab".repeat(32));
    let rows = [
        "--accept-purge",
        "--alias b.example",
        "--app",
        "--balance",
        "--buffer",
        "--cache-dot-segments",
        "--client-address-header X-Real-IP",
        "--cluster",
        "--compress",
        "--compress-unstored",
        "--error-page down.example",
        "--files https://127.0.0.1:3 | --kind pypi",
        "--forward-multi-range",
        "--health-path /up",
        "--host keep",
        "--http2",
        "--kind oci",
        "--login",
        "--maintenance",
        "--origin-login-file login | --kind oci",
        &pin,
        "--private-repository team/* | --kind oci --origin-login-file login --login",
        "--protect 10%",
        "--redirect /old+/new",
        "--remove-header Server",
        "--request-header X-From:pop",
        "--request-headers-file headers",
        "--s3",
        "--s3-profile media | --s3",
        "--s3-region auto | --s3",
        "--set-header X-Frame-Options:DENY",
        "--share",
        "--signed",
        "--stale-after 9s | --kind oci",
        "--timeout 20s",
        "--title-case-headers",
    ];
    let table = OptionTable {
        command: "zone add a.example",
        first: "--origin https://127.0.0.1:1/b --origin https://127.0.0.1:2/b",
        others: ["--timeout 90s", "--alias c.example"],
        rows: &rows,
    };
    table.check(&stopped_node());
}

#[test]
fn each_option_of_a_mirror_stays_until_it_is_unset() {
    let node = stopped_node();
    let table = OptionTable {
        command: "mirror add docker",
        first: "--origin https://127.0.0.1:1",
        others: ["--stale-after 8s", "--cluster"],
        rows: &[
            "--cluster",
            "--login",
            "--origin-login-file login",
            "--private-repository team/* | --origin-login-file login --login",
            "--stale-after 9s",
        ],
    };
    table.check_rows(&node);
    let index = OptionTable {
        command: "mirror add pypi",
        first: "--origin https://127.0.0.1:1 --unset files",
        rows: &["--files https://127.0.0.1:2"],
        ..table
    };
    index.check_rows(&node);
    table.check_names(&node, &[table.rows, index.rows].concat());
}

#[test]
fn each_option_of_a_rule_stays_until_it_is_unset() {
    let node = stopped_node();
    pop(&node, "zone add a.example --origin http://127.0.0.1:1 --protect");
    pop(&node, "zone rule add a.example /other --bypass");
    let table = OptionTable {
        command: "zone rule add a.example /a/*",
        first: "",
        others: ["--set-header A:1", "--remove-header B"],
        rows: &[
            "--browser-ttl 1h",
            "--bypass",
            "--bypass-cookie session",
            "--force-ttl 1h",
            "--ignore-cookies",
            "--ignore-param utm_*",
            "--ignore-query",
            "--remove-header Server",
            "--set-header C:1",
            "--share-private-responses | --force-ttl 1h",
            "--stale-if-error 1h",
            "--ttl 1h",
            "--unprotected",
        ],
    };
    table.check(&node);
}

#[test]
fn a_zone_keeps_its_path_and_its_rules_and_a_new_one_needs_an_origin() {
    let node = stopped_node();
    let refusal = node.call(&["zone", "add", "debian", "--compress"]).unwrap_err();
    assert!(refusal.assert_code(2).contains("needs --origin"));
    pop(&node, "zone add debian --path /debian/ --origin http://127.0.0.1:1 --origin http://127.0.0.1:2");
    pop(&node, "zone rule add debian /debian/* --bypass-cookie a");
    pop(&node, "zone rule add debian /debian/* --bypass-cookie b");
    let changed = pop(&node, "zone add debian --origin http://127.0.0.1:3");
    assert_eq!(changed["path"], "/debian/");
    assert_eq!(changed["policy"]["fallback_origins"], json!([]));
    assert_eq!(changed["policy"]["rules"][0]["bypass_cookies"], json!(["a", "b"]));
}

#[test]
fn an_origin_on_another_host_gets_a_secret_only_if_the_command_names_it() {
    let node = stopped_node();
    for (command, option) in [
        ("mirror add docker", "--origin-login-file login"),
        ("zone add a.example", "--request-header X-Key:secret"),
        ("zone add b.example", "--request-headers-file headers"),
        ("zone add c.example", "--s3"),
    ] {
        pop(&node, &format!("{command} --origin https://127.0.0.1:1/b {option}"));
        pop(&node, &format!("{command} --origin https://127.0.0.1:2/b"));
        let moved = format!("{command} --origin https://127.0.0.2:2/b");
        let refusal = node.call(&Vec::from_iter(moved.split(' '))).unwrap_err();
        assert!(refusal.assert_code(6).contains("credentials to another host"), "{option}");
        pop(&node, &format!("{moved} {option}"));
        pop(&node, &format!("{command} --origin https://127.0.0.3:2/b --unset {}", flag_name(option)));
    }
}

#[test]
fn serve_changes_only_the_origin_of_an_application() {
    let origins = [(); 2].map(|()| HttpServer::start(|_| Reply::ok(b"page".to_vec())).unwrap());
    let node = Node::start(&GATEWAY).unwrap();
    pop(&node, &format!("serve a.localhost {} --login --no-check", origins[0].url()));
    let before = pop(&node, "zone add a.localhost --host localhost --protect --timeout 90s");
    assert_eq!(before["policy"]["app"], true);
    pop(&node, &format!("serve a.localhost {} --no-check", origins[1].url()));
    let after = pop(&node, "zone add a.localhost");
    assert_eq!([&after["policy"], &after["origin"]], [&before["policy"], &origins[1].url().into()]);
    assert_eq!(status(&node, "a.localhost/", &[]), 401);
    let opened = node.command(&["zone", "add", "a.localhost", "--unset", "login"]).output().unwrap();
    assert!(opened.status.success() && !String::from_utf8_lossy(&opened.stderr).contains("log in yet"));
    assert_eq!(status(&node, "a.localhost/", &[]), 200);
}

/// What the origin of all three mirrors does.
#[derive(Clone, Copy)]
enum OriginState {
    Serving { version: u8 },
    BehindFirewall,
    Refusing,
}

fn answer(state: OriginState, request: &Request) -> Reply {
    let refusal = |headers: &str| Reply { headers: format!("{headers}\r\n"), ..Reply::status(403) };
    let version = match state {
        OriginState::Serving { version } => version,
        OriginState::BehindFirewall => return refusal("content-type: text/html"),
        OriginState::Refusing => return refusal("content-type: application/json\r\nx-error-code: GatedRepo"),
    };
    let body = format!(r#"{{"schemaVersion": 2, "version": {version}}}"#);
    let digest = hex_digest(&body);
    let headers = if request.path().contains("/resolve/") {
        format!("x-repo-commit: {COMMIT}\r\netag: \"1\"\r\n")
    } else {
        format!("docker-content-digest: sha256:{digest}\r\n")
    };
    Reply { headers, ..Reply::ok(body.into()) }
}

fn hex_digest(text: &str) -> String {
    Sha256::digest(text).iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"))
}

/// Returns a node with a mirror of each kind, from one entrance.
fn start_mirrors(entrance: &str, origin: &str) -> Node {
    let chart: Value =
        serde_json::from_str(include_str!("../../../../infra/helm/pop/files/mirror-services.json")).unwrap();
    let rows = SERVICES.map(|service| &chart[service]);
    let text = |value: &Value| value.as_str().unwrap_or("/").to_owned();
    let zones = rows.map(|row| format!("{}={origin};path={}", text(&row["name"]), text(&row["path"])));
    let mut flags = Vec::from(GATEWAY.map(str::to_owned));
    if entrance == "chart" {
        let policies = Map::from_iter(rows.map(|row| (text(&row["name"]), row["policy"].clone())));
        flags.extend(zones.iter().map(|zone| format!("--zones={zone}")));
        flags.push(format!("--zone-policy={}", Value::from(policies)));
    }
    let node = Node::start(&Vec::from_iter(flags.iter().map(String::as_str))).unwrap();
    let mut file = format!("zones = {}\n", json!(zones));
    for (service, row) in SERVICES.into_iter().zip(rows) {
        let [name, path, kind] = [&row["name"], &row["path"], &row["policy"]["kind"]].map(text);
        file += &format!("[zone_policy.'{name}']\nkind = '{kind}'\n");
        match (entrance, kind.as_str()) {
            ("mirror add", _) => drop(pop(&node, &format!("mirror add {service} --origin {origin}"))),
            ("zone add", _) => {
                drop(pop(&node, &format!("zone add {name} --path {path} --kind {kind} --origin {origin}")))
            }
            ("file of 0.1.2", "oci") => file += "unnamed = 'serve'\nstale_if_refused = true\n",
            ("file of 0.1.2", "huggingface") => file += "revalidate_commits = false\n",
            ("file of 0.1.2", _) => file += "stale_if_refused = true\n",
            _ => {}
        }
    }
    if entrance.starts_with("file") {
        fs::write(node.repo().join("config.toml"), file).unwrap();
        pop(&node, "reload");
    }
    node
}

fn check_mirrors(entrance: &str) {
    let state = Arc::new(Mutex::new(OriginState::Serving { version: 1 }));
    let shared = Arc::clone(&state);
    let origin = HttpServer::start(move |request| answer(*shared.lock().unwrap(), request)).unwrap();
    let node = start_mirrors(entrance, &origin.url());
    let names =
        ["node/v2/ghcr.io/a/b/manifests/1", "node/huggingface/api/models/o/n/refs", "node/pypi/simple/a/"];
    let in_commit = format!("node/huggingface/o/m/resolve/{COMMIT}/w");
    assert_eq!(status(&node, &in_commit, &[]), 200, "{entrance}");
    assert_eq!(status(&node, "node/v2/a/b/manifests/1", &[]), 404, "{entrance}");
    assert!(doctor(&node).contains("pulls that name no registry get 404"), "{entrance}");
    for (next, expected) in [
        (OriginState::Serving { version: 1 }, [Ok(1); 3]),
        (OriginState::Serving { version: 2 }, [Ok(2); 3]),
        (OriginState::BehindFirewall, [Ok(2), Ok(2), Err(403)]),
        (OriginState::Refusing, [Err(404), Err(403), Err(403)]),
    ] {
        *state.lock().unwrap() = next;
        let versions = names.map(|name| {
            let response = visit(&node, name, &[]);
            let version = response.json().ok().and_then(|body| body["version"].as_u64());
            version.ok_or(response.head.status)
        });
        assert_eq!(versions, expected, "{entrance}");
    }
    wait_for("the gate", TIMEOUT, || Ok((status(&node, &in_commit, &[]) == 403).then_some(()))).unwrap();
}

#[test]
fn a_mirror_behaves_the_same_from_each_entrance() {
    std::thread::scope(|scope| {
        for entrance in ["mirror add", "zone add", "file", "file of 0.1.2", "chart"] {
            scope.spawn(move || check_mirrors(entrance));
        }
    });
}

#[test]
fn a_former_option_of_mirrors_is_accepted_only_if_it_states_what_they_do() {
    let node = stopped_node();
    for (options, is_accepted) in [
        ("docker.io --kind oci --unnamed serve --stale-if-refused", true),
        ("docker.io --kind oci --unnamed refuse", false),
        ("a.example --kind oci --unnamed refuse", true),
        ("a.example --kind oci --unnamed serve", false),
        ("b.example --kind huggingface --revalidate-commits --stale-if-refused", true),
    ] {
        let line = format!("zone add --origin https://127.0.0.1:1 {options}");
        let error = node.call(&Vec::from_iter(line.split(' '))).err();
        assert_eq!(error.is_none(), is_accepted, "{options}");
        assert!(error.is_none_or(|error| error.json.to_string().contains("--alias")), "{options}");
    }
}
