//! Origins that mark private files as public. Only what a request without credentials has got reaches other clients.

use super::cluster::cluster;
use super::holders::Pair;
use super::policies::{set_policy, start};
use super::*;

const APP: &str = "{'app': true}";
const PUBLIC: &str = "cache-control: public, max-age=600";
const ANNA: &str = "cookie: user=anna";
const BEN: &str = "cookie: user=ben";
const CREDENTIALS: [&str; 5] =
    [ANNA, "authorization: Bearer anna", "x-api-key: anna", "remote-user: anna", "x-invented: anna"];

/// The users of the requests that an origin has got.
type Users = Arc<Mutex<Vec<&'static str>>>;

/// Answers each request with these headers, and with the status and the body for its user.
fn serve(origin: &Origin, headers: &str, answer: fn(&'static str) -> (u16, &'static str)) -> Users {
    let listener = Arc::clone(&origin.0);
    let headers = headers.to_owned();
    let users = Users::default();
    let seen = Arc::clone(&users);
    tokio::spawn(async move {
        loop {
            let exchange = Exchange::accept(&listener).await;
            let user =
                ["anna", "ben"].into_iter().find(|name| exchange.head.contains(name)).unwrap_or("nobody");
            seen.lock().push(user);
            let (status, body) = answer(user);
            exchange.answer(status, &headers, body).await;
        }
    });
    users
}

fn behind_login(user: &'static str) -> (u16, &'static str) {
    if user == "nobody" { (401, "log in") } else { (200, user) }
}

/// Requests `/x`, and waits for the fetches that this causes at any of the nodes.
async fn visit(node: &Node, all: &[Node], headers: &str) -> Answer {
    let answer = node.get("/x", headers).await;
    eventually(|| all.iter().chain([node]).all(|node| node.zones.cache.tasks.is_empty())).await;
    answer
}

#[tokio::test]
async fn a_file_behind_a_login_reaches_no_other_client_at_any_member() {
    let forced = "{'rules': [{'path': '/*', 'force_ttl': '1h', 'share_private_responses': true}]}";
    for (policy, caching) in [
        ("{}", PUBLIC),
        ("{}", FRESH),
        (APP, PUBLIC),
        (APP, "cache-control: s-maxage=600"),
        (APP, "cdn-cache-control: max-age=600 | vary: accept"),
        (forced, "cache-control: private"),
    ] {
        for (credential, member) in CREDENTIALS.into_iter().zip([0, 1].into_iter().cycle()) {
            let origin = Origin::new().await;
            let (nodes, _) = cluster(&origin, limits());
            nodes.iter().for_each(|node| set_policy(node, &origin, policy));
            serve(&origin, caching, behind_login);
            assert_eq!(visit(&nodes[member], &nodes, credential).await.text(), "anna");
            for node in &nodes {
                assert_eq!(node.get("/x", BEN).await.text(), "ben", "{policy} {caching} {credential}");
                assert_eq!(node.get("/x", "").await.status, 401, "{policy} {caching} {credential}");
            }
        }
    }
}

#[tokio::test]
async fn a_file_behind_a_login_reaches_no_stranger_through_a_holder() {
    let Pair { origin, holder, remote } = Pair::new("{'cluster': true, 'app': true}").await;
    serve(&origin, PUBLIC, behind_login);
    assert_eq!(visit(&remote, std::slice::from_ref(&holder), ANNA).await.text(), "anna");
    assert_eq!([remote.get("/x", "").await.status, holder.get("/x", "").await.status], [401; 2]);
}

#[tokio::test]
async fn a_private_file_costs_one_further_request() {
    for policy in ["{}", APP] {
        let (origin, node) = start(policy).await;
        let users = serve(&origin, "cache-control: public, max-age=600", |user| match user {
            "nobody" => (401, ""),
            _ => (200, "photo"),
        });
        for credential in [ANNA, ANNA, BEN, ANNA] {
            assert_eq!(visit(&node, &[], credential).await.text(), "photo");
        }
        assert_eq!(*users.lock(), ["anna", "nobody", "anna", "ben", "anna"], "{policy}");
    }
}

#[tokio::test]
async fn visitors_with_cookies_get_hits_for_a_public_file_that_only_they_request() {
    let ruled = "{'rules': [{'path': '/*', 'ttl': '1h'}]}";
    for (policy, caching) in [
        ("{}", PUBLIC),
        (APP, PUBLIC),
        ("{}", "cache-control: max-age=600 | content-type: text/css"),
        (ruled, ""),
    ] {
        let origin = Origin::new().await;
        let (nodes, _) = cluster(&origin, limits());
        nodes.iter().for_each(|node| set_policy(node, &origin, policy));
        let users = serve(&origin, caching, |_| (200, "logo"));
        assert_eq!(visit(&nodes[1], &nodes, ANNA).await.text(), "logo");
        for node in &nodes[..2] {
            assert_eq!(node.get("/x", BEN).await.cache_status(), "pop; hit", "{policy} {caching}");
        }
        assert_eq!(*users.lock(), ["anna", "nobody"], "{policy} {caching}");
    }
}

#[tokio::test]
async fn a_user_does_not_get_the_page_for_strangers() {
    // Only a user's earlier visit shows that a page is not what its `public` says.
    for (caching, first) in [(FRESH, ""), (FRESH, ANNA), (PUBLIC, ANNA)] {
        let (origin, node) = start("{}").await;
        serve(&origin, &format!("{caching} | content-type: text/html"), |user| (200, &user[..3]));
        visit(&node, &[], first).await;
        visit(&node, &[], "").await;
        let node = node.restart(&origin).await;
        for (credential, page) in [(ANNA, "ann"), (BEN, "ben"), ("", "nob")] {
            assert_eq!(visit(&node, &[], credential).await.text(), page, "{caching} after {first:?}");
        }
        assert_eq!(node.get("/x", "").await.cache_status(), "pop; hit");
    }
}

#[tokio::test]
async fn a_response_that_varies_by_all_credentials_is_stored_for_them() {
    let (origin, node) = start("{}").await;
    let users = serve(&origin, &format!("{FRESH} | vary: cookie"), |user| (200, user));
    let with_key = "cookie: a=1 | x-api-key: anna";
    for (credential, page) in [
        (ANNA, "anna"),
        (BEN, "ben"),
        (ANNA, "anna"),
        (with_key, "anna"),
        ("cookie: a=1", "nobody"),
        (with_key, "anna"),
    ] {
        assert_eq!(visit(&node, &[], credential).await.text(), page);
    }
    assert_eq!(*users.lock(), ["anna", "ben", "anna", "nobody", "anna"]);
}

#[tokio::test]
async fn requests_that_have_joined_a_user_get_only_what_the_confirmation_gets() {
    for (status, body) in [(200, "photo"), (401, "log in")] {
        let (origin, node) = start("{}").await;
        let user = node.begin("/x", ANNA);
        let exchange = origin.next().await;
        let stranger = node.begin("/x", "");
        node.wait_for_waiters(1).await;
        exchange.answer(200, &format!("{PUBLIC} | x-user: anna"), "photo").await;
        assert_eq!(finish(user).await.text(), "photo");
        assert!(!origin.answer(status, PUBLIC, body).await.contains("anna"));
        let answer = finish(stranger).await;
        assert!(answer.is(status, body.as_bytes()) && !answer.headers.contains_key("x-user"), "{answer:?}");
    }
}

#[tokio::test]
async fn a_user_neither_renews_nor_replaces_a_file_that_has_become_private() {
    for (status, body) in [(304, ""), (200, "secret")] {
        let (origin, node) = start(APP).await;
        node.fill(&origin, "/x", &format!("{PUBLIC} | age: 700 | etag: \"1\""), "old").await;
        let user = node.begin("/x", ANNA);
        origin.answer(status, PUBLIC, body).await;
        assert_eq!(finish(user).await.status, 200);
        assert!(!origin.answer(401, "", "").await.contains("anna"));
        node.wait_for_bodies(0).await;
        assert_eq!(node.count_stored("/x").await, 0);
    }
}

#[tokio::test]
async fn the_missing_parts_of_a_public_file_are_requested_without_credentials() {
    let origin = Origin::new().await;
    let data = content(8 * MIB, 0);
    let node = Node::new(&origin);
    let headers = format!("{PUBLIC} | etag: \"1\"");
    for (credential, start) in [("", 0), (ANNA, 6 * MIB)] {
        let request = node.begin("/x", &format!("range: bytes={start}-{} | {credential}", start + 7));
        let exchange = origin.next().await;
        assert_eq!(exchange.header("cookie"), None);
        exchange.send_part(&data, start..start + 2 * MIB, &headers).await;
        assert!(finish(request).await.is(206, &data[start..start + 8]));
    }
}

#[tokio::test]
async fn a_script_of_a_user_gets_its_length_if_the_zone_sends_differences() {
    for (policy, target, length) in [
        ("{'app': true, 'compress': true}", "/app-Bx3a9_kQ.js", Some("70000")),
        ("{'app': true, 'compress': true}", "/app.js", None),
        (APP, "/app-Bx3a9_kQ.js", None),
    ] {
        let (origin, node) = start(policy).await;
        let user = node.begin(target, ANNA);
        let mut exchange = origin.next().await;
        exchange.send_head(200, &format!("{PUBLIC} | transfer-encoding: chunked")).await;
        let body = "x".repeat(70_000);
        exchange.send(format!("11170\r\n{body}\r\n0\r\n\r\n").as_bytes()).await;
        let answer = finish(user).await;
        assert!(answer.is(200, body.as_bytes()), "{target}");
        assert_eq!(answer.headers.get("content-length").map(|value| value.to_str().unwrap()), length);
    }
}

#[tokio::test]
async fn large_bodies_are_compared_by_their_bytes_and_stored_whole() {
    for (strangers, is_shared) in [("a", true), ("b", false)] {
        let (origin, node) = start(APP).await;
        let headers = format!("{PUBLIC} | etag: W/\"1\"");
        let [own, other] = ["a", strangers].map(|letter| letter.repeat(100_000));
        let user = node.begin("/x", ANNA);
        origin.answer(200, &headers, &own).await;
        assert!(finish(user).await.is(200, own.as_bytes()));
        origin.answer(200, &headers, &other).await;
        assert!(visit(&node, &[], "").await.is(200, other.as_bytes()));
        let user = node.begin("/x", BEN);
        if !is_shared {
            origin.answer(200, &headers, &own).await;
        }
        assert!(finish(user).await.is(200, own.as_bytes()));
    }
}

#[tokio::test]
async fn no_variant_of_a_file_that_differs_for_users_reaches_them() {
    let (origin, node) = start(APP).await;
    serve(&origin, &format!("{PUBLIC} | vary: accept-language"), |user| (200, user));
    for (headers, page) in
        [(ANNA, "anna"), ("accept-language: de", "nobody"), ("accept-language: de | cookie: user=ben", "ben")]
    {
        assert_eq!(visit(&node, &[], headers).await.text(), page);
    }
}
