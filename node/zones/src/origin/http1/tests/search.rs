//! Generated and damaged responses: each is refused by both clients, or is the same for both.

use bytes::Bytes;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1::Builder;
use hyper_util::rt::TokioIo;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::origin::http1::wire::fuzz::{Asked, check, read};

type Parts = (StatusCode, HeaderMap, Vec<u8>, HeaderMap);

const STATUS_LINES: [&str; 7] = [
    "HTTP/1.1 200 OK",
    "HTTP/1.1 200 OK",
    "HTTP/1.0 200",
    "HTTP/1.1 204 No Content",
    "HTTP/1.1 304 ",
    "HTTP/1.1 100 Continue\r\nContent-Length: 3\r\n\r\nHTTP/1.1 404 X",
    "\r\nHTTP/1.1 999 X",
];
const LINES: [&str; 18] = [
    "Content-Length: 0",
    "Content-Length: 5",
    "content-length: 5, 5",
    "Content-Length : 7",
    "Content-Length: -5",
    "Content-Length:",
    "Transfer-Encoding: chunked",
    "Transfer-Encoding: chunked",
    "Transfer-Encoding: chunked",
    "transfer-encoding: gzip, Chunked",
    "Transfer-Encoding: chunked, gzip",
    "Transfer-Encoding:\r\n chunked",
    "Connection: close",
    "Connection: keep-alive",
    "X-A: 1\r\n\t2",
    "X-A: ä",
    "X-Empty:",
    "Set-Cookie: a=b",
];
const PIECES: [&str; 10] = [
    "5\r\nhello\r\n",
    "5\r\nhello\r\n",
    "00000000000000000A \t;x=\"y\"\r\n0123456789\r\n",
    "0\r\n\r\n",
    "0\r\n\r\n",
    "0;x\r\nT: 1\r\nT: 2\r\n\r\n",
    "1\nx\n",
    "\r\n",
    "hello",
    "HTTP/1.1 200 OK\r\n\r\n",
];

fn responses() -> impl Strategy<Value = Vec<u8>> {
    let lines = prop::collection::vec(select(&LINES[..]), 0..4);
    let pieces = prop::collection::vec(select(&PIECES[..]), 0..5);
    let byte = prop::option::of(select(&b"\r\n \t:;,05F\0\x7f\xff"[..]));
    let damage = prop::collection::vec((any::<Index>(), any::<bool>(), byte), 0..3);
    (select(&STATUS_LINES[..]), lines, pieces, damage).prop_map(|(status, lines, pieces, damage)| {
        let head: String = [status].into_iter().chain(lines).flat_map(|line| [line, "\r\n"]).collect();
        let mut bytes = format!("{head}\r\n{}", pieces.concat()).into_bytes();
        for (place, replaces, byte) in damage {
            let at = place.index(bytes.len());
            bytes.splice(at..at + usize::from(replaces), byte);
        }
        bytes
    })
}

async fn read_with_hyper(response: Vec<u8>, is_head: bool) -> Option<Parts> {
    let (mut origin, stream) = tokio::io::duplex(4096);
    let (mut sender, driver) = Builder::new()
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .handshake(TokioIo::new(stream))
        .await
        .unwrap();
    tokio::spawn(driver);
    tokio::spawn(async move {
        assert!(origin.read(&mut [0; 1024]).await.unwrap() > 0);
        origin.write_all(&response).await.unwrap();
    });
    let request = Request::builder().method(if is_head { Method::HEAD } else { Method::GET });
    let (head, body) =
        sender.send_request(request.body(Empty::<Bytes>::new()).unwrap()).await.ok()?.into_parts();
    let body = body.collect().await.ok()?;
    let trailers = body.trailers().cloned().unwrap_or_default();
    Some((head.status, head.headers, body.to_bytes().to_vec(), trailers))
}

fn compare(response: Vec<u8>, choice: u8) -> Result<(), TestCaseError> {
    check(&[&[choice], &response[..]].concat());
    let is_head = choice.is_multiple_of(8);
    let own = read(Asked { is_head, may_repair: false }, &response, usize::MAX);
    let own = own.map(|message| (message.status, message.headers, message.body, message.trailers));
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let theirs = runtime.block_on(read_with_hyper(response.clone(), is_head));
    prop_assert_eq!(own, theirs, "{}", response.escape_ascii());
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(3000) })]

    #[test]
    fn a_response_is_read_as_hyper_reads_it(response in responses(), choice: u8) {
        compare(response, choice)?;
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300_000))]

    #[test]
    #[ignore = "takes a minute"]
    fn http1_search(response in responses(), choice: u8) {
        compare(response, choice)?;
    }
}
