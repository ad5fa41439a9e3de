//! Volunteers: the checks of a site's followers, and the lists that its visitors get.

use std::fs;

use pop_testkit::http::{self, HttpResponse};
use pop_testkit::{Node, random_bytes, wait_for};
use serde_json::{Value, json};

use crate::MIB;
use crate::daemon::TIMEOUT;

const SITE: &str = "films.localhost";
const GATEWAY: [&str; 2] = ["--gateway-listen", "127.0.0.1:0"];

fn deploy(owner: &Node, seed: u64) {
    let large = random_bytes(4 * MIB + 5, seed);
    let rules = ("_redirects", &b"/moved.bin /small.bin 302!\n/latest /film.bin 200\n"[..]);
    let headers = ("_headers", &b"/named.bin\n  Content-Disposition: attachment; filename=x\n"[..]);
    fs::create_dir_all(owner.file("site")).unwrap();
    let files = [("index.html", &b"page"[..]), ("small.bin", &large[..2 * MIB]), rules, headers];
    for (name, bytes) in
        files.into_iter().chain(["film.bin", "moved.bin", "named.bin"].map(|name| (name, &large[..])))
    {
        fs::write(owner.file("site").join(name), bytes).unwrap();
    }
    owner.call(&["site", "deploy", SITE, "site"]).unwrap();
}

/// Asks for the list of a path. Each of the `headers` ends with a line break.
fn list(owner: &Node, path: &str, headers: &str) -> HttpResponse {
    get(owner, &format!("/.pop/blocks/{path}"), headers)
}

fn get(owner: &Node, path: &str, headers: &str) -> HttpResponse {
    http::send_to_host(owner.gateway().unwrap(), SITE, path, headers).unwrap().read_response().unwrap()
}

/// Returns the file that the first volunteer sends for the blocks of a list, and the list.
fn fetch_from_volunteer(owner: &Node) -> (Vec<u8>, Value) {
    let has_blocks =
        || Ok(Some(list(owner, "film.bin", "").json()?).filter(|list| list["blocks"].is_array()));
    let list = wait_for("a volunteer", TIMEOUT, has_blocks).unwrap();
    let address = list["volunteers"][0].as_str().unwrap().strip_prefix("http://").unwrap();
    let fetch = |block: &Value| {
        let [hash, root] = [&block[0], &list["root"]].map(|text| text.as_str().unwrap());
        http::get(address, &format!("/ipfs/f01551220{hash}?format=raw&root={root}")).unwrap().expect_ok()
    };
    (list["blocks"].as_array().unwrap().iter().flat_map(fetch).collect(), list)
}

/// Starts an owner with a site, and a follower with these flags.
fn start_pair(flags: &[&str]) -> [Node; 2] {
    let [owner, follower] = [&[][..], flags].map(|flags| {
        let mut node = Node::new(&[&GATEWAY[..], flags].concat()).unwrap().closed();
        node.start_daemon().unwrap();
        node
    });
    deploy(&owner, 1);
    assert_eq!(list(&owner, "film.bin", "").head.status, 404);
    let invited = owner.call(&["community", "invite", SITE]).unwrap();
    follower.call(&["follow", invited["invitation"].as_str().unwrap(), "--space", "20MiB"]).unwrap();
    [owner, follower]
}

#[test]
fn a_follower_delivers_the_large_files_of_each_version_until_the_site_is_protected() {
    let [owner, follower] = start_pair(&[]);
    let (bytes, whole) = fetch_from_volunteer(&owner);
    assert!(bytes == random_bytes(4 * MIB + 5, 1));
    let has_counted = || {
        let delivered = follower.call(&["follow", "list"])?["follows"][0]["delivered"].as_u64();
        Ok((delivered > Some(4 << 20)).then_some(()))
    };
    wait_for("the delivered bytes", TIMEOUT, has_counted).unwrap();
    let rest = list(&owner, "latest", "Pop-Offset: 3200000\r\n").json().unwrap();
    assert_eq!(
        (&rest["start"], &rest["blocks"]),
        (&json!(3 * MIB), &json!(whole["blocks"].as_array().unwrap()[3..]))
    );
    let plain = ["small.bin", "moved.bin", "named.bin", "missing.bin", "_headers", ""].map(|path| (path, ""));
    for (path, headers) in plain.into_iter().chain([("film.bin", "Sec-GPC: 1\r\n")]) {
        assert_eq!(list(&owner, path, headers).json().unwrap(), json!({ "volunteers": [] }), "{path}");
    }

    deploy(&owner, 2);
    assert!(fetch_from_volunteer(&owner).0 == random_bytes(4 * MIB + 5, 2));
    owner.call(&["access", "add", SITE, "/film.bin", "--rate", "3/min"]).unwrap();
    assert_eq!(list(&owner, "film.bin", "").json().unwrap(), json!({ "volunteers": [] }));
    owner.call(&["access", "add", SITE, "/other/*", "--allow", "192.0.2.1"]).unwrap();
    assert_eq!(list(&owner, "film.bin", "").head.status, 404);
    assert_eq!(owner.call(&["community", "list"]).unwrap()[0]["volunteers"], json!([]));
}

#[test]
fn a_begun_file_outlasts_deploys_until_its_owner_withdraws_it() {
    let withdrawals: [&[&str]; 4] = [
        &["site", "rm", SITE, "--file", "film.bin"],
        &["site", "deploy", SITE, "site", "--no-fallback"],
        &["access", "add", SITE, "/other/*", "--allow", "192.0.2.1"],
        &["name", "remove", SITE],
    ];
    for withdrawal in withdrawals {
        let [owner, _follower] = start_pair(&[]);
        let (bytes, begun) = fetch_from_volunteer(&owner);
        let url = begun["file"].as_str().unwrap();
        deploy(&owner, 2);
        fs::remove_file(owner.file("site/film.bin")).unwrap();
        owner.call(&["site", "deploy", SITE, "site"]).unwrap();
        let rest = get(&owner, url, "Range: bytes=3000000-\r\n");
        assert!(rest.head.status == 206 && rest.body == bytes[3_000_000..]);
        assert_eq!(rest.head.header("cache-control"), Some("no-store"));
        let guessed = format!("/.pop/files/{}/film.bin", begun["cid"].as_str().unwrap());
        for path in ["/film.bin", &guessed, &url.replace("film.bin", "small.bin")] {
            assert_eq!(get(&owner, path, "").head.status, 404, "{path}");
        }
        owner.call(withdrawal).unwrap();
        let is_gone = || Ok((get(&owner, url, "Range: bytes=0-0\r\n").head.status == 404).then_some(()));
        wait_for(&format!("404 after {withdrawal:?}"), TIMEOUT, is_gone).unwrap();
    }
}

#[test]
fn a_withdrawn_file_does_not_return() {
    let rule = ["site", "deploy", SITE, "site"];
    let steps: [&[&[&str]]; 3] = [
        &[&["site", "rollback", SITE, "1"], &["site", "deploy", SITE, "site", "--no-fallback"]],
        &[&rule],
        &[
            &["name", "remove", SITE],
            &["name", "publish", "--site", SITE, "--key", "new"],
            &["community", "invite", "new"],
        ],
    ];
    for commands in steps {
        let [owner, _follower] = start_pair(&[]);
        deploy(&owner, 2);
        let begun = fetch_from_volunteer(&owner).1;
        deploy(&owner, 1);
        if commands == [rule] {
            fs::write(owner.file("site/_redirects"), "/film.bin /index.html 410!\n").unwrap();
        }
        commands.iter().for_each(|command| _ = owner.call(command).unwrap());
        let is_gone = || {
            let has_invitation = list(&owner, "small.bin", "").head.status == 200;
            let status = get(&owner, begun["file"].as_str().unwrap(), "Range: bytes=0-0\r\n").head.status;
            Ok((has_invitation && status == 404).then_some(()))
        };
        wait_for(&format!("404 after {commands:?}"), TIMEOUT, is_gone).unwrap();
    }
}

#[test]
fn a_follower_that_fails_its_check_is_not_named() {
    let [owner, _follower] = start_pair(&["--price", "1 FIL/GiB"]);
    // A check before the copy is complete has another result.
    let is_refused = || {
        let problem = owner.call(&["community", "list"])?[0]["volunteers"][0]["problem"].clone();
        Ok((problem == "its gateway answers with status 402").then_some(()))
    };
    wait_for("a check with status 402", TIMEOUT, is_refused).unwrap();
    assert_eq!(list(&owner, "film.bin", "").json().unwrap(), json!({ "volunteers": [] }));
}

#[test]
fn a_removed_file_leaves_the_volunteers_until_the_next_deploy() {
    let [owner, follower] = start_pair(&[]);
    fetch_from_volunteer(&owner);
    owner.call(&["site", "rm", SITE, "--file", "index.html"]).unwrap();
    let is_empty = || Ok((follower.call(&["list"])? == json!([])).then_some(()));
    wait_for("the end of the copy", TIMEOUT, is_empty).unwrap();
    deploy(&owner, 2);
    assert!(fetch_from_volunteer(&owner).0 == random_bytes(4 * MIB + 5, 2));
}
