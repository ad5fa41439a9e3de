//! Origins that log in a connection, as with NTLM.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::cluster::cluster;
use super::policies::{set_policy, start};
use super::*;

/// Serves connections that stay open. `SCHEME hello` gets a challenge, and `SCHEME NAME` then logs in the same connection.
/// `SCHEME ticket` needs no challenge. Returns the number of open connections that are logged in.
fn serve_logins(origin: &Origin) -> Arc<AtomicUsize> {
    let (listener, count) = (Arc::clone(&origin.0), Arc::new(AtomicUsize::new(0)));
    let logged_in = Arc::clone(&count);
    tokio::spawn(async move {
        loop {
            tokio::spawn(serve_connection(listener.accept().await.unwrap().0, Arc::clone(&logged_in)));
        }
    });
    count
}

async fn serve_connection(stream: TcpStream, logged_in: Arc<AtomicUsize>) {
    let mut exchange = Exchange { head: String::new(), stream: BufReader::new(stream) };
    let (mut is_challenged, mut user) = (false, None);
    loop {
        exchange.head.clear();
        while exchange.stream.read_line(&mut exchange.head).await.unwrap_or(0) > 2 {}
        if exchange.head.is_empty() || exchange.head.starts_with("GET /close ") {
            break;
        }
        assert!(
            exchange.header("host").is_some() && !exchange.head.contains(" http://"),
            "{}",
            exchange.head
        );
        let credential = exchange.header("authorization").or(exchange.header("proxy-authorization"));
        match credential.and_then(|text| text.split_whitespace().last()) {
            Some("hello") => is_challenged = true,
            Some(name) if user.is_none() && (is_challenged || name == "ticket") => {
                user = Some(name.to_owned());
                logged_in.fetch_add(1, Ordering::SeqCst);
            }
            Some(_) | None => {}
        }
        let head = match user {
            Some(_) => "200 OK\r\ncache-control: public, max-age=600",
            None => "401 No\r\nwww-authenticate: NTLM",
        };
        let body = user.as_deref().unwrap_or("nobody");
        exchange
            .send(format!("HTTP/1.1 {head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes())
            .await;
    }
    logged_in.fetch_sub(user.iter().len(), Ordering::SeqCst);
}

async fn ask(node: &Node, connection: &ClientConnection, line: &str, headers: &str) -> String {
    finish(node.send_on(connection, line, headers, "")).await.text().to_owned()
}

#[tokio::test]
async fn each_client_keeps_its_own_login_and_a_stranger_gets_none() {
    for (policy, scheme) in
        [("{}", "NTLM"), ("{'app': true}", "negotiate"), ("{}", "KERBEROS"), ("{}", "Nego2\t")]
    {
        let origin = Origin::new().await;
        let (nodes, _) = cluster(&origin, limits());
        nodes.iter().for_each(|node| set_policy(node, &origin, policy));
        let logged_in = serve_logins(&origin);
        let users = ["ann", "bob"].map(|name| (name, ClientConnection::default()));
        for (_, connection) in &users {
            let hello = format!("authorization: {scheme} hello");
            assert_eq!(ask(&nodes[1], connection, "GET /x", &hello).await, "nobody");
        }
        for (name, connection) in &users {
            let login = format!("authorization: {scheme} {name}");
            assert_eq!(ask(&nodes[1], connection, "GET /x", &login).await, *name, "{scheme}");
        }
        for line in ["GET /x", "POST /x", "GET /y"] {
            for (name, connection) in &users {
                assert_eq!(ask(&nodes[1], connection, line, "").await, *name, "{scheme} {line}");
            }
            for node in &nodes {
                assert_eq!(ask(node, &ClientConnection::default(), line, "").await, "nobody");
            }
        }
        drop(users);
        eventually(|| logged_in.load(Ordering::SeqCst) == 0).await;
    }
}

#[tokio::test]
async fn the_clients_of_a_proxy_do_not_share_the_login_of_its_connection() {
    let (origin, node) = start("{}").await;
    let proxy = ClientConnection::default();
    serve_logins(&origin);
    for (client, credential, user) in
        [(1, "authorization: Negotiate ticket", "ticket"), (2, "", "nobody"), (1, "", "ticket")]
    {
        let headers = format!("via: proxy | x-forwarded-for: 192.0.2.{client} | {credential}");
        assert_eq!(ask(&node, &proxy, "GET /x", &headers).await, user);
    }
}

#[tokio::test]
async fn no_other_way_of_a_login_leads_into_the_shared_connections() {
    for (policy, line, headers, user) in [
        ("{}", "GET /x", "proxy-authorization: Negotiate ticket", "nobody"),
        ("{}", "GET /x", "authorization: Basic a, Negotiate ticket", "ticket"),
        ("{}", "DELETE /x", "authorization: Negotiate ticket", "ticket"),
        ("{'request_headers': ['Authorization: Negotiate ticket']}", "GET /x", "", "ticket"),
        (
            "{'kind': 'huggingface'}",
            "GET /api/models/o/n",
            "trusted: 1 | authorization: Negotiate ticket",
            "ticket",
        ),
    ] {
        let (origin, node) = start(policy).await;
        let logged_in = serve_logins(&origin);
        assert_eq!(ask(&node, &ClientConnection::default(), line, headers).await, user, "{policy} {headers}");
        set_policy(&node, &origin, "{}");
        assert_eq!(node.get("/x", "").await.text(), "nobody", "{policy} {headers}");
        eventually(|| logged_in.load(Ordering::SeqCst) == 0).await;
    }
}

#[tokio::test]
async fn a_client_logs_in_again_after_the_origin_has_closed_its_connection() {
    let (origin, node) = start("{}").await;
    let client = ClientConnection::default();
    serve_logins(&origin);
    assert_eq!(ask(&node, &client, "GET /x", "authorization: Negotiate ticket").await, "ticket");
    assert_eq!(finish(node.send_on(&client, "GET /close", "", "")).await.status, 502);
    for (headers, user) in
        [("", "nobody"), ("authorization: NTLM hello", "nobody"), ("authorization: NTLM ann", "ann")]
    {
        assert_eq!(ask(&node, &client, "GET /x", headers).await, user);
    }
}

#[tokio::test]
async fn at_the_limit_the_oldest_login_loses_its_connection() {
    let (origin, node) = start("{}").await;
    node.zones.cache.upstream.requests.set_limit(4);
    let logged_in = serve_logins(&origin);
    let clients = [(); 3].map(|()| ClientConnection::default());
    for client in &clients {
        assert_eq!(ask(&node, client, "GET /x", "authorization: Negotiate ticket").await, "ticket");
    }
    eventually(|| logged_in.load(Ordering::SeqCst) == 2).await;
    for (client, user) in clients.iter().rev().zip(["ticket", "ticket", "nobody"]) {
        assert_eq!(ask(&node, client, "GET /x", "").await, user);
    }
}
