//! A restriction also reaches the files that no history lists any more.

use super::*;

#[test]
fn a_password_deletes_the_files_of_public_previews_also_of_an_absent_member() {
    let (_folder, mut members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    let version = deploy_leak(&members[0], 2, "");
    let own = [deploy_leak(&members[0], 3, "--preview gone"), deploy_leak(&members[0], 4, "--preview pr-1")];
    call(&members[0], "site rm gone.preview.SITE");
    members[1].stop().unwrap();
    fs::write(members[0].file("password"), "twelve letters").unwrap();
    build(&members[0], 5, &[]);
    call(&members[0], "site deploy SITE dist --password-file password");
    for path in &own {
        assert_ne!(status(&members[0], "127.0.0.1", path), 200, "{path}");
    }
    // The deploy names the command that removes an earlier version.
    assert_eq!(status(&members[0], "127.0.0.1", &version), 200);

    members[0].stop().unwrap();
    members[1].start_daemon().unwrap();
    let missed = deploy_leak(&members[1], 6, "--preview late");
    call(&members[1], "site rm late.preview.SITE");
    assert_eq!(status(&members[1], "127.0.0.1", &missed), 200);
    members[0].start_daemon().unwrap();
    connect(&members[0], &members[1..]);
    wait_for(&missed, TIMEOUT, || Ok((status(&members[1], "127.0.0.1", &missed) != 200).then_some(())))
        .unwrap();
    assert_ne!(status(&members[0], "127.0.0.1", &missed), 200);
}

#[test]
fn a_removed_file_leaves_an_absent_member_although_its_site_is_removed() {
    for remover in [0, 1] {
        let (_folder, mut members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
        let leak = deploy_leak(&members[1], 2, "");
        call(&members[1], "site rm SITE 1");
        members[1].stop().unwrap();
        call(&members[0], &format!("site rm SITE --file /{LEAK}"));
        if remover == 1 {
            members[0].stop().unwrap();
            members[1].start_daemon().unwrap();
        }
        call(&members[remover], "site rm SITE");
        members[1 - remover].start_daemon().unwrap();
        connect(&members[1 - remover], &members[remover..=remover]);
        wait_for(&leak, TIMEOUT, || Ok((status(&members[1], "127.0.0.1", &leak) != 200).then_some(())))
            .unwrap();
    }
}

#[test]
fn a_password_deletes_the_public_files_of_a_removed_site_and_of_a_preview() {
    for (preview, removal) in [
        ("", Some("site rm SITE")),
        (" --preview x", None),
        (" --preview x", Some("site rm SITE --preview x")),
    ] {
        let node = Node::start(&GATEWAY).unwrap();
        deploy(&node, 1);
        let address = deploy_leak(&node, 2, preview.trim());
        let head = fetch(&node, "127.0.0.1", &address, "").head;
        let by_own_cid = format!("/ipfs/{}", head.header("etag").unwrap().trim_matches('"'));
        if let Some(removal) = removal {
            call(&node, removal);
        }
        let statuses = || [&address, &by_own_cid].map(|path| status(&node, "127.0.0.1", path));
        assert_eq!(statuses(), [200, 200]);
        fs::write(node.file("password"), "twelve letters").unwrap();
        call(&node, &format!("site deploy SITE dist --password-file password{preview}"));
        assert_eq!(statuses(), [404, 404], "{preview} {removal:?}");
    }
}

#[test]
fn a_starting_member_answers_only_when_it_knows_of_a_removed_file() {
    let (_folder, mut members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    let address = deploy_leak(&members[0], 2, "");
    let head = fetch(&members[1], "127.0.0.1", &address, "").head;
    let by_own_cid = format!("/ipfs/{}", head.header("etag").unwrap().trim_matches('"'));
    members[1].kill();
    call(&members[0], &format!("site rm SITE --file /{LEAK}"));
    // Its address is a new one, so the members meet only when they are told to.
    members[0].stop().unwrap();
    members.iter_mut().for_each(|member| member.start_daemon().unwrap());
    let urls = [(SITE, format!("/{LEAK}")), ("127.0.0.1", address), ("127.0.0.1", by_own_cid)];
    let visitors = urls.map(|(host, path)| {
        let mut visitor = std::net::TcpStream::connect(members[1].gateway().unwrap()).unwrap();
        write!(visitor, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").unwrap();
        visitor
    });
    connect(&members[1], &members[..1]);
    for visitor in visitors {
        let response = std::io::read_to_string(visitor).unwrap();
        assert!(!response.contains("salary") && response.starts_with("HTTP/1.1 "), "{response}");
    }
}

#[test]
fn a_starting_member_gives_no_removed_file_to_a_peer() {
    let (_folder, mut members) = start_cluster(&[["--capacity", "1GiB"]; 2]);
    let stranger = Node::start(&[]).unwrap();
    let address = deploy_leak(&members[0], 2, "");
    members[1].kill();
    call(&members[0], &format!("site rm SITE --file /{LEAK}"));
    members[0].stop().unwrap();
    members.iter_mut().for_each(|member| member.start_daemon().unwrap());
    connect(&stranger, &members[1..]);
    let root = address.split('/').nth(2).unwrap();
    // The member waits longer than this for the other one.
    stranger.call(&["get", root, "--timeout", "2s", "-o", "got"]).unwrap_err();
    assert!(!stranger.file("got").exists());
    connect(&members[1], &members[..1]);
    let current = deploy(&members[1], 3)["root"].clone();
    members[0].stop().unwrap();
    call(&stranger, &format!("get {} -o got", current.as_str().unwrap()));
    assert!(stranger.file("got/index.html").exists() && !stranger.file(&format!("got/{LEAK}")).exists());
}

#[test]
fn the_removal_of_a_version_also_removes_its_files_from_the_replaced_versions_of_a_preview() {
    let node = Node::start(&GATEWAY).unwrap();
    deploy_leak(&node, 1, "");
    let replaced = deploy_leak(&node, 2, "--preview pr-1");
    build(&node, 3, &[]);
    call(&node, "site deploy SITE dist --preview pr-1");
    deploy(&node, 1);
    let statuses = || [status(&node, "127.0.0.1", &replaced), status(&node, PREVIEW, &format!("/{LEAK}"))];
    assert_eq!(statuses()[0], 200);
    assert_eq!(call(&node, "site rm SITE 1")["warnings"], json!([]));
    assert_eq!(statuses(), [404, 404]);
    assert_eq!(fetch(&node, PREVIEW, "/", "").text(), "3");
}

#[test]
fn each_restriction_deletes_the_files_of_a_deploy_that_was_interrupted() {
    let block = pop_dag::Block::of(pop_dag::Codec::Raw, secret().into_bytes().into());
    let address = format!("/ipfs/{}", block.cid());
    // The deploy compresses these files for seconds, after it has stored them.
    let text =
        String::from_iter(pop_testkit::random_bytes(8 << 20, 1).iter().map(|byte| char::from(byte % 64)));
    for restriction in [
        "site deploy SITE dist --password-file password",
        "access add SITE /* --login",
        "site rm SITE --file docs/pay.csv",
    ] {
        let node = Node::start(&GATEWAY).unwrap();
        deploy(&node, 1);
        build(&node, 2, &[(LEAK, &secret()), ("large.txt", &text)]);
        let mut command = node
            .command(&["site", "deploy", SITE, "dist"])
            .stderr(std::process::Stdio::null())
            .spawn()
            .unwrap();
        let has_status = |expected| Ok((status(&node, "127.0.0.1", &address) == expected).then_some(()));
        wait_for("stored file", TIMEOUT, || has_status(200)).unwrap();
        command.kill().unwrap();
        command.wait().unwrap();
        assert_eq!(column(&call(&node, "site history SITE"), "version"), json!([1]), "the deploy has ended");
        build(&node, 3, &[]);
        fs::write(node.file("password"), "twelve letters").unwrap();
        call(&node, restriction);
        wait_for(restriction, TIMEOUT, || has_status(404)).unwrap();
    }
}
