//! Deploys of files that are passwords or server code on other hosts.

use std::fs;
use std::process::Command;

use pop_testkit::http;
use serde_json::json;

use super::{SITE, build, deploy, get, post, request, served, start_with_token};

#[test]
fn a_password_fails_the_deploy_and_is_not_quoted() {
    let node = start_with_token(&[]);
    deploy(&node, 1);
    let refs = node.call(&["list"]).unwrap().as_array().unwrap().len();
    let assert_refused = || {
        let message = node.call(&["site", "deploy", SITE, "dist"]).unwrap_err().assert_code(7);
        assert!(message.starts_with("line 2 of _headers has a password"), "{message}");
        assert!(!message.contains("hunter2") && !node.log().contains("hunter2"));
    };
    build(&node, 2, &[("_headers", "/staff/*\n  Basic-Auth: anna:hunter2\n")]);
    assert_refused();
    let refused = post(&node);
    assert!(refused.head.status == 400 && !refused.text().contains("hunter2"), "{}", refused.text());
    fs::rename(node.file("dist/_headers"), node.file("dist/js/rules.txt")).unwrap();
    std::os::unix::fs::symlink("js/rules.txt", node.file("dist/_headers")).unwrap();
    assert_refused();
    assert_eq!((served(&node), node.call(&["list"]).unwrap().as_array().unwrap().len()), (1, refs));
}

#[test]
fn a_refusal_lists_the_paths_as_data_and_offers_the_build() {
    let node = start_with_token(&[]);
    build(&node, 1, &[("server.js", "hunter2"), ("out/index.html", "page")]);
    let paths = json!([{"path": "server.js", "reason": "server_code"}, {"path": "js/", "reason": "project"}]);
    let expected = json!({"paths": paths, "more": 0, "build": "out"});
    let local = node.call(&["site", "deploy", SITE, "dist"]).unwrap_err();
    assert!(local.json.to_string().contains(&expected.to_string()), "{}", local.json);
    local.assert_code(7);
    let refused = post(&node);
    assert_eq!(refused.head.status, 400);
    assert!(
        refused.text().contains("deploy the subdirectory out instead, or list each"),
        "{}",
        refused.text()
    );
    let tar = Command::new("tar").args(["cf", "-", "dist"]).current_dir(node.file("")).output().unwrap();
    let head = format!(
        "POST /.pop/deploy/{SITE} HTTP/1.1\r\nAuthorization: Bearer right-0123456789abcdef\r\nAccept: application/json"
    );
    assert_eq!(request(node.gateway().unwrap(), &head, &tar.stdout).json().unwrap()["undecided"], expected);
    assert_eq!(node.call(&["list"]).unwrap(), json!([]));
}

#[test]
fn the_settings_of_other_hosts_are_left_out_and_named() {
    let node = start_with_token(&[]);
    let private = ["netlify.toml", "netlify.toml.bak", ".dev.vars", ".netlify/state.json"];
    let public = [("api/index.html", "manual"), ("api/search.js", "index")];
    build(&node, 1, &[&public[..], &private.map(|path| (path, "hunter2"))].concat());
    let deployed = post(&node).json().unwrap();
    let warnings = deployed["warnings"].to_string();
    assert!(warnings.contains("left out netlify.toml,"), "{warnings}");
    assert_eq!(get(&node, "/api/search.js").text(), "index");
    node.call(&["pin", deployed["root"].as_str().unwrap()]).unwrap();
    let car = format!("/ipfs/{}?format=car", deployed["root"].as_str().unwrap());
    let car = http::get(node.gateway().unwrap(), &car).unwrap().expect_ok();
    assert!(!String::from_utf8_lossy(&car).contains("hunter2"));
    fs::write(node.file("dist/.popignore"), "!.dev.vars\n").unwrap();
    assert_eq!(node.call(&["site", "deploy", SITE, "dist"]).unwrap()["root"], deployed["root"]);
    build(&node, 1, &public);
    let clean = node.call(&["site", "deploy", SITE, "dist"]).unwrap();
    assert_eq!((&clean["root"], &clean["size"]), (&deployed["root"], &deployed["size"]));
}

#[test]
fn a_file_that_becomes_private_is_not_served_from_the_previous_deploy() {
    let node = start_with_token(&[]);
    let handler = ("api/pay.js", "export default (req, res) => {}");
    let deploy_with = |version, more: &[(&str, &str)]| {
        build(&node, version, more);
        node.call(&["site", "deploy", SITE, "dist"]).unwrap();
    };
    deploy_with(1, &[handler, ("_publish", "api/pay.js")]);
    assert_eq!(get(&node, "/api/pay.js").text(), handler.1);
    deploy_with(2, &[handler, (".popignore", "api/")]);
    assert_eq!(get(&node, "/api/pay.js").head.status, 404);
    deploy_with(3, &[handler, (".popignore", "api/")]);
    assert_eq!(get(&node, "/js/app.2.js").head.status, 200, "code that was never served leaves the fallback");
}

#[test]
fn the_hidden_files_of_generators_cause_no_warning() {
    let node = start_with_token(&[]);
    build(&node, 1, &[(".buildinfo", ""), (".doctrees/index.doctree", ""), (".vite/manifest.json", "")]);
    assert_eq!(node.call(&["site", "deploy", SITE, "dist"]).unwrap()["warnings"].to_string(), "[]");
    assert_eq!(get(&node, "/.buildinfo").head.status, 404);
}

#[test]
fn a_protection_counts_also_behind_a_link_a_wildcard_or_a_mode() {
    let node = pop_testkit::Node::start(&super::GATEWAY).unwrap();
    let apache = "Require valid-user";
    let netlify = "/*\n  Basic-Auth: a:b";
    let iis = "<deny users='?'/>";
    for (files, command) in [
        (&[(".staff", apache)][..], "ln -s .staff .htaccess"),
        (&[("a/.htaccess", apache), (".popignore", "/a/")], "ln a/.htaccess js/.htaccess"),
        (&[("../_headers", netlify)], "ln -s ../_headers _headers"),
        (&[("../guard.js", "")], "ln -s ../guard.js middleware.js"),
        (&[("_headers", netlify), (".popignore", "_*")], "true"),
        (&[("middleware.ts", ""), (".popignore", "middle*")], "true"),
        (&[("_redirects", "/a / 404!"), (".popignore", "_*")], "true"),
        (&[("js/Web.config", iis)], "chmod 600 js/Web.config"),
    ] {
        build(&node, 1, files);
        let script = format!("{command} && tar --sort=name -cf ../dist.tar .");
        let mut shell = Command::new("sh");
        assert!(shell.args(["-c", &script]).current_dir(node.file("dist")).status().unwrap().success());
        for source in ["dist", "dist.tar"] {
            node.call(&["site", "deploy", "a.example", source]).expect_err(command).assert_code(7);
        }
    }
}
