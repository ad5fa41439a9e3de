use pop_connector::Exchange as _;
use pop_ilp::decode_reply;
use pop_ilp::spsp::ReceiverDetails;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;
use crate::{LinkError, PaymentPointer, ReceiverStore};

fn links() -> HttpLinks {
    HttpLinks::new(LinkClient::new(b"").unwrap())
}

#[tokio::test]
async fn packets_are_answered_over_http() {
    let (bob, chain) = receiver("test.bob");
    let server = TestServer::start(BtpSockets::new(), chain, &["alice"]).await;
    let links = links();
    links.insert(account("bob"), server.url(), "alice");
    let to = account("bob");
    let send = |request: Prepare| links.exchange(&to, request.into_bytes(), expiry(DEADLINE));
    let response = in_time(send(packet(&bob, 5, DEADLINE))).await.unwrap();
    assert!(decode_reply(response).unwrap().is_ok());

    links.insert(account("bob"), server.url(), "mallory");
    assert_eq!(in_time(send(packet(&bob, 5, DEADLINE))).await, None, "the token is wrong");
    links.remove(&account("bob"));
    assert_eq!(in_time(send(packet(&bob, 5, DEADLINE))).await, None, "there is no server");
}

#[tokio::test]
async fn invalid_requests_have_a_status() {
    let server = TestServer::start(BtpSockets::new(), receiver("test.bob").1, &["alice"]).await;
    let token = "authorization: Bearer alice\r\n";
    let table = [
        ("POST", token, "content-length: 100000\r\n", "413"),
        ("POST", "authorization: bEARER  alice\r\n", "", "200"),
        ("POST", "authorization: Basic alice\r\n", "", "401"),
        ("POST", "authorization: Bearer Alice\r\n", "", "401"),
        ("POST", "authorization: Bearer bob\r\n", "", "401"),
        ("POST", "", "content-length: 100000\r\n", "401"),
        ("GET", token, "", "404"),
        ("DELETE", token, "", "405"),
        ("GET", token, "connection: upgrade\r\nupgrade: websocket\r\n", "400"),
    ];
    for (method, authorization, header, expected) in table {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let request =
            format!("{method} /ilp HTTP/1.1\r\nhost: a\r\n{authorization}{header}\r\n{}", " ".repeat(80_000));
        let body = if header.starts_with("content-length") { request.len() } else { request.len() - 80_000 };
        let _ = stream.write_all(&request.as_bytes()[..body]).await;
        let mut status = [0; 12];
        in_time(stream.read_exact(&mut status)).await.unwrap();
        assert_eq!(std::str::from_utf8(&status[9..]).unwrap(), expected, "{method} {authorization}{header}");
    }
}

#[tokio::test]
async fn a_packet_is_processed_although_its_client_disconnects() {
    let (waiting, chain) = Waiting::new();
    let server = TestServer::start(BtpSockets::new(), chain, &["alice"]).await;
    let links = links();
    links.insert(account("bob"), server.url(), "alice");
    let request = packet(&receiver("test.bob").0, 5, DEADLINE).into_bytes();
    {
        let (bob, expires_at) = (account("bob"), expiry(DEADLINE));
        tokio::select! {
            response = links.exchange(&bob, request, expires_at) => panic!("{response:?}"),
            () = in_time(waiting.started.notified()) => {}
        }
    }
    drop(links);
    waiting.proceed.notify_one();
    in_time(waiting.started.notified()).await;
    assert_eq!(waiting.answered.load(Ordering::Relaxed), 1);
}

/// The clock is paused, so the time passes as soon as client and server wait.
#[tokio::test(start_paused = true)]
async fn slow_clients_are_disconnected() {
    let server = TestServer::start(BtpSockets::new(), receiver("test.bob").1, &["alice"]).await;
    let head = "POST /ilp HTTP/1.1\r\nhost: a\r\nauthorization: Bearer alice\r\n";
    let with_length = format!("{head}content-length: 1000\r\n\r\n");
    // What the client sends at once, before one character each second, and the response.
    for (start, expected) in [("", ""), (head, ""), (&with_length, "HTTP/1.1 408")] {
        let started = tokio::time::Instant::now();
        let (mut reader, mut writer) = TcpStream::connect(server.address).await.unwrap().into_split();
        writer.write_all(start.as_bytes()).await.unwrap();
        let send_slowly = async {
            while writer.write_all(b"a").await.is_ok() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        let mut response = Vec::new();
        let read = async {
            // A server that closes the connection before it has read everything resets it.
            let _ = reader.read_to_end(&mut response).await;
        };
        in_time(futures::future::join(send_slowly, read)).await;
        assert!(started.elapsed() < Duration::from_secs(20), "{start:?}: {:?}", started.elapsed());
        assert_eq!(response.get(..12).unwrap_or_default(), expected.as_bytes(), "{start:?}");
    }
}

/// The clock is paused, so the time passes as soon as client and server wait.
#[tokio::test(start_paused = true)]
async fn clients_that_never_read_are_disconnected() {
    let server = TestServer::start(BtpSockets::new(), receiver("test.bob").1, &["alice"]).await;
    let started = tokio::time::Instant::now();
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let requests = "GET / HTTP/1.1\r\nhost: a\r\n\r\n".repeat(1000);
    let send = async {
        // The responses fill all buffers. Then the server cannot write, and does not read either.
        while stream.write_all(requests.as_bytes()).await.is_ok() {}
    };
    tokio::time::timeout(Duration::from_secs(700), send).await.expect("the connection stays open");
    assert!(started.elapsed() > Duration::from_secs(1), "the server did not wait for the client");
}

#[tokio::test]
async fn a_server_that_never_answers_costs_only_the_lifetime_of_a_packet() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let links = links();
    let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
    links.insert(account("bob"), url, "alice");
    let lifetime = Duration::from_millis(200);
    let request = packet(&receiver("test.bob").0, 5, lifetime).into_bytes();
    assert_eq!(in_time(links.exchange(&account("bob"), request, expiry(lifetime))).await, None);
}

#[tokio::test]
async fn a_response_without_an_end_is_not_read() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url: PaymentPointer = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
    let server = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert!(stream.read(&mut [0; 1000]).await.unwrap() > 0);
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        while stream.write_all(&[b' '; 1000]).await.is_ok() {}
    };
    let client = LinkClient::new(b"").unwrap();
    let (response, ()) = in_time(futures::future::join(url.resolve(&client), server)).await;
    assert!(matches!(response, Err(LinkError::TooLong(_))), "{response:?}");
}

/// Opens a connection for each request of `/bob`.
struct Bob(Arc<StreamConnections>);

impl ReceiverStore for Bob {
    fn receiver(&self, host: &str, path: &str) -> Option<ReceiverDetails> {
        assert!(host.starts_with("localhost:"));
        self.0.open(Amount::MAX).ok().filter(|_| path == "/bob")
    }
}

#[tokio::test]
async fn servers_with_tls_describe_receivers_and_accept_links() {
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let key = PrivateKeyDer::Pkcs8(signing_key.serialize_der().into());
    let tls = tls.with_no_client_auth().with_single_cert(vec![cert.der().clone()], key).unwrap();

    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = tcp.local_addr().unwrap().port();
    let listener = LinkListener::new(tcp, Some(Arc::new(tls))).unwrap();
    let (connections, handler) = receiver("test.bob");
    let server = LinkServer {
        handler,
        tokens: Arc::new(AccessTokens::default().with(account("alice"), "token")),
        sockets: BtpSockets::new(),
        receivers: Some(Arc::new(Bob(Arc::clone(&connections)))),
    };
    let stop = CancellationToken::new();
    let server = tokio::spawn(server.serve(listener, stop.clone()));

    let client = LinkClient::new(cert.pem().as_bytes()).unwrap();
    let resolve = async |path| {
        let pointer: PaymentPointer = format!("https://localhost:{port}/{path}").parse().unwrap();
        in_time(pointer.resolve(&client)).await
    };
    let details = resolve("bob").await.unwrap();
    assert!(details.destination.as_str().starts_with("test.bob."));
    assert!(matches!(resolve("carol").await, Err(LinkError::Status(404))));

    let sockets = BtpSockets::new();
    let url = format!("btp+wss://localhost:{port}").parse().unwrap();
    let peer = BtpPeer { account: account("bob"), url, username: String::new(), token: "token".to_owned() };
    sockets.connect(client, peer, receiver("test.alice").1);
    in_time(sockets.wait_until(&account("bob"), true)).await;
    stop.cancel();
    in_time(server).await.unwrap().unwrap();
}

#[tokio::test]
async fn listeners_for_other_machines_need_tls() {
    // Nothing connects to it.
    let tcp = TcpListener::bind("0.0.0.0:0").await.unwrap();
    let error = LinkListener::new(tcp, None).err().unwrap();
    assert!(error.to_string().contains("needs TLS"));
}
