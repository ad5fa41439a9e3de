//! Logins of a connection, as with NTLM, through the gateway and through a holder.

use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use pop_testkit::Node;

use super::GATEWAY;
use super::holders::tunnel;
use super::policies::read_head;

const CHALLENGE: &str = "401 No\r\nwww-authenticate: NTLM challenge\r\ncontent-length: 0";
const PAGE: &str = "200 OK\r\ncache-control: public, max-age=600\r\ncontent-length: 0";
const WEB_SOCKET: &str = "connection: upgrade\r\nupgrade: websocket\r\n";

type Connection = BufReader<TcpStream>;

fn send(client: &mut Connection, headers: &str) {
    write!(client.get_mut(), "GET /x HTTP/1.1\r\nhost: a.example\r\n{headers}\r\n").unwrap();
}

/// Returns the next connection with a request. The probe of an unused origin sends none.
fn accept(origin: &TcpListener) -> Connection {
    loop {
        let (stream, _) = origin.accept().unwrap();
        stream.set_read_timeout(Some(crate::daemon::TIMEOUT)).unwrap();
        if stream.peek(&mut [0]).unwrap() > 0 {
            return BufReader::new(stream);
        }
    }
}

/// Answers the next request on a connection to the origin, and returns the head that the client gets.
fn answer(server: &mut Connection, response: &str, client: &mut Connection) -> String {
    assert!(read_head(server).starts_with("get /x "));
    write!(server.get_mut(), "HTTP/1.1 {response}\r\n\r\n").unwrap();
    read_head(client)
}

/// Logs in with requests that have these headers, while a stranger asks for the same page. Ends with a WebSocket.
fn log_in(node: &Node, origin: &TcpListener, headers: &str) {
    let connect = || BufReader::new(TcpStream::connect(node.gateway().unwrap()).unwrap());
    let mut user = connect();
    send(&mut user, &format!("{headers}authorization: NTLM hello\r\n"));
    let mut own = accept(origin);
    assert!(answer(&mut own, CHALLENGE, &mut user).contains("ntlm challenge"));
    for credential in ["authorization: NTLM user\r\n", ""] {
        send(&mut user, credential);
        assert!(answer(&mut own, PAGE, &mut user).contains("fwd=bypass"));
        let mut stranger = connect();
        send(&mut stranger, "");
        let mut other = accept(origin);
        let refusal = format!("{CHALLENGE}\r\nconnection: close");
        assert!(answer(&mut other, &refusal, &mut stranger).starts_with("http/1.1 401"));
    }
    send(&mut user, WEB_SOCKET);
    assert!(
        answer(&mut own, &format!("101 Yes\r\n{}", WEB_SOCKET.trim_end()), &mut user)
            .starts_with("http/1.1 101")
    );
    own.get_mut().write_all(b"ping").unwrap();
    let mut word = [0; 4];
    user.read_exact(&mut word).unwrap();
    assert_eq!(&word, b"ping");
}

#[test]
fn a_login_keeps_its_connection_to_the_origin_for_itself() {
    let origin = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", origin.local_addr().unwrap());
    let alone = Node::start(&GATEWAY).unwrap();
    alone.call(&["zone", "add", "a.example", "--origin", &url, "--app"]).unwrap();
    let (server, _home) = tunnel(&url, &["--app"]);
    for node in [&alone, &server] {
        log_in(node, &origin, "");
        log_in(node, &origin, WEB_SOCKET);
    }
}
