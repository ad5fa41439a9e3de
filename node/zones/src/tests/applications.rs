//! The oddities of applications.

use super::policies::{set_policy, start};
use super::*;

const APP: &str = "{'app': true}";

#[tokio::test]
async fn polls_that_time_out_make_an_application_silent_only_after_a_failed_probe() {
    for is_down in [false, true] {
        let (origin, node) = start("{'app': true, 'timeout': '3s'}").await;
        node.zones.table.read().handlers[0].zone.state.set_down(is_down);
        let polls = [node.begin("/poll/1", ""), node.begin("/poll/2", "")];
        let _held = [origin.next().await, origin.next().await];
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(3)).await;
        tokio::time::resume();
        for poll in polls {
            assert_eq!(finish(poll).await.status, 504);
        }
        assert_eq!(node.zones.stats()[0].origin_silent, is_down);
    }
}

#[tokio::test]
async fn an_error_with_a_guessed_lifetime_answers_only_anonymous_requests() {
    let (origin, node) = start("{}").await;
    let stranger = node.begin("/x", "");
    origin.answer(404, "last-modified: Thu, 01 Jan 2015 00:00:00 GMT", "missing").await;
    assert_eq!(finish(stranger).await.status, 404);
    assert_eq!(node.count_stored("/x").await, 1);
    assert!(node.get("/x", "").await.is(404, b"missing"));
    let owner = node.begin("/x", "cookie: a=1");
    let head = origin.answer(200, "", "mine").await;
    assert!(!head.contains("if-modified-since"), "{head}");
    assert!(finish(owner).await.is(200, b"mine"));
}

#[tokio::test]
async fn a_304_for_another_file_does_not_select_the_stored_one() {
    for other in ["last-modified: Mon, 01 Jan 2024 00:00:00 GMT", "cache-control: private"] {
        let (origin, node) = start(APP).await;
        let public = "cache-control: public, max-age=0 | last-modified: Wed, 01 Jan 2025 00:00:00 GMT";
        node.fill(&origin, "/x", public, "preview").await;
        let user = node.begin("/x", "cookie: a=1");
        origin.answer(304, other, "").await;
        assert!(!origin.answer(200, other, "full").await.contains("if-modified-since"));
        assert_eq!(finish(user).await.text(), "full");
    }
}

#[tokio::test]
async fn only_a_static_page_of_an_application_is_fetched_again_without_its_tag() {
    for (policy, tag, kind, has_condition) in [
        (APP, "W/\"3-3e8\"", "text/html", false),
        (APP, "W/\"3-3e8\"", "image/png", true),
        (APP, "\"3-3e8\"", "text/html", true),
        (APP, "W/\"33e8\"", "text/html", true),
        ("{}", "W/\"3-3e8\"", "text/html", true),
    ] {
        let (origin, node) = start(policy).await;
        let headers = format!("cache-control: public, max-age=0 | etag: {tag} | content-type: {kind}");
        node.fill(&origin, "/x", &format!("{headers} | x-robots-tag: noindex"), "old").await;
        let request = node.begin("/x", "");
        let head = origin.answer(200, &headers, "new").await;
        assert_eq!(head.contains("if-none-match"), has_condition, "{policy} {headers}");
        let answer = finish(request).await;
        assert!(answer.is(200, b"new") && !answer.headers.contains_key("x-robots-tag"));
    }
}

#[tokio::test]
async fn interim_responses_restart_the_timeout() {
    let (origin, node) = start("{'app': true, 'timeout': '20s'}").await;
    let job = node.send("POST /job", "", "");
    let mut exchange = origin.next().await;
    exchange.stream.get_ref().set_nodelay(true).unwrap();
    for _ in 0..30 {
        exchange.send(b"HTTP/1.1 102 Processing\r\n\r\n").await;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(1)).await;
        tokio::time::resume();
    }
    exchange.answer(200, "", "done").await;
    assert!(finish(job).await.is(200, b"done"));
}

#[tokio::test]
async fn several_ranges_of_a_file_that_is_not_stored_reach_the_origin() {
    let (origin, node) = start(APP).await;
    let request = node.begin("/x", "range: bytes=0-0,2-2");
    origin.answer(200, "", "whole").await;
    assert!(origin.answer(206, "", "parts").await.contains("range: bytes=0-0,2-2"));
    assert!(finish(request).await.is(206, b"parts"));
}

#[tokio::test]
async fn an_option_gives_the_origin_header_names_in_title_case() {
    for (policy, name) in [(APP, "authorization"), ("{'title_case_headers': true}", "Authorization")] {
        let (origin, node) = start(policy).await;
        let _request = node.begin("/x", "authorization: Bearer a");
        assert_eq!(origin.next().await.header(name), Some("Bearer a"));
    }
}

#[tokio::test]
async fn explain_names_the_option_for_a_dot_segment_only_if_it_helps() {
    let (_origin, node) = start("{'rules': [{'path': '/d/*', 'ttl': '1h'}]}").await;
    for (url, helps) in [("a.example/d/./a", true), ("a.example/./d/a", false), ("a.example/d/a", false)] {
        let reason = node.zones.explain(url).await.unwrap().reason.unwrap();
        assert_eq!(reason.contains("--cache-dot-segments"), helps, "{url}");
    }
}

#[tokio::test]
async fn several_ranges_of_a_stored_file_reach_the_origin_only_with_the_option() {
    let ranges = "range: bytes=0-0,2-2";
    let (origin, node) = start("{'timeout': '60s'}").await;
    node.fill(&origin, "/x", FRESH, "whole").await;
    assert!(node.get("/x", ranges).await.is(200, b"whole"));
    set_policy(&node, &origin, "{'forward_multi_range': true}");
    let request = node.begin("/x", ranges);
    assert!(origin.answer(206, FRESH, "parts").await.contains(ranges));
    assert!(finish(request).await.is(206, b"parts"));
    assert!(node.get("/x", "range: bytes=0-2").await.is(206, b"who"));
}

/// Returns a node whose application has answered and has stopped, with the socket that keeps its port.
async fn stopped_application() -> (Node, tokio::net::TcpSocket) {
    let bind = |address| {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_reuseport(true).unwrap();
        socket.bind(address).unwrap();
        socket
    };
    let reserved = bind("127.0.0.1:0".parse().unwrap());
    let origin = Origin(Arc::new(bind(reserved.local_addr().unwrap()).listen(16).unwrap()));
    let node = Node::new(&origin);
    set_policy(&node, &origin, APP);
    let first = node.begin("/", "");
    origin.answer(200, "", "up").await;
    assert_eq!(finish(first).await.status, 200);
    (node, reserved)
}

fn is_refusing(node: &Node) -> bool {
    let presence = *node.zones.table.read().handlers[0].zone.state.presence.lock();
    matches!(presence, crate::zone::state::Presence::RefusingSince(_))
}

#[tokio::test]
async fn requests_wait_for_an_application_that_restarts() {
    for (line, body) in [("GET /x", ""), ("POST /x", "order")] {
        let (node, reserved) = stopped_application().await;
        let request = node.send(line, &format!("content-length: {}", body.len()), body);
        eventually(|| is_refusing(&node)).await;
        let mut exchange = Origin(Arc::new(reserved.listen(16).unwrap())).next().await;
        let mut received = vec![0; body.len()];
        exchange.stream.read_exact(&mut received).await.unwrap();
        assert_eq!(received, body.as_bytes());
        exchange.answer(200, "", "back").await;
        assert!(finish(request).await.is(200, b"back"));
        assert_eq!(node.zones.stats()[0].origin_errors, 0);
    }
}

#[tokio::test]
async fn after_the_wait_a_browser_gets_a_page_and_a_program_the_text() {
    let (node, _reserved) = stopped_application().await;
    let browser = node.begin("/x", "accept: text/html,*/*;q=0.8");
    eventually(|| is_refusing(&node)).await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(10)).await;
    tokio::time::resume();
    let page = finish(browser).await;
    assert!(
        page.status == 502 && page.text().contains("<p>This site is not available right now."),
        "{page:?}"
    );
    assert!(node.get("/y", "").await.is(502, b"the origin cannot be reached, or sent no valid response\n"));
}

#[tokio::test]
async fn a_stopped_application_is_noticed_within_a_minute_without_visitors() {
    let (node, _reserved) = stopped_application().await;
    let now = std::time::Instant::now();
    let due = |seconds| crate::zones::probes::take_due(&node.zones, 8, now + Duration::from_secs(seconds));
    assert!(due(0).is_empty() && due(39).is_empty());
    crate::origin::probe_origins(Arc::clone(&node.zones.cache.upstream.origin), due(40).remove(0)).await;
    assert_eq!(Vec::from_iter(node.zones.origin_downtimes().into_keys()), ["a.example"]);
}
