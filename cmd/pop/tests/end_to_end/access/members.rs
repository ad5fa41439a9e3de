//! Entries and users where several zones or members have one host.

use pop_testkit::Node;

use super::zones::start_origin;
use super::{add_user, pop, status};
use crate::members::{GATEWAY, join};

#[test]
fn a_zone_keeps_its_login_when_it_moves_and_an_own_zone_in_its_way_gets_it_too() {
    let (origin, _) = start_origin();
    let add = format!("zone add a.example --origin {}", origin.url());
    let old = Node::start(&GATEWAY).unwrap();
    let new = join(&old, "new", &GATEWAY);
    pop(&new, &add);
    pop(&old, &format!("{add} --cluster --login"));
    let guest = add_user(&old, "a.example", "guest");
    for node in [&old, &new] {
        assert_eq!([status(node, "a.example/", &[&guest]), status(node, "a.example/", &[])], [200, 401]);
    }
    pop(&new, &format!("{add} --cluster"));
    pop(&old, "zone rm a.example");
    for node in [&old, &new] {
        assert_eq!([status(node, "a.example/", &[&guest]), status(node, "a.example/", &[])], [200, 401]);
    }
}

#[test]
fn the_own_zone_of_a_member_has_users_whatever_its_role_and_the_others_do() {
    let (origin, _) = start_origin();
    let home = Node::start(&GATEWAY).unwrap();
    let mut eu = join(&home, "eu", &GATEWAY);
    for node in [&home, &eu] {
        pop(node, &format!("zone add a.example --origin {} --login", origin.url()));
    }
    let first = add_user(&eu, "a.example", "first");
    pop(&home, "zone rm a.example");
    assert_eq!(status(&eu, "a.example/", &[&first]), 200);
    pop(&home, "cluster role eu serve");
    let second = add_user(&eu, "a.example", "second");
    eu.stop().unwrap();
    eu.start_daemon().unwrap();
    assert_eq!(status(&eu, "a.example/", &[&second]), 200);
    pop(&eu, "access user rm a.example second");
    assert_eq!(status(&eu, "a.example/", &[&second]), 401);
}

#[test]
fn a_further_zone_for_a_path_neither_opens_a_wildcard_nor_gets_a_token() {
    let (origin, heads) = start_origin();
    let node = Node::start(&GATEWAY).unwrap();
    pop(&node, &format!("zone add *.a.example --origin {} --login", origin.url()));
    crate::members::deploy(&node, "b.example", "page");
    pop(&node, "access add b.example /own/* --login");
    let add =
        |host| node.call(&["zone", "add", host, "--path", "/api/", "--origin", &origin.url(), "--public"]);
    assert!(add("x.a.example").unwrap_err().json.to_string().contains("cannot share a restriction"));
    add("b.example").unwrap();
    assert_eq!(status(&node, "x.a.example/api/", &[]), 401);
    let guest = add_user(&node, "b.example", "guest");
    let token = guest.rsplit(' ').next().unwrap();
    assert_eq!(status(&node, "b.example/api/", &[&guest, &format!("cookie: __Host-pop-login={token}")]), 200);
    assert!(!heads.lock().unwrap().concat().contains(token));
    // The origin can be another node with its own users.
    add("c.example").unwrap();
    assert_eq!(status(&node, "c.example/api/a", &["pop-token: unknown"]), 200);
    assert!(heads.lock().unwrap().concat().contains("unknown"));
}

#[test]
fn a_home_without_a_gateway_lists_and_protects_the_zone_of_another_member() {
    let (origin, _) = start_origin();
    let eu = Node::start(&GATEWAY).unwrap();
    let home = join(&eu, "home", &[]);
    pop(&eu, &format!("zone add a.example --alias b.example --origin {} --cluster", origin.url()));
    pop(&home, "access add b.example /* --login");
    let guest = add_user(&home, "a.example", "guest");
    assert_eq!([status(&eu, "a.example/", &[&guest]), status(&eu, "a.example/", &[])], [200, 401]);
    let host = pop(&home, "host a.example");
    assert_eq!(host["routes"][0]["holders"].as_array().unwrap().len(), 1, "{host}");
    assert_eq!(host["users"], serde_json::json!(["guest"]));
    assert_eq!(pop(&home, "access list")["entries"][0]["refused"], 1);
}

#[test]
fn of_two_simultaneous_claims_of_a_name_one_fails_and_leaves_nothing() {
    let (origin, _) = start_origin();
    let eu = Node::start(&GATEWAY).unwrap();
    let us = join(&eu, "us", &GATEWAY);
    crate::members::deploy(&eu, "eu.example", "page");
    crate::members::deploy(&us, "us.example", "page");
    let race = |method: &str, params: [serde_json::Value; 2]| {
        std::thread::scope(|scope| {
            let calls = [(&eu, &params[0]), (&us, &params[1])]
                .map(|(node, params)| scope.spawn(move || node.call_method(method, params).is_ok()));
            calls.map(|call| call.join().unwrap())
        })
    };
    for number in 0..5 {
        let host = format!("app{number}.example");
        let claim = |login: bool| {
            let zone = serde_json::json!({"origin": origin.url(), "options": {"cluster": true}, "login": login, "exclusive": true, "public": true});
            serde_json::json!({"host": host, "changes": [{"zone": zone}]})
        };
        let [at_eu, at_us] = race("pop_hostChange", [claim(true), claim(false)]);
        assert_ne!(at_eu, at_us, "{host}");
        for node in [&eu, &us] {
            assert_eq!(status(node, &format!("{host}/"), &[]), if at_eu { 401 } else { 200 }, "{host}");
        }
        let alias = |site: &str| serde_json::json!({"site": site, "alias": format!("www{number}.example")});
        let [at_eu, at_us] = race("pop_siteAlias", ["eu.example", "us.example"].map(alias));
        assert_ne!(at_eu, at_us, "the alias {number}");
    }
}

#[test]
fn a_login_outlasts_a_removal_by_a_member_that_has_missed_it() {
    let (origin, _) = start_origin();
    let mut home = Node::start(&GATEWAY).unwrap();
    let [mut eu, mut us] = ["eu", "us"].map(|name| join(&home, name, &GATEWAY));
    crate::members::wait_for_members(&us, 3);
    for node in [&eu, &us] {
        pop(node, &format!("zone add a.example --origin {} --cluster", origin.url()));
    }
    home.stop().unwrap();
    pop(&us, &format!("access add a.example /* --login --deny {}", super::changes::long_list()));
    us.stop().unwrap();
    eu.stop().unwrap();
    home.start_daemon().unwrap();
    pop(&home, "cluster remove us --force");
    eu.start_daemon().unwrap();
    for node in [&eu, &home] {
        let is_closed = || Ok((status(node, "a.example/", &[]) == 401).then_some(()));
        pop_testkit::wait_for("the login", crate::daemon::TIMEOUT, is_closed).unwrap();
    }
}

#[test]
fn zones_of_two_members_that_meet_by_an_alias_or_a_wildcard_open_nothing() {
    let (origin, _) = start_origin();
    let add = |node, rest| pop(node, &format!("zone add --cluster --origin {} {rest}", origin.url()));
    let home = Node::start(&GATEWAY).unwrap();
    let eu = join(&home, "eu", &GATEWAY);
    add(&home, "a.example --alias www.a.example --login");
    add(&eu, "www.a.example --path /api/ --take-over");
    assert_eq!(status(&eu, "www.a.example/api/a", &[&add_user(&home, "a.example", "guest")]), 200);
    add(&home, "a.example --unset alias");
    assert_eq!(status(&eu, "a.example/api/a", &[]), 401);
    add(&home, "*.b.example --public");
    add(&eu, "x.b.example --path /api/ --take-over");
    pop(&eu, "access add x.b.example /* --login");
    for node in [&home, &eu] {
        assert_eq!(["x.b.example/", "y.b.example/"].map(|url| status(node, url, &[])), [401, 200]);
    }
}

#[test]
fn a_holder_with_an_old_copy_of_its_repo_ends_no_login_by_a_change_of_its_zone() {
    let (origin, _) = start_origin();
    let add = format!("zone add a.example --origin {} --cluster", origin.url());
    let eu = Node::start(&GATEWAY).unwrap();
    let mut home = join(&eu, "home", &GATEWAY);
    let folder = tempfile::tempdir().unwrap();
    let copy = |from: &std::path::Path, to: &std::path::Path| {
        assert!(std::process::Command::new("cp").arg("-aT").args([from, to]).status().unwrap().success())
    };
    pop(&home, &add);
    home.stop().unwrap();
    copy(home.repo(), folder.path());
    home.start_daemon().unwrap();
    crate::members::wait_for_members(&home, 2);
    pop(&home, "access add a.example /* --login");
    home.stop().unwrap();
    std::fs::remove_dir_all(home.repo()).unwrap();
    copy(folder.path(), home.repo());
    home.start_daemon().unwrap();
    crate::members::wait_for_members(&home, 2);
    pop(&home, &format!("{add} --compress"));
    for node in [&home, &eu] {
        assert_eq!(status(node, "a.example/", &[]), 401);
    }
}

#[test]
fn a_join_gives_the_users_of_an_own_zone_nothing_of_the_other_side() {
    let (origin, _) = start_origin();
    let add = |host| format!("zone add {host} --origin {} --login", origin.url());
    for joiner in [0, 1] {
        let nodes = [(); 2].map(|()| Node::start(&GATEWAY).unwrap());
        let [home, nas] = &nodes;
        pop(home, &format!("{} --cluster", add("a.example")));
        crate::members::deploy(home, "b.example", "page");
        pop(home, "access add b.example /* --login");
        let hosts = ["a.example", "b.example"].map(|host| {
            pop(nas, &add(host));
            (host, add_user(home, host, "ann"), add_user(nas, host, "bob"))
        });
        let invitation = pop(&nodes[1 - joiner], "cluster invite");
        pop(&nodes[joiner], &format!("cluster join {}", invitation["ticket"].as_str().unwrap()));
        assert_eq!(status(nas, "a.example/", &[&hosts[0].2]), 200);
        for (host, ann, bob) in &hosts {
            let statuses = |node| [ann, bob].map(|user| status(node, &format!("{host}/"), &[user]));
            assert_eq!(statuses(home), [200, 401], "{host}");
            pop(nas, &format!("zone rm {host}"));
            assert_eq!([statuses(home), statuses(nas)], [[200, 401]; 2], "{host}");
        }
    }
}

#[test]
fn an_own_zone_keeps_its_users_when_it_is_published_and_moves() {
    let (origin, _) = start_origin();
    let add = format!("zone add a.example --origin {} --login", origin.url());
    let home = Node::start(&GATEWAY).unwrap();
    let eu = join(&home, "eu", &GATEWAY);
    pop(&home, &add);
    let guest = add_user(&home, "a.example", "guest");
    pop(&home, &format!("{add} --cluster"));
    let is_known = || Ok((status(&eu, "a.example/", &[&guest]) == 200).then_some(()));
    pop_testkit::wait_for("the user", crate::daemon::TIMEOUT, is_known).unwrap();
    pop(&eu, &format!("{add} --cluster"));
    pop(&home, "zone rm a.example");
    assert_eq!(status(&eu, "a.example/", &[&guest]), 200);
    pop(&eu, "access user rm a.example guest");
    assert_eq!(status(&home, "a.example/", &[&guest]), 401);
}
