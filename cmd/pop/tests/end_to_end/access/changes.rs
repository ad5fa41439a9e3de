//! Long lists, the undoing of a ban, and the entries that cannot work.

use pop_testkit::{HttpServer, Node, Reply};

use super::zones::start_origin;
use super::{pop, status, visit};
use crate::alerts::doctor;
use crate::members::{GATEWAY, deploy, join};

/// Returns more networks than fit into several records.
pub(super) fn long_list() -> String {
    Vec::from_iter((0..600).map(|number| format!("2001:db8:{number}::/48"))).join(",")
}

fn refusal(node: &Node, line: &str) -> String {
    node.call(&Vec::from_iter(line.split(' '))).unwrap_err().json.to_string()
}

#[test]
fn members_share_long_lists_and_the_end_of_a_ban_ends_no_login() {
    let (origin, _) = start_origin();
    let home = Node::start(&crate::members::BEHIND_PROXY).unwrap();
    let mut eu = join(&home, "eu", &crate::members::BEHIND_PROXY);
    deploy(&home, "site.example", "page");
    pop(&home, &format!("zone add zone.example --origin {} --cluster", origin.url()));
    let statuses = |node: &Node, host: &str| {
        [0, 599, 600].map(|number| {
            status(node, &format!("{host}/"), &[&format!("x-forwarded-for: 2001:db8:{number}::1")])
        })
    };
    for host in ["site.example", "zone.example"] {
        let first = pop(&home, &format!("access add {host} /* --login --deny {}", long_list()));
        assert_eq!(first["warnings"].to_string().contains("no compression"), host == "site.example");
        assert!(refusal(&home, &format!("access rm {host} /*")).contains("--login and --deny"));
        for (verb, expected) in [("rm", [403, 401, 401]), ("add", [403, 403, 401])] {
            let list = pop(&home, &format!("access {verb} {host} /* --deny 2001:db8:599::/48"));
            assert_eq!(list["warnings"].to_string(), "[]");
            assert_eq!(statuses(&eu, host), expected, "{verb} {host}");
        }
        let last = pop(&home, &format!("access add {host} /* --replace --allow {}", long_list()));
        assert!(last["warnings"].to_string().contains("no longer has login"));
    }
    eu.stop().unwrap();
    eu.start_daemon().unwrap();
    crate::members::wait_for_members(&eu, 2);
    assert_eq!(["site.example", "zone.example"].map(|host| statuses(&eu, host)), [[200, 200, 403]; 2]);
}

#[test]
fn an_entry_that_matches_nothing_of_the_named_zone_is_refused() {
    let (origin, _) = start_origin();
    let node = Node::start(&GATEWAY).unwrap();
    for zone in ["a.example", "a.example --path /g/", "r.example --kind oci"] {
        pop(&node, &format!("zone add {zone} --origin {}", origin.url()));
    }
    assert!(refusal(&node, "access add a.example/g/ /admin* --login").contains("/g/admin*"));
    assert!(refusal(&node, "access add r.example /team/* --login").contains("/v2/team/*"));
    pop(&node, "access add a.example/g/ /g/admin* --login");
    assert_eq!(status(&node, "a.example/g/admin", &[]), 401);
    let file = node.repo().join("config.toml");
    let entry = "\n[[zone_policy.'r.example'.access]]\npath = '/team/*'\nlogin = true\n";
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap() + entry).unwrap();
    pop(&node, "reload");
    assert!(doctor(&node).contains("/team/* of r.example matches no request"));
}

#[test]
fn a_holder_names_the_members_that_cannot_check_countries_or_signatures() {
    let (origin, _) = start_origin();
    let home = Node::start(&[]).unwrap();
    let eu = join(&home, "eu", &GATEWAY);
    let key = home.file("key");
    std::fs::write(&key, "k".repeat(32)).unwrap();
    let set_key = |node: &Node| {
        pop(node, &format!("config set signing_key_file {}", key.display()));
        pop(node, "reload");
    };
    set_key(&home);
    pop(&home, &format!("zone add a.example --origin {} --cluster --signed", origin.url()));
    let refused = home.call(&["access", "add", "a.example", "/*", "--deny", "FR"]).unwrap_err();
    assert!(refused.assert_code(6).contains("eu cannot check countries"));
    assert_eq!(pop(&home, "access list")["entries"], serde_json::json!([]));
    let file = home.repo().join("config.toml");
    let entry = "\n[[zone_policy.'a.example'.access]]\npath = '/*'\ndeny = ['FR']\n";
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap() + entry).unwrap();
    pop(&home, "reload");
    let warnings = pop(&home, "access list")["warnings"].to_string();
    assert!(warnings.contains("eu answers 503 for a.example, because it has no usable geo_file"));
    let are_told = || [&home, &eu].map(|node| doctor(node).contains("no usable signing_key_file"));
    assert_eq!(are_told(), [true; 2]);
    set_key(&eu);
    assert_eq!(are_told(), [false; 2]);
}

#[test]
fn the_origin_gets_the_authorization_and_the_named_headers_of_the_auth_server() {
    let (origin, heads) = start_origin();
    let auth = HttpServer::start(|request| Reply {
        headers: "authorization: Bearer jwt\r\nx-team: red\r\nx-other: a\r\n".to_owned(),
        ..Reply::status(if request.head.header("x-real-ip") == Some("127.0.0.1") { 202 } else { 403 })
    })
    .unwrap();
    let home = Node::start(&GATEWAY).unwrap();
    let eu = join(&home, "eu", &GATEWAY);
    pop(
        &home,
        &format!(
            "zone add a.example --origin {} --cluster --app --client-address-header X-Real-IP",
            origin.url()
        ),
    );
    pop(&home, &format!("access add a.example /own --forward-auth {} --auth-header X-Team", auth.url()));
    for (node, path, expected) in [
        (&home, "own", [true, true, false]),
        (&eu, "own", [true, true, false]),
        (&eu, "open", [false, false, true]),
    ] {
        let sent = ["authorization: Bearer sent", "x-team: forged", "x_team: forged"];
        assert_eq!(status(node, &format!("a.example/{path}"), &sent), 200);
        // A confirmation without credentials can follow the request.
        let seen = std::mem::take(&mut *heads.lock().unwrap());
        let head = seen.iter().rfind(|head| head.contains("authorization:")).unwrap();
        assert_eq!(["bearer jwt", "x-team: red", "bearer sent"].map(|text| head.contains(text)), expected);
        assert!(!head.contains("forged") && !head.contains("x-other"), "{head}");
    }
}

#[test]
fn a_refusal_has_the_headers_of_its_zone_but_keeps_its_own() {
    let (origin, _) = start_origin();
    let node = Node::start(&GATEWAY).unwrap();
    let headers = "--set-header Access-Control-Allow-Origin:* --set-header Content-Security-Policy:b-src";
    pop(&node, &format!("zone add a.example --origin {} --login {headers}", origin.url()));
    let head = visit(&node, "a.example/", &["accept: text/html"]).head;
    assert_eq!((head.status, head.header("access-control-allow-origin")), (401, Some("*")));
    assert!(!head.text.contains("b-src"), "{}", head.text);
}

#[test]
fn only_a_zone_that_leads_around_signed_urls_gets_a_warning() {
    let (origin, _) = start_origin();
    let node = Node::start(&GATEWAY).unwrap();
    std::fs::write(node.file("key"), "k".repeat(32)).unwrap();
    pop(&node, &format!("config set signing_key_file {}", node.file("key").display()));
    for (zone, path, count) in [
        ("a.example --path /own/ --signed", "/own/", 0),
        ("a.example", "", 0),
        ("b.example", "/owners/", 0),
        ("a.example --path /own/d/", "/own/d/", 1),
        ("c.example", "", 2),
    ] {
        pop(&node, &format!("zone add {zone} --origin {}{path}", origin.url()));
        assert_eq!(
            pop(&node, "access list").to_string().matches("without a signature").count(),
            count,
            "{zone}"
        );
    }
}

#[test]
fn a_deploy_without_options_does_not_open_a_site_after_the_loss_of_the_store() {
    let mut node = Node::start(&GATEWAY).unwrap();
    deploy(&node, "a.example", "page");
    pop(&node, "access add a.example /* --login");
    node.stop().unwrap();
    for folder in ["state", "blocks"] {
        std::fs::remove_dir_all(node.repo().join(folder)).unwrap();
    }
    for options in ["", " --preview a"] {
        node.kill();
        node.start_daemon().unwrap();
        assert!(refusal(&node, &format!("site deploy a.example site{options}")).contains("would be public"));
    }
    for line in ["site deploy a.example site --login", "site rm a.example", "site deploy a.example site"] {
        pop(&node, line);
    }
    assert_eq!(status(&node, "a.example/", &[]), 200);
}
