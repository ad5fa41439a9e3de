//! The entries and passwords of sites.

use std::fs;

use pop_testkit::{Node, wait_for};

use super::{add_user, pop, status, visit};
use crate::daemon::TIMEOUT;
use crate::members::{GATEWAY, deploy, join, wait_for_members};

#[test]
fn a_login_covers_all_versions_and_previews_and_outlasts_its_site() {
    let home = Node::start(&GATEWAY).unwrap();
    let eu = join(&home, "eu", &GATEWAY);
    ["first", "second"].iter().for_each(|text| _ = deploy(&home, "a.example", text));
    fs::write(home.file("site/index.html"), "draft").unwrap();
    pop(&home, "site deploy a.example site --preview p");
    pop(&eu, "access add a.example /* --login");
    let guest = add_user(&home, "a.example", "guest");
    for node in [&home, &eu] {
        (0..3).for_each(|_| assert_eq!(visit(node, "a.example/", &[&guest]).text(), "second"));
        assert_eq!(status(node, "a.example/", &[]), 401);
        assert_eq!(visit(node, "p.preview.a.example/", &[&guest]).text(), "draft");
        assert_eq!(status(node, "p.preview.a.example/", &[]), 401);
    }
    for (commands, expected) in [
        (&["site rollback a.example"][..], "first"),
        (&["site promote a.example p"], "draft"),
        (&["site deploy a.example site --no-password"], "draft"),
        (&["site rm a.example", "site deploy a.example site"], "draft"),
    ] {
        commands.iter().for_each(|command| _ = pop(&home, command));
        assert_eq!(visit(&eu, "a.example/", &[&guest]).text(), expected, "{commands:?}");
        assert_eq!(status(&eu, "a.example/", &[]), 401, "{commands:?}");
    }
}

#[test]
fn a_launch_publishes_no_preview() {
    let node = Node::start(&GATEWAY).unwrap();
    deploy(&node, "a.example", "page");
    fs::write(node.file("password"), "a long password").unwrap();
    for (preview, close, open) in [
        ("p", "--login", "access rm a.example /*"),
        ("q", "--password-file password", "site deploy a.example site --no-password"),
    ] {
        pop(&node, &format!("site deploy a.example site {close}"));
        pop(&node, &format!("site deploy a.example site --preview {preview}"));
        let warnings = pop(&node, open)["warnings"].to_string();
        let name = format!("{preview}.preview.a.example");
        assert!(warnings.contains(&name), "{warnings}");
        assert_eq!([status(&node, "a.example/", &[]), status(&node, &format!("{name}/"), &[])], [200, 401]);
    }
    pop(&node, "access rm q.preview.a.example /*");
    assert_eq!(visit(&node, "q.preview.a.example/", &[]).text(), "page");
}

#[test]
fn a_deploy_that_fails_changes_no_entry() {
    let node = Node::start(&GATEWAY).unwrap();
    deploy(&node, "a.example", "page");
    fs::write(node.file("password"), "a long password").unwrap();
    pop(&node, "site deploy b.example site --password-file password");
    fs::write(node.file("site/_redirects"), "/only-one-word").unwrap();
    for (site, flag, expected) in [("a.example", "--login", 200), ("b.example", "--no-password", 401)] {
        node.call(&["site", "deploy", site, "site", flag]).unwrap_err();
        assert_eq!(status(&node, &format!("{site}/"), &[]), expected, "{flag}");
    }
}

#[test]
fn an_entry_applies_to_all_urls_of_its_file_and_a_backup_has_the_users() {
    let node = Node::start(&GATEWAY).unwrap();
    fs::create_dir_all(node.file("site/own")).unwrap();
    for (name, text) in
        [("a.html", "secret"), ("own/index.html", "secret"), ("_redirects", "/en/* /:splat 200")]
    {
        fs::write(node.file("site").join(name), text).unwrap();
    }
    let copies = ["a.html.gz", "a.html.map.br", "own/index.html.zst"];
    copies.iter().for_each(|name| fs::write(node.file("site").join(name), "secret").unwrap());
    deploy(&node, "a.example", "open");
    pop(&node, "access add a.example /own/ --login");
    (0..3).for_each(|_| assert_eq!(status(&node, "a.example/a", &[]), 200));
    pop(&node, "access add a.example /a.html --login");
    let guest = add_user(&node, "a.example", "guest");
    fs::write(node.file("key"), "secret").unwrap();
    fs::create_dir(node.file("content")).unwrap();
    let files = format!("{0}backup --passphrase-file {0}key --content {0}content", node.file("").display());
    pop(&node, &format!("backup {files}"));
    let mut restored = Node::new(&GATEWAY).unwrap();
    pop(&restored, &format!("restore {files}"));
    restored.start_daemon().unwrap();
    pop(&restored, "access user confirm");
    for node in [&node, &restored] {
        wait_for("the site", TIMEOUT, || Ok((status(node, "a.example/", &[]) == 200).then_some(()))).unwrap();
        for url in
            ["a", "en/a", "own/index.html", "own/index", "en/own/"].map(|path| format!("a.example/{path}"))
        {
            (0..3).for_each(|_| assert_eq!(visit(node, &url, &[&guest]).text(), "secret", "{url}"));
            assert_eq!(status(node, &url, &[]), 401, "{url}");
        }
    }
    for url in copies.map(|name| format!("a.example/{name}")) {
        (0..3).for_each(|_| assert_eq!(status(&node, &url, &[&guest]), 200, "{url}"));
        assert_eq!(status(&node, &url, &[]), 401, "{url}");
    }
    pop(&node, "access add a.example /* --login");
    pop(&node, "access add a.example /en/* --public");
    (0..3).for_each(|_| assert_eq!(visit(&node, "a.example/en/", &[&guest]).text(), "open"));
    assert_eq!(status(&node, "a.example/en/", &[]), 401);
    pop(&node, "access add a.example /index.html --public");
    assert_eq!(status(&node, "a.example/en/", &[]), 200);
}

#[test]
fn guesses_of_a_password_stop_only_their_own_address() {
    // For the passwords "a long password" and "b".
    const RIGHT: &str = "authorization: Basic YTphIGxvbmcgcGFzc3dvcmQ=";
    const WRONG: &str = "authorization: Basic YTpi";
    let node = Node::start(&crate::members::BEHIND_PROXY).unwrap();
    deploy(&node, "a.example", "page");
    fs::write(node.file("password"), "a long password").unwrap();
    pop(&node, "site deploy a.example site --password-file password");
    let is_limited =
        || status(&node, "a.example/", &[WRONG]) == 429 && status(&node, "a.example/", &[RIGHT]) == 429;
    assert!((0..100).position(|_| is_limited()).unwrap() >= 20);
    (0..30)
        .for_each(|_| assert_eq!(status(&node, "a.example/", &[RIGHT, "x-forwarded-for: 192.0.2.1"]), 200));
}

#[test]
fn a_removed_user_stays_so_when_the_member_that_has_removed_it_is_removed() {
    let mut home = Node::start(&GATEWAY).unwrap();
    let [mut laptop, mut eu] = ["laptop", "eu"].map(|name| join(&home, name, &GATEWAY));
    wait_for_members(&laptop, 3);
    deploy(&home, "a.example", "page");
    pop(&home, "access add a.example /* --login");
    let guest = add_user(&home, "a.example", "guest");
    home.stop().unwrap();
    pop(&laptop, "access user rm a.example guest");
    [&mut laptop, &mut eu].into_iter().for_each(|node| _ = node.stop().unwrap());
    home.start_daemon().unwrap();
    pop(&home, "cluster remove laptop --force");
    eu.start_daemon().unwrap();
    wait_for("the removal", TIMEOUT, || Ok((status(&home, "a.example/", &[&guest]) == 401).then_some(())))
        .unwrap();
    assert_eq!(status(&eu, "a.example/", &[&guest]), 401);
}

#[test]
fn two_members_that_change_one_path_without_knowing_of_each_other_lose_no_condition() {
    let mut home = Node::start(&crate::members::BEHIND_PROXY).unwrap();
    let mut eu = join(&home, "eu", &crate::members::BEHIND_PROXY);
    deploy(&home, "a.example", "page");
    eu.stop().unwrap();
    pop(&home, "access add a.example /* --login");
    home.stop().unwrap();
    eu.start_daemon().unwrap();
    pop(&eu, "access add a.example /* --deny 192.0.2.1");
    home.start_daemon().unwrap();
    for node in [&home, &eu] {
        let both = || {
            ["x-forwarded-for: 192.0.2.2", "x-forwarded-for: 192.0.2.1"]
                .map(|from| status(node, "a.example/", &[from]))
        };
        wait_for("both entries", TIMEOUT, || Ok((both() == [401, 403]).then_some(()))).unwrap();
    }
    pop(&home, "access rm a.example /* --login --deny 192.0.2.1");
    assert_eq!(visit(&eu, "a.example/", &["x-forwarded-for: 192.0.2.1"]).text(), "page");
}

#[test]
fn a_host_does_not_become_public_with_the_loss_of_the_store() {
    let mut node = Node::start(&GATEWAY).unwrap();
    deploy(&node, "a.example", "page");
    pop(&node, &format!("config set sites a.example={}", node.file("site").display()));
    pop(&node, "access add a.example /* --login");
    pop(&node, "site deploy b.example site --login");
    let is_copied = |name: &&str| node.repo().join("protected-sites").join(name).exists();
    wait_for("the copies", TIMEOUT, || Ok(["a.example", "b.example"].iter().all(is_copied).then_some(())))
        .unwrap();
    node.stop().unwrap();
    fs::remove_dir_all(node.repo().join("state")).unwrap();
    node.command(&["repair", "--accept-loss"]).output().unwrap();
    node.start_daemon().unwrap();
    pop(&node, "site deploy b.example site");
    assert_eq!(["a.example/", "b.example/"].map(|url| status(&node, url, &[])), [401; 2]);
    pop(&node, "access rm b.example /* --login");
    assert_eq!(visit(&node, "b.example/", &[]).text(), "page");
}

#[test]
fn a_site_with_signed_urls_and_a_login_needs_both() {
    let node = Node::start(&GATEWAY).unwrap();
    deploy(&node, "a.example", "page");
    fs::write(node.file("key"), "0123456789abcdef".repeat(4)).unwrap();
    pop(&node, &format!("config set signing_key_file {}", node.file("key").display()));
    pop(&node, "site deploy a.example site --signed");
    pop(&node, "access add a.example /* --login");
    let guest = add_user(&node, "a.example", "guest");
    let signed = pop(&node, "zone sign http://a.example/");
    let url = signed["url"].as_str().unwrap().trim_start_matches("http://");
    assert_eq!(status(&node, url, &[]), 401);
    assert_eq!(status(&node, "a.example/", &[&guest]), 403);
    assert_eq!(visit(&node, url, &[&guest]).text(), "page");
}

#[test]
fn a_member_with_another_signing_key_is_named_before_and_after_the_change() {
    let home = Node::start(&GATEWAY).unwrap();
    let us = join(&home, "us", &GATEWAY);
    let set_key = |node: &Node, letter: &str| {
        fs::write(node.file(letter), letter.repeat(32)).unwrap();
        pop(node, &format!("config set signing_key_file {}", node.file(letter).display()));
    };
    deploy(&home, "a.example", "page");
    set_key(&home, "a");
    let refusal = || home.call(&["site", "deploy", "a.example", "site", "--signed"]).unwrap_err();
    assert!(refusal().assert_code(6).contains("us cannot check signed URLs"));
    set_key(&us, "b");
    assert!(refusal().assert_code(6).contains("us would refuse the URLs that this node signs"));
    set_key(&us, "a");
    pop(&home, "site deploy a.example site --signed");
    set_key(&us, "b");
    assert!(crate::alerts::doctor(&home).contains("their signing keys differ"));
}

#[test]
fn a_login_covers_the_site_and_the_zones_of_a_host_in_either_order() {
    let (origin, _) = super::zones::start_origin();
    let node = Node::start(&GATEWAY).unwrap();
    deploy(&node, "other.example", "page");
    for (host, login_first) in [("a.example", true), ("b.example", false)] {
        let add = format!("zone add {host} --path /api/ --origin {}/{host}/", origin.url());
        let mut commands = [format!("site deploy {host} site --login"), add];
        commands.rotate_left(usize::from(!login_first));
        commands.iter().for_each(|command| _ = pop(&node, command));
        let guest = add_user(&node, host, "guest");
        for url in ["/", "/api/a"].map(|path| format!("{host}{path}")) {
            assert_eq!([status(&node, &url, &[]), status(&node, &url, &[&guest])], [401, 200], "{url}");
        }
    }
}

#[test]
fn a_renamed_host_keeps_its_versions_previews_zones_and_entries() {
    let (origin, _) = super::zones::start_origin();
    let node = Node::start(&GATEWAY).unwrap();
    ["first", "second"].iter().for_each(|text| _ = deploy(&node, "a.example", text));
    deploy(&node, "taken.example", "taken");
    pop(&node, "site deploy a.example site --preview p");
    pop(&node, &format!("zone add a.example --path /api/ --origin {} --login", origin.url()));
    pop(&node, "access add p.preview.a.example /* --login");
    node.call(&["host", "rename", "a.example", "taken.example"]).unwrap_err().assert_code(6);
    assert_eq!(pop(&node, "access list taken.example")["entries"], serde_json::json!([]));
    pop(&node, "host rename a.example b.example");
    let urls = ["a.example/", "a.example/api/a", "b.example/api/a", "p.preview.b.example/"];
    assert_eq!(urls.map(|url| status(&node, url, &[]) / 100), [3, 4, 4, 4]);
    pop(&node, "site rollback b.example");
    assert_eq!(visit(&node, "b.example/", &[]).text(), "first");
    pop(&node, "host rm b.example");
    assert_eq!(pop(&node, "host").as_array().unwrap().len(), 1);
}

#[test]
fn a_login_names_the_pinned_version_that_stays_public() {
    let node = Node::start(&GATEWAY).unwrap();
    let root = deploy(&node, "a.example", "page")["root"].as_str().unwrap().to_owned();
    pop(&node, &format!("pin {root}"));
    assert!(pop(&node, "access add a.example /* --login")["warnings"].to_string().contains(&root));
    assert!(pop(&node, "host").to_string().contains(&root));
    pop(&node, &format!("unpin {root}"));
    assert!(!pop(&node, "host").to_string().contains(&root));
}
