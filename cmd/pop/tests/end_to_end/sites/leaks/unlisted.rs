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
    deploy_leak(&members[0], 2, "");
    members[1].kill();
    call(&members[0], &format!("site rm SITE --file /{LEAK}"));
    // Its address is a new one, so the members meet only when they are told to.
    members[0].stop().unwrap();
    members.iter_mut().for_each(|member| member.start_daemon().unwrap());
    let mut visitor = std::net::TcpStream::connect(members[1].gateway().unwrap()).unwrap();
    write!(visitor, "GET /{LEAK} HTTP/1.1\r\nHost: {SITE}\r\nConnection: close\r\n\r\n").unwrap();
    connect(&members[1], &members[..1]);
    let response = std::io::read_to_string(visitor).unwrap();
    assert!(!response.contains("salary") && response.starts_with("HTTP/1.1 "), "{response}");
}
