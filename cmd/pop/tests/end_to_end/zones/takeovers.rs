//! No command takes visitors from the zone of another member, unless it is told to.

use pop_testkit::{HttpServer, Node, Reply, http};

use crate::members::{deploy, join};

#[test]
fn each_way_to_a_new_route_needs_the_flag_for_a_name_or_a_path_of_another_member() {
    let origin = HttpServer::start(|_| Reply::ok(b"first".to_vec())).unwrap();
    let first = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    let second = join(&first, "second", &[]);
    for name in ["shop.test", "*.office.test"] {
        first.call(&["zone", "add", name, "--origin", &origin.url(), "--cluster"]).unwrap();
    }
    deploy(&second, "site.test", "second");
    deploy(&second, "old.test", "second");
    let is_first = |host: &str, path: &str| {
        let sent = http::send_to_host(first.gateway().unwrap(), host, path, "");
        sent.unwrap().read_response().unwrap().text() == "first"
    };
    for (command, host, path) in [
        ("zone add shop.test --path /login/ --origin 1 --cluster", "shop.test", "/login/"),
        ("zone add zone.office.test --origin 1 --cluster", "zone.office.test", "/"),
        ("zone add other.test --alias alias.office.test --origin 1 --cluster", "alias.office.test", "/"),
        ("site deploy wiki.office.test site", "wiki.office.test", "/"),
        ("site alias site.test www.office.test", "www.office.test", "/"),
        ("host rename old.test new.office.test", "new.office.test", "/"),
    ] {
        let args = Vec::from_iter(command.split(' '));
        let error = second.call(&args).unwrap_err();
        assert!(
            error.code == Some(6) && error.json.to_string().contains("--take-over"),
            "{command}: {error}"
        );
        assert!(is_first(host, path), "{command}");
        second.call(&[&args[..], &["--take-over"]].concat()).unwrap();
        let is_taken = || Ok((!is_first(host, path)).then_some(()));
        pop_testkit::wait_for(command, crate::daemon::TIMEOUT, is_taken).unwrap();
    }
    second.call(&["site", "deploy", "draft.office.test", "site", "--preview", "one"]).unwrap();
    assert_eq!(second.call(&["site", "promote", "draft.office.test", "one"]).unwrap_err().code, Some(6));
    for command in [
        "site deploy wiki.office.test site",
        "zone add shop.test --path /login/ --timeout 9s",
        "zone add wiki.office.test --path /api/ --origin 1 --cluster",
    ] {
        second.call(&Vec::from_iter(command.split(' '))).unwrap();
    }
}
