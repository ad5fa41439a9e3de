//! Protected sites stay protected, and leaked files can be removed.

mod copies;
mod damage;
mod deny_list;
mod directories;
mod sequences;
mod unlisted;

use super::durability::{cluster_folder, connect, start_cluster, start_member};
use super::*;
use crate::dashboard::Login;

const PREVIEW: &str = "pr-1.preview.www.example";
/// The header for the user `a` with the password `twelve letters`.
const LOGIN: &str = "\r\nAuthorization: Basic YTp0d2VsdmUgbGV0dGVycw==";
const LEAK: &str = "docs/pay.csv";

fn call(node: &Node, line: &str) -> Value {
    node.call(&line.replace("SITE", SITE).split(' ').collect::<Vec<_>>()).unwrap()
}

/// Returns one member of each entry of a list.
fn column(list: &Value, name: &str) -> Value {
    list.as_array().unwrap().iter().map(|entry| entry[name].clone()).collect()
}

fn fetch(node: &Node, host: &str, path: &str, headers: &str) -> HttpResponse {
    request_for(host, node.gateway().unwrap(), &format!("GET {path} HTTP/1.1{headers}"), b"")
}

fn status(node: &Node, host: &str, path: &str) -> u16 {
    fetch(node, host, path, "").head.status
}

/// Returns a text that is long enough to be compressed.
fn secret() -> String {
    "name,salary\n".repeat(100)
}

/// Deploys a version with the leaked file, and returns the path of that file below `/ipfs/`.
fn deploy_leak(node: &Node, version: u32, options: &str) -> String {
    build(node, version, &[(LEAK, &secret())]);
    let deployed = call(node, format!("site deploy SITE dist {options}").trim_end());
    format!("/ipfs/{}/{LEAK}", deployed["root"].as_str().unwrap())
}

/// Starts a node whose site has a public version 1, and a version 2 with a password.
fn start_protected() -> Node {
    let node = Node::start(&GATEWAY).unwrap();
    deploy(&node, 1);
    fs::write(node.file("password"), "twelve letters").unwrap();
    build(&node, 2, &[]);
    call(&node, "site deploy SITE dist --password-file password");
    node
}

fn assert_protected_first_version(node: &Node) {
    assert_eq!((status(node, SITE, "/"), fetch(node, SITE, "/", LOGIN).text()), (401, "1".to_owned()));
    assert_eq!(fetch(node, SITE, "/js/app.1.js", LOGIN).text(), script(1));
}

#[test]
fn a_rollback_on_the_dashboard_keeps_the_password_and_shows_its_warnings() {
    let node = start_protected();
    let login = Login::new(&call(&node, "dashboard")["url"]);
    let page = login.send(&format!("GET /view?site={SITE}")).text();
    assert!(
        [">password<", ">public<", "keeps its password"].iter().all(|text| page.contains(text)),
        "{page}"
    );
    assert!(login.send("GET /view?page=content").text().contains(">password<"));
    let answer = login.send(&format!("POST /rollback?site={SITE}&version=1"));
    assert!(answer.text().contains("Warning: www.example still needs its password"), "{}", answer.text());
    assert_eq!(answer.head.header("pop-warnings"), Some("1"));
    assert_protected_first_version(&node);
    deploy(&node, 4);
    assert_eq!(status(&node, SITE, "/"), 401, "the next deploy keeps it too");

    let origin = pop_testkit::HttpServer::start(|_| pop_testkit::Reply::status(200)).unwrap();
    call(&node, &format!("zone add zone.example --origin {}", origin.url()));
    let answer = login.send("POST /purge-path?zone=zone.example&path=/s/*.png").text();
    assert!(!answer.contains("purged") && answer.contains("only a final * is a wildcard"), "{answer}");
}

#[test]
fn only_a_deploy_makes_a_protected_site_public() {
    let node = start_protected();
    call(&node, "site deploy SITE dist --preview pr-1");
    let refused = node.call(&["site", "rollback", SITE, "--public"]).unwrap_err();
    refused.assert_code(2);
    assert!(refused.json.to_string().contains("--no-password"), "{refused}");
    call(&node, "site rollback SITE");
    assert_protected_first_version(&node);
    assert_eq!(
        column(&call(&node, "site history SITE"), "access"),
        json!(["password", "password", "public"])
    );
    let warnings = call(&node, "site deploy SITE dist --no-password")["warnings"].to_string();
    assert!(warnings.contains("is public again") && served(&node) == 2, "{warnings}");
    assert_eq!(column(&call(&node, "site list"), "access"), json!(["password", "public"]));
}

#[test]
fn a_public_site_with_the_name_of_a_protected_preview_gets_a_warning() {
    let warnings = call(&start_protected(), &format!("site deploy {PREVIEW} dist"))["warnings"].to_string();
    assert!(warnings.contains("is public, because it is a site of its own"), "{warnings}");
}

#[test]
fn the_removal_of_a_version_names_the_versions_and_previews_with_its_files() {
    let node = Node::start(&GATEWAY).unwrap();
    deploy_leak(&node, 1, "");
    deploy_leak(&node, 2, "--preview pr-1");
    call(&node, "site promote SITE pr-1");
    deploy(&node, 3);
    assert_eq!(
        call(&node, "site rm SITE 2")["warnings"],
        json!([
            format!("version 1 of {SITE} still has what the current version lacks: {LEAK}"),
            format!(
                "version 1 of the preview {PREVIEW} still has all files of the removed version, with {LEAK}, js/app.2.js"
            ),
            format!("`pop site rm {SITE} --file PATH` removes a file from all versions and previews"),
        ])
    );
}

#[test]
fn a_removed_file_is_served_by_no_member_under_any_address() {
    let (_folder, mut members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    let first = &members[0];
    let mut by_cid = vec![deploy_leak(first, 9, "--preview gone")];
    call(first, "site rm gone.preview.SITE");
    for (version, options) in [(2, ""), (3, ""), (7, "--preview pr-1"), (8, "--preview pr-1")] {
        by_cid.push(deploy_leak(first, version, options));
    }
    for encoding in ["identity", "br", "gzip"] {
        let response = fetch(first, SITE, &format!("/{LEAK}"), &format!("\r\nAccept-Encoding: {encoding}"));
        by_cid.push(format!("/ipfs/{}", response.head.header("etag").unwrap().trim_matches('"')));
    }
    // The second response is a prepared one.
    by_cid.iter().chain(&by_cid).for_each(|path| assert_eq!(status(first, "127.0.0.1", path), 200, "{path}"));

    let removal = call(&members[1], &format!("site rm SITE --file /{LEAK}"));
    assert_eq!(column(&removal["rewritten"], "version"), json!([3, 2, 2]), "{removal}");
    assert_eq!(json!([removal["warnings"], removal["missing"]]), json!([[], []]));
    for member in &members {
        assert_eq!([SITE, PREVIEW].map(|host| status(member, host, &format!("/{LEAK}"))), [404; 2]);
        assert_eq!((served(member), fetch(member, PREVIEW, "/", "").text()), (3, "8".to_owned()));
        for path in &by_cid {
            wait_for(path, TIMEOUT, || Ok((status(member, "127.0.0.1", path) != 200).then_some(()))).unwrap();
        }
    }
    members[0].kill();
    members[0].start_daemon().unwrap();
    call(&members[1], "site rollback SITE 2");
    assert_eq!((served(&members[1]), status(&members[1], SITE, &format!("/{LEAK}"))), (2, 404));
    assert!(by_cid.iter().all(|path| status(&members[0], "127.0.0.1", path) != 200));
    members[1].call(&["site", "rm", SITE, "--file", LEAK]).unwrap_err().assert_code(4);
}

#[test]
fn the_removal_of_a_file_ends_the_fallback_and_names_what_keeps_its_bytes() {
    let folder = cluster_folder();
    let node =
        start_member(&folder, "0", &["--backing-store", folder.path().join("store").to_str().unwrap()]);
    build(&node, 1, &[(LEAK, &secret()), ("docs/pay.csv.gz", "packed"), ("copy.txt", &secret())]);
    let root = call(&node, "site deploy SITE dist")["root"].as_str().unwrap().to_owned();
    deploy(&node, 2);
    assert_eq!(status(&node, SITE, "/js/app.1.js"), 200);
    node.call(&["site", "rm", SITE, "--file", "docs"]).unwrap_err().assert_code(4);
    let warnings = call(&node, &format!("site rm SITE --file {LEAK}"))["warnings"].to_string();
    for text in
        ["version 1 of www.example has the same bytes as copy.txt", "stays public as /ipfs/", "seven days"]
    {
        assert!(warnings.contains(text), "{warnings}");
    }
    assert_eq!(status(&node, SITE, "/js/app.1.js"), 404);
    assert_ne!(status(&node, "127.0.0.1", &format!("/ipfs/{root}/{LEAK}")), 200);
    call(&node, "site rollback SITE");
    assert_eq!(
        ["/docs/pay.csv", "/docs/pay.csv.gz", "/copy.txt"].map(|path| status(&node, SITE, path)),
        [404, 404, 200]
    );
    let warnings = call(&node, "site rm SITE --file copy.txt")["warnings"].to_string();
    assert!(!warnings.contains("stays public"), "{warnings}");
}

#[test]
fn a_file_is_removed_from_protected_versions_and_older_ones_are_dropped() {
    let node = start_protected();
    (3..=8).for_each(|version| _ = deploy_leak(&node, version, ""));
    let removal = call(&node, &format!("site rm SITE --file {LEAK}"));
    assert_eq!(column(&removal["rewritten"], "version"), json!([8, 7, 6, 5, 4]), "{removal}");
    assert_eq!(column(&removal["removed"], "version"), json!([3]), "{removal}");
    for version in [8, 4] {
        call(&node, &format!("site rollback SITE {version}"));
        assert_eq!(
            (status(&node, SITE, "/"), fetch(&node, SITE, "/", LOGIN).text()),
            (401, version.to_string())
        );
        assert_eq!(fetch(&node, SITE, &format!("/{LEAK}"), LOGIN).head.status, 404);
    }
}

#[test]
fn the_same_command_finishes_a_removal_after_a_crash() {
    let mut node = Node::start(&GATEWAY).unwrap();
    let mut by_cid: Vec<_> = (1..=4).map(|version| deploy_leak(&node, version, "")).collect();
    by_cid.extend((0..8).map(|number| deploy_leak(&node, 10 + number, &format!("--preview pr-{number}"))));
    let arguments = ["site", "rm", SITE, "--file", LEAK];
    let mut removal = node.command(&arguments).stderr(std::process::Stdio::null()).spawn().unwrap();
    while status(&node, SITE, &format!("/{LEAK}")) == 200 && removal.try_wait().unwrap().is_none() {}
    node.kill();
    removal.wait().unwrap();
    node.start_daemon().unwrap();
    assert_eq!((served(&node), status(&node, SITE, &format!("/{LEAK}"))), (4, 404));
    // The first run may have been faster than the kill.
    if let Err(error) = node.call(&arguments) {
        error.assert_code(4);
    }
    for path in &by_cid {
        wait_for(path, TIMEOUT, || Ok((status(&node, "127.0.0.1", path) != 200).then_some(()))).unwrap();
    }
    call(&node, "site rollback SITE");
    assert_eq!((served(&node), status(&node, SITE, &format!("/{LEAK}"))), (3, 404));
}

#[test]
fn a_member_that_has_deployed_without_knowing_of_a_password_asks_for_it_once_it_knows() {
    let (_folder, mut members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    members[1].stop().unwrap();
    fs::write(members[0].file("password"), "twelve letters").unwrap();
    build(&members[0], 2, &[]);
    call(&members[0], "site deploy SITE dist --password-file password");
    members[0].stop().unwrap();
    members[1].start_daemon().unwrap();
    deploy(&members[1], 3);
    assert_eq!(served(&members[1]), 3);
    members[0].start_daemon().unwrap();
    connect(&members[0], &members[1..]);
    for member in &members {
        let is_protected = || Ok((status(member, SITE, "/") == 401).then_some(()));
        wait_for("the password", TIMEOUT, is_protected).unwrap();
        let is_stored = || Ok((call(member, "site list")[0]["stored"] == true).then_some(()));
        wait_for("the protected files", TIMEOUT, is_stored).unwrap();
        assert_eq!(fetch(member, SITE, "/", LOGIN).text(), "2");
    }
}

#[test]
fn a_file_that_only_a_removed_preview_had_is_removed_from_any_member() {
    let (_folder, members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    for (version, member) in (2..).zip(&members) {
        // The bytes that an earlier round has removed would vanish with the preview.
        build(&members[0], version, &[(LEAK, &format!("{version}{}", secret()))]);
        let deployed = call(&members[0], "site deploy SITE dist --preview pr-1");
        let path = format!("/ipfs/{}/{LEAK}", deployed["root"].as_str().unwrap());
        call(&members[0], &format!("site rm {PREVIEW}"));
        assert_eq!(status(&members[0], "127.0.0.1", &path), 200);
        // Only the member that has deployed the preview can report the file.
        assert_eq!(member.call(&["site", "rm", SITE, "--file", LEAK]).is_ok(), version == 2);
        let is_gone = || Ok((status(&members[0], "127.0.0.1", &path) != 200).then_some(()));
        wait_for(&path, TIMEOUT, is_gone).unwrap();
    }
}

#[test]
fn other_bytes_of_a_removed_preview_at_the_same_path_are_removed_too() {
    let node = Node::start(&GATEWAY).unwrap();
    build(&node, 1, &[(LEAK, "a draft")]);
    call(&node, "site deploy SITE dist");
    let path = deploy_leak(&node, 2, "--preview pr-1");
    call(&node, &format!("site rm {PREVIEW}"));
    assert_eq!(call(&node, &format!("site rm SITE --file {LEAK}"))["warnings"], json!([]));
    assert_ne!(status(&node, "127.0.0.1", &path), 200);
}

#[test]
fn a_rollback_on_a_member_that_has_missed_the_removal_of_a_file_does_not_keep_it() {
    let (_folder, mut members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    let by_cid = deploy_leak(&members[0], 2, "");
    deploy_leak(&members[0], 3, "");
    members[1].stop().unwrap();
    call(&members[0], &format!("site rm SITE --file {LEAK}"));
    members[0].stop().unwrap();
    members[1].start_daemon().unwrap();
    call(&members[1], "site rollback SITE");
    assert_eq!(status(&members[1], SITE, &format!("/{LEAK}")), 200);
    members[0].start_daemon().unwrap();
    connect(&members[0], &members[1..]);
    for member in &members {
        let is_gone = || {
            let has_switched =
                get(member, "/").text() == "2" && status(member, SITE, &format!("/{LEAK}")) == 404;
            Ok((has_switched && status(member, "127.0.0.1", &by_cid) != 200).then_some(()))
        };
        wait_for("the removal", TIMEOUT, is_gone).unwrap();
    }
}

#[test]
fn a_removal_that_succeeds_beside_one_on_another_member_leaves_the_file_under_no_cid() {
    let (_folder, members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    let mut successes = 0;
    for round in 0..6 {
        let site = format!("round-{round}.example");
        let names = ["a.txt", "b.txt"];
        let texts = names.map(|name| format!("{name} of {site}"));
        build(&members[0], round, &[(names[0], &texts[0]), (names[1], &texts[1])]);
        call(&members[0], &format!("site deploy {site} dist"));
        let by_cid = names.map(|name| {
            let response = fetch(&members[0], &site, &format!("/{name}"), "");
            format!("/ipfs/{}", response.head.header("etag").unwrap().trim_matches('"'))
        });
        let succeeded = std::thread::scope(|scope| {
            let remove = |at: usize| {
                let command = ["site", "rm", &site, "--file", names[at]];
                let member = &members[at];
                scope.spawn(move || member.call(&command).is_ok())
            };
            [0, 1].map(remove).map(|thread| thread.join().unwrap())
        });
        for (path, _) in by_cid.iter().zip(succeeded).filter(|(_, has_succeeded)| *has_succeeded) {
            successes += 1;
            let is_gone =
                || Ok(members.iter().all(|member| status(member, "127.0.0.1", path) != 200).then_some(()));
            wait_for(path, TIMEOUT, is_gone).unwrap();
        }
    }
    assert!(successes > 0);
}

/// Runs a command on each of two members while the other is stopped, and then connects them.
fn run_apart(members: &mut [Node], first: &str, second: &str) {
    members[1].stop().unwrap();
    call(&members[0], first);
    members[0].stop().unwrap();
    members[1].start_daemon().unwrap();
    call(&members[1], second);
    members[0].start_daemon().unwrap();
    connect(&members[0], &members[1..]);
}

#[test]
fn a_promote_on_a_member_that_has_missed_the_removal_of_a_file_does_not_publish_it() {
    let (_folder, mut members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    let by_cid = deploy_leak(&members[0], 2, "--preview pr-1");
    run_apart(&mut members, &format!("site rm SITE --file {LEAK}"), "site promote SITE pr-1");
    for member in &members {
        let is_gone = || {
            let has_switched =
                get(member, "/").text() == "1" && status(member, SITE, &format!("/{LEAK}")) == 404;
            Ok((has_switched && status(member, "127.0.0.1", &by_cid) != 200).then_some(()))
        };
        wait_for("the removal", TIMEOUT, is_gone).unwrap();
    }
}

#[test]
fn a_public_deploy_beside_a_first_ban_is_served_encrypted() {
    let commands = ["site deploy SITE dist", "access add SITE /* --deny 192.0.2.9"];
    for deployer in [0, 1] {
        let (_folder, mut members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
        build(&members[deployer], 2, &[]);
        run_apart(&mut members, commands[deployer], commands[1 - deployer]);
        for member in &members {
            let has_both = || {
                let is_encrypted = call(member, "site list")[0]["version"] == 4;
                Ok((is_encrypted && get(member, "/").text() == "2").then_some(()))
            };
            wait_for("the new files", TIMEOUT, has_both).unwrap();
            assert!(!column(&call(member, "site history SITE"), "access").to_string().contains("public"));
        }
    }
}

#[test]
fn a_deploy_on_a_member_that_has_missed_a_new_password_gets_it() {
    let (_folder, mut members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    fs::write(members[0].file("old"), "a revoked password").unwrap();
    fs::write(members[0].file("new"), "twelve letters").unwrap();
    build(&members[0], 1, &[]);
    build(&members[1], 2, &[]);
    call(&members[0], "site deploy SITE dist --password-file old");
    run_apart(&mut members, "site deploy SITE dist --password-file new", "site deploy SITE dist");
    for member in &members {
        let has_both = || Ok((fetch(member, SITE, "/", LOGIN).text() == "2").then_some(()));
        wait_for("the new files behind the new password", TIMEOUT, has_both).unwrap();
    }
}

#[test]
fn a_site_that_a_conflict_leaves_without_a_version_keeps_its_names() {
    let (_folder, mut members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    build(&members[0], 2, &[("k.txt", "k"), ("j.txt", "j")]);
    call(&members[0], "site deploy shop.example dist");
    call(&members[0], "site alias shop.example store.example");
    run_apart(&mut members, "site rm shop.example --file k.txt", "site rm shop.example --file j.txt");
    for member in &members {
        let is_refused = || Ok((status(member, "shop.example", "/") == 503).then_some(()));
        wait_for("the refusal", TIMEOUT, is_refused).unwrap();
        assert_eq!(status(member, "store.example", "/"), 503);
        let warnings = member.command(&["site", "list"]).output().unwrap().stderr;
        assert!(String::from_utf8(warnings).unwrap().contains("shop.example serves nothing"));
    }
}

#[test]
fn a_site_that_is_protected_again_keeps_only_the_previews_with_the_same_password() {
    let node = start_protected();
    call(&node, "site deploy SITE dist --preview pr-1");
    for (password, expected) in [("twelve letters", 200), ("thirteen letters", 404)] {
        call(&node, "site deploy SITE dist --no-password");
        fs::write(node.file("password"), password).unwrap();
        let warnings = call(&node, "site deploy SITE dist --password-file password")["warnings"].to_string();
        assert_eq!(warnings.contains(&format!("removed {PREVIEW}")), expected == 404, "{warnings}");
        assert_eq!(fetch(&node, PREVIEW, "/", LOGIN).head.status, expected);
    }
}

#[test]
fn no_member_falls_back_to_a_public_version_when_the_protected_version_is_removed() {
    let (_folder, mut members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    fs::write(members[0].file("password"), "twelve letters").unwrap();
    let files = [("k.txt", "k"), ("j.txt", "j")];
    build(&members[0], 2, &files);
    call(&members[0], "site deploy SITE dist --password-file password");
    // Each removal deletes the version that the other has written, so only the public version 1 remains.
    run_apart(&mut members, "site rm SITE --file k.txt", "site rm SITE --file j.txt");
    for member in &members {
        wait_for("the refusal", TIMEOUT, || Ok((status(member, SITE, "/") == 503).then_some(()))).unwrap();
    }
    build(&members[1], 3, &[]);
    call(&members[1], "site deploy SITE dist");
    for member in &members {
        let is_served = || Ok((fetch(member, SITE, "/", LOGIN).text() == "3").then_some(()));
        wait_for("the next deploy", TIMEOUT, is_served).unwrap();
        assert_eq!(status(member, SITE, "/"), 401);
    }
}

#[test]
fn the_removal_of_a_file_that_another_site_keeps_names_the_cids_of_its_variants() {
    let node = Node::start(&GATEWAY).unwrap();
    deploy_leak(&node, 1, "");
    build(&node, 2, &[(LEAK, &secret())]);
    call(&node, "site deploy other.example dist");
    let cids = ["identity", "br", "gzip"].map(|encoding| {
        let response = fetch(&node, SITE, &format!("/{LEAK}"), &format!("\r\nAccept-Encoding: {encoding}"));
        response.head.header("etag").unwrap().trim_matches('"').to_owned()
    });
    let removal = call(&node, &format!("site rm SITE --file {LEAK}"));
    let named = removal["cids"].as_array().unwrap();
    let advice = removal["warnings"].as_array().unwrap().last().unwrap().as_str().unwrap();
    assert!(named.len() == 3 && advice.contains("gateway_deny_file"), "{removal}");
    for cid in &cids {
        assert!(named.contains(&json!(cid)) && advice.contains(cid), "{cid}: {removal}");
    }
}

#[test]
fn a_password_that_cannot_be_stored_is_reported_with_the_command_that_closes_the_site() {
    let node = Node::start(&[&GATEWAY[..], &["--capacity", "16MiB"]].concat()).unwrap();
    deploy(&node, 1);
    fs::write(node.file("password"), "twelve letters").unwrap();
    // The encryption makes the equal blocks differ, so they exceed the capacity.
    build(&node, 2, &[("large.bin", &"x".repeat(20 << 20))]);
    let protect = ["site", "deploy", SITE, "dist", "--password-file", "password"];
    let message = node.call(&protect).unwrap_err().assert_code(8);
    assert!(message.contains("www.example is still public: "), "{message}");
    assert_eq!(served(&node), 1);
}
