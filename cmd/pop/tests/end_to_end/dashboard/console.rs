//! The forms and the pages of an admin.

use super::*;

fn log_in(node: &Node, flags: &[&str]) -> Login {
    Login::new(&node.call(&[&["dashboard"], flags].concat()).unwrap()["url"])
}

/// Sends a form, and returns the request for its page with that page at the end of the job.
fn run_form(admin: &Login, query: &str) -> [String; 2] {
    let job = String::from_utf8(admin.send(&format!("POST /run?{query}")).expect_ok()).unwrap();
    let request = format!("GET /view?{query}&job={job}");
    let has_ended = |page: &String| page.contains(">done<") || page.contains(">failed<");
    let page =
        wait_for("the job", TIMEOUT, || Ok(Some(admin.send(&request).text()).filter(has_ended))).unwrap();
    [request, page]
}

#[test]
fn only_an_admin_sees_origins_users_and_requests_and_only_its_own_links() {
    let origin = HttpServer::start(|_| Reply::ok(Vec::new())).unwrap();
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    let [admin, other, ordinary] = [&["--admin"][..], &["--admin"], &[]].map(|flags| log_in(&node, flags));
    run_form(&admin, &format!("form=application&host=a.localhost&login=on&origin={}", origin.url()));
    let [job, _] = run_form(&admin, "form=user&host=a.localhost&name=tablet");
    admin.send("GET /view?page=live");
    http::get(node.gateway().unwrap(), "/?seen").unwrap();
    for (request, text, is_shared) in [
        (job.as_str(), "QR code", false),
        ("GET /view?site=a.localhost", "tablet", true),
        ("GET /view?site=a.localhost", &origin.url(), true),
        ("GET /view?page=live", "?seen", true),
        ("GET /why?url=http://a.localhost/", "Access: ", true),
    ] {
        wait_for(text, TIMEOUT, || Ok(admin.send(request).text().contains(text).then_some(()))).unwrap();
        assert_eq!(
            [&other, &ordinary].map(|login| login.send(request).text().contains(text)),
            [is_shared, false],
            "{text}"
        );
    }
}

#[test]
fn the_forms_end_one_condition_and_rename_and_remove_a_host() {
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    let admin = log_in(&node, &["--admin"]);
    std::fs::create_dir(node.file("site")).unwrap();
    std::fs::write(node.file("site/index.html"), "page").unwrap();
    std::fs::write(node.file("password"), "correct horse battery").unwrap();
    node.call(&["site", "deploy", "a.localhost", "site", "--login", "--password-file", "password"]).unwrap();
    let submit = |query: &str| {
        let [_, page] = run_form(&admin, query);
        assert!(page.contains(">done<"), "{page}");
    };
    assert!(admin.send("GET /view?site=a.localhost").text().contains("login, password"));
    submit("form=remove-access&host=a.localhost&path=/*&login=on");
    submit("form=rename-host&host=a.localhost&name=b.localhost");
    let page = admin.send("GET /view?site=b.localhost").text();
    assert!(page.contains(">password<") && !page.contains("login, password"), "{page}");
    submit("form=remove-host&host=b.localhost");
    assert_eq!(node.call(&["host"]).unwrap(), serde_json::json!([]));
}

#[test]
fn a_login_does_not_make_an_application_with_the_wrong_scheme_live() {
    let origin = HttpServer::start(|_| Reply::ok(Vec::new())).unwrap();
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    let urls = [origin.url().replace("http:", "https:"), origin.url()];
    assert_eq!(urls.map(|url| node.call(&["serve", "a.localhost", &url, "--login"]).is_ok()), [false, true]);
}

#[test]
fn a_node_with_a_config_file_shows_its_setup_as_read_only() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "zones = ['a.example=http://127.0.0.1:1']").unwrap();
    let node = Node::start(&["--config", file.path().to_str().unwrap()]).unwrap();
    let admin = log_in(&node, &["--admin"]);
    let page = admin.send("GET /view?site=a.example").text();
    assert!(
        page.contains("127.0.0.1:1") && page.contains("read-only") && !page.contains("form=rule"),
        "{page}"
    );
    assert!(admin.send("POST /run?form=remove-zone&host=a.example").text().contains("is read-only"));
}

#[test]
fn the_content_page_has_no_root_of_a_site() {
    let node = Node::start(&[]).unwrap();
    std::fs::create_dir(node.file("site")).unwrap();
    std::fs::write(node.file("site/index.html"), "page").unwrap();
    node.call(&["site", "deploy", "a.example", "site"]).unwrap();
    node.publish_bytes("a.txt", b"a").unwrap();
    let page = log_in(&node, &[]).send("GET /view?page=content").text();
    assert!(page.contains("1 of 1") && page.contains("a.txt") && !page.contains("FIL"), "{page}");
}

#[test]
fn a_member_that_does_not_report_a_zone_is_named_and_has_no_row() {
    let flags = ["--gateway-listen", "127.0.0.1:0", "--zones", "z=http://127.0.0.1:1;path=/z/"];
    let [first, second] = [(); 2].map(|()| Node::start(&flags).unwrap());
    let invitation = first.call(&["cluster", "invite"]).unwrap();
    second.call(&["cluster", "join", invitation["ticket"].as_str().unwrap(), "--name", "second"]).unwrap();
    let read =
        || Ok(Some(first.call(&["websites", "--cluster"])?).filter(|sum| sum["unreported"][0] == "second"));
    let sum = wait_for("the member", TIMEOUT, read).unwrap();
    assert!(sum["websites"][0]["partial"] == true && sum["places"].as_array().unwrap().len() == 1, "{sum}");
    assert!(log_in(&first, &[]).send("GET /view").text().contains("not reported by second"));
}

#[test]
#[ignore = "needs Chromium, Node.js, curl, and playwright-core and axe-core in POP_BROWSER_MODULES"]
fn an_admin_does_each_job_in_a_browser() {
    // The page warns if the capacity exceeds the free disk.
    let [node, second] = [(); 2].map(|()| Node::start(&["--capacity", "256MiB"]).unwrap());
    let mut script = Command::new("node");
    script.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/end_to_end/dashboard/console.mjs"));
    script.arg(env!("CARGO_BIN_EXE_pop")).args([node.repo(), second.repo()]).current_dir(node.file(""));
    let output = script.output().unwrap();
    let [steps, error] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{steps}{error}{}", node.log_tail());
}
