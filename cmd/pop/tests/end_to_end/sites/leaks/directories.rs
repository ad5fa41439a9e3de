//! One command removes a leaked directory.

use super::*;

/// Builds a version with the directory `docs`, and with neighbours whose names begin like it.
fn build_with_directory(node: &Node, version: u32) {
    let texts =
        Vec::from_iter((0..30).map(|at| (format!("docs/deep/{at}.txt"), format!("{at}{}", secret()))));
    let mut files = Vec::from_iter(texts.iter().map(|(path, text)| (path.as_str(), text.as_str())));
    files.extend([("docs.txt", "beside"), ("docs2/a.txt", "other")]);
    build(node, version, &files);
}

#[test]
fn a_directory_leaves_all_versions_previews_and_caches_with_one_new_version() {
    let (_folder, members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    let mut addresses = Vec::new();
    for (version, options) in [(2, ""), (3, ""), (4, " --preview pr-1")] {
        build_with_directory(&members[0], version);
        let deployed = call(&members[0], &format!("site deploy SITE dist{options}"));
        addresses.push(format!("/ipfs/{}/docs/deep/7.txt", deployed["root"].as_str().unwrap()));
    }
    let head = fetch(&members[1], "127.0.0.1", &addresses[0], "").head;
    let parts = Vec::from_iter(head.header("x-ipfs-roots").unwrap().split(',').skip(1).map(str::to_owned));
    let variant = fetch(&members[1], SITE, "/docs/deep/7.txt", "\r\nAccept-Encoding: br").head;
    let variant = variant.header("etag").unwrap().trim_matches('"').to_owned();
    assert!(parts.len() == 3 && !parts.contains(&variant), "{parts:?}");
    addresses.extend(parts.iter().chain([&variant]).map(|cid| format!("/ipfs/{cid}?format=raw")));
    assert!(addresses.iter().all(|address| status(&members[1], "127.0.0.1", address) == 200));

    members[0].call(&["site", "rm", SITE, "--file", "docs"]).unwrap_err().assert_code(4);
    members[0].call(&["site", "rm", SITE, "--file", "doc/"]).unwrap_err().assert_code(4);
    members[0].call(&["site", "rm", SITE, "--file", "/"]).unwrap_err().assert_code(4);
    let removal = call(&members[0], "site rm SITE --file docs/");
    assert_eq!([&removal["file"], &removal["warnings"]], [&json!("docs/"), &json!([])]);
    assert!([&parts[2], &variant].iter().all(|cid| removal["cids"].to_string().contains(*cid)), "{removal}");
    assert_eq!(column(&call(&members[0], "site history SITE"), "version"), json!([4, 3, 2, 1]));
    call(&members[0], "site rollback SITE 2");
    for member in &members {
        for address in &addresses {
            let is_gone = || Ok((status(member, "127.0.0.1", address) == 404).then_some(()));
            wait_for(address, TIMEOUT, is_gone).unwrap();
        }
        for host in [SITE, PREVIEW] {
            let statuses =
                ["/docs/deep/7.txt", "/docs.txt", "/docs2/a.txt"].map(|path| status(member, host, path));
            assert_eq!(statuses, [404, 200, 200], "{host}");
        }
    }
}

#[test]
fn a_removed_directory_and_then_its_files_stay_out_until_they_are_listed() {
    let node = Node::start(&GATEWAY).unwrap();
    build_with_directory(&node, 1);
    call(&node, "site deploy SITE dist");
    call(&node, "site rm SITE --file docs/");
    let statuses = || ["/docs/deep/7.txt", "/docs2/a.txt"].map(|path| status(&node, SITE, path));
    let warnings = call(&node, "site deploy SITE dist")["warnings"].to_string();
    assert!(warnings.contains("left out docs/, which"), "{warnings}");
    assert_eq!(statuses(), [404, 200]);

    fs::write(node.file("dist/docs/new.txt"), "harmless").unwrap();
    fs::write(node.file("dist/_publish"), "docs/").unwrap();
    call(&node, "site deploy SITE dist");
    assert_eq!((statuses(), status(&node, SITE, "/docs/new.txt")), ([404, 200], 200));

    fs::write(node.file("dist/_publish"), "docs/\ndocs/deep/7.txt").unwrap();
    call(&node, "site deploy SITE dist");
    assert_eq!(statuses(), [200, 200]);
}

#[test]
fn a_symlink_brings_no_removed_file_back() {
    for path in ["docs/", LEAK] {
        let node = Node::start(&GATEWAY).unwrap();
        deploy_leak(&node, 1, "");
        call(&node, &format!("site rm SITE --file {path}"));
        for (target, link) in [("docs", "data"), (LEAK, "latest.csv"), ("index.html", "home.html")] {
            std::os::unix::fs::symlink(target, node.file("dist").join(link)).unwrap();
        }
        call(&node, "site deploy SITE dist");
        let statuses = ["/data/pay.csv", "/latest.csv", "/home.html"].map(|path| status(&node, SITE, path));
        assert_eq!(statuses, [404, 404, 200], "{path}");
    }
}

#[test]
fn a_file_that_another_site_shares_is_named_and_an_encrypted_version_stops_the_removal() {
    let node = Node::start(&GATEWAY).unwrap();
    build(&node, 1, &[("copy.csv", &secret())]);
    call(&node, "site deploy other.example dist");
    deploy_leak(&node, 2, "");
    fs::write(node.file("password"), "twelve letters").unwrap();
    call(&node, "site deploy SITE dist --preview pr-1 --password-file password");
    let error = node.call(&["site", "rm", SITE, "--file", "docs/"]).unwrap_err();
    error.assert_code(6);
    assert!(error.to_string().contains(PREVIEW), "{error}");
    assert_eq!(status(&node, SITE, &format!("/{LEAK}")), 200);
    call(&node, "site rm SITE --preview pr-1");
    let warnings = call(&node, "site rm SITE --file docs/")["warnings"].to_string();
    assert!(warnings.contains(&format!("stay public by their CIDs: {LEAK}")), "{warnings}");
}
