//! A leaked file is removed although a version is damaged.

use pop_testkit::flip_bit;

use super::*;

const REMOVE: [&str; 5] = ["site", "rm", SITE, "--file", LEAK];

/// Deploys a version with the leaked file, and returns the paths of that file below `/ipfs/`. Each of these texts is in one
/// block: `other file N` in a file, `beside-N` in another directory, `near-N` in the directory of the leaked file, and
/// `top-N` in the root. All versions share `_headers`.
fn deploy_marked(node: &Node, version: u32) -> [String; 2] {
    let secret = secret();
    let other = format!("other file {version}");
    let [beside, near, top] = ["sub/beside", "docs/near", "top"].map(|name| format!("{name}-{version}"));
    let files = [
        (LEAK, secret.as_str()),
        ("other.txt", other.as_str()),
        (beside.as_str(), "x"),
        (near.as_str(), "x"),
        (top.as_str(), "x"),
        ("_headers", "/*\n  X-Frame-Options: DENY\n"),
    ];
    build(node, version, &files);
    let deployed = call(node, "site deploy SITE dist");
    let response = fetch(node, SITE, &format!("/{LEAK}"), "\r\nRange: bytes=0-0");
    // `_headers` adds a dot and a hash to the tag.
    let cid = response.head.header("etag").unwrap().trim_matches('"').split('.').next().unwrap();
    let paths = [format!("/ipfs/{}/{LEAK}", deployed["root"].as_str().unwrap()), format!("/ipfs/{cid}")];
    for path in &paths {
        assert_eq!(status(node, "127.0.0.1", path), 200, "{path}");
    }
    paths
}

/// Damages the block with a text. The node does not know of that yet.
fn damage(node: &mut Node, text: &str) {
    node.stop().unwrap();
    flip_bit(node.repo(), text.as_bytes()).unwrap();
    node.start_daemon().unwrap();
}

/// Removes the file from two versions after damaging the block with a text, checks that no address serves the file, and
/// returns the result of the command.
fn remove_after_damage(node: &mut Node, text: &str) -> Value {
    let by_cid = [deploy_marked(node, 1), deploy_marked(node, 2)].concat();
    damage(node, text);
    let removal = node.call(&REMOVE).unwrap();
    assert_ne!(status(node, SITE, &format!("/{LEAK}")), 200, "{text}: {removal}");
    for path in &by_cid {
        assert_ne!(status(node, "127.0.0.1", path), 200, "{text}: {path}: {removal}");
    }
    node.call(&REMOVE).unwrap_err().assert_code(4);
    removal
}

/// Returns the numbers of the rewritten versions, and those of the removed ones.
fn numbers(removal: &Value) -> Value {
    json!([column(&removal["rewritten"], "version"), column(&removal["removed"], "version")])
}

#[test]
fn the_current_version_loses_its_damaged_files_with_the_leaked_one() {
    for (text, lost) in [("other file 2", "other.txt"), ("beside-2", "sub"), ("near-2", "docs")] {
        let mut node = Node::start(&GATEWAY).unwrap();
        let removal = remove_after_damage(&mut node, text);
        assert_eq!(numbers(&removal), json!([[2, 1], []]), "{text}: {removal}");
        let warning = format!("{SITE} lacks its damaged files until you deploy again: {lost}");
        assert_eq!(removal["warnings"], json!([warning]));
        assert_eq!(served(&node), 2);
    }
}

#[test]
fn a_damaged_earlier_version_is_removed_as_a_whole() {
    for text in ["other file 1", "beside-1", "near-1", "top-1"] {
        let mut node = Node::start(&GATEWAY).unwrap();
        let removal = remove_after_damage(&mut node, text);
        assert_eq!(numbers(&removal), json!([[2], [1]]), "{text}: {removal}");
        assert_eq!(served(&node), 2);
    }
}

#[test]
fn an_earlier_version_takes_the_place_of_a_current_one_that_cannot_be_rewritten() {
    let mut node = Node::start(&GATEWAY).unwrap();
    let removal = remove_after_damage(&mut node, "top-2");
    assert_eq!(numbers(&removal), json!([[1], [2]]), "{removal}");
    assert!(removal["warnings"].to_string().contains("serves version 1 until you deploy again"), "{removal}");
    wait_for("version 1", TIMEOUT, || Ok((get(&node, "/").text() == "1").then_some(()))).unwrap();
}

#[test]
fn a_site_whose_rules_are_damaged_serves_nothing_until_the_next_deploy() {
    let mut node = Node::start(&GATEWAY).unwrap();
    let removal = remove_after_damage(&mut node, "X-Frame-Options");
    assert_eq!(numbers(&removal), json!([[], [1, 2]]), "{removal}");
    assert!(removal["warnings"].to_string().contains("serves nothing until you deploy again"), "{removal}");
    wait_for("the refusal", TIMEOUT, || Ok((status(&node, SITE, "/") == 503).then_some(()))).unwrap();
    deploy(&node, 3);
    assert_eq!(served(&node), 3);
}

#[test]
fn a_file_that_only_an_unreadable_version_can_have_is_not_reported_as_absent() {
    let mut node = Node::start(&GATEWAY).unwrap();
    deploy_marked(&node, 1);
    deploy(&node, 2);
    damage(&mut node, "near-1");
    let message = node.call(&REMOVE).unwrap_err().assert_code(8);
    assert!(message.contains("still public: this node cannot read version 1 of"), "{message}");
    call(&node, "site rm SITE 1");
    node.call(&REMOVE).unwrap_err().assert_code(4);
}

#[test]
fn a_protected_site_that_serves_nothing_can_lose_its_public_version() {
    let mut node = Node::start(&GATEWAY).unwrap();
    deploy_leak(&node, 1, "");
    fs::write(node.file("password"), "twelve letters").unwrap();
    let protected = call(&node, "site deploy SITE dist --password-file password");
    let top = format!("/ipfs/{}?format=raw", protected["root"].as_str().unwrap());
    let top = fetch(&node, "127.0.0.1", &top, "").expect_ok();
    node.stop().unwrap();
    flip_bit(node.repo(), &top).unwrap();
    node.start_daemon().unwrap();
    node.call(&REMOVE).unwrap();
    let versions = call(&node, "site history SITE");
    let public = format!("/ipfs/{}/index.html", versions[0]["root"].as_str().unwrap());
    assert_eq!(status(&node, "127.0.0.1", &public), 200);

    let warnings = call(&node, "site rm SITE 1")["warnings"].to_string();
    assert!(warnings.contains("serves nothing until you deploy again"), "{warnings}");
    assert_ne!(status(&node, "127.0.0.1", &public), 200);
    wait_for("the refusal", TIMEOUT, || Ok((status(&node, SITE, "/") == 503).then_some(()))).unwrap();
    deploy(&node, 3);
    assert_eq!(status(&node, SITE, "/"), 401);
}
