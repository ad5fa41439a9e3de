//! Tests of streamed compression, with bodies that each test feeds.

use std::io::Read;

use flate2::read::GzDecoder;
use futures::FutureExt;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use http::{HeaderName, HeaderValue};
use http_body_util::{BodyExt, StreamBody};
use pop_cluster::records::Records;
use pop_store::{Options, Store};
use pop_task::Pool;
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use super::*;
use crate::Zones;
use pop_server::COMPRESSION_MIB;

const TEXT: &str = "content-type: text/html";

type Feed = UnboundedSender<io::Result<Frame<Bytes>>>;

struct Fixture {
    cache: Arc<Cache>,
    _repo: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let repo = tempfile::tempdir().unwrap();
        let store = Store::open(repo.path(), Options::default()).unwrap();
        let records = Records::open(store.state(), Pool::new(), Default::default()).unwrap();
        Self { cache: Zones::new(store, Pool::new(), records).unwrap().cache, _repo: repo }
    }

    /// Returns the response for a client that accepts gzip. Its body ends when the feed is dropped.
    fn respond(&self, status: u16, lines: &str) -> (Feed, Response<Body>) {
        let (feed, frames) = unbounded();
        let mut response = Response::new(Body::new(StreamBody::new(frames)));
        *response.status_mut() = StatusCode::from_u16(status).unwrap();
        *response.headers_mut() = headers(lines);
        (feed, compress_unstored(&self.cache, Some(Encoding::Gzip), response))
    }
}

fn headers(lines: &str) -> HeaderMap {
    let pairs = lines.split(" | ").filter_map(|line| line.split_once(": "));
    pairs
        .map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse::<HeaderValue>().unwrap()))
        .collect()
}

fn send(feed: &Feed, data: &[u8]) {
    feed.unbounded_send(Ok(Frame::data(Bytes::copy_from_slice(data)))).unwrap();
}

fn is_compressed(response: &Response<Body>) -> bool {
    response.headers().contains_key(header::CONTENT_ENCODING)
}

/// Returns all that can be decoded, and whether the stream is complete.
fn decode(packed: &[u8]) -> (Vec<u8>, bool) {
    let mut plain = Vec::new();
    let is_complete = GzDecoder::new(packed).read_to_end(&mut plain).is_ok();
    (plain, is_complete)
}

#[test]
fn gzip_is_accepted_unless_it_is_refused_or_a_range_is_requested() {
    for (lines, expected) in [
        ("accept-encoding: br, gzip", Some(Encoding::Gzip)),
        ("accept-encoding: br", None),
        ("accept-encoding: gzip;q=0", None),
        ("accept-encoding: gzip | range: bytes=0-", None),
        ("", None),
    ] {
        assert_eq!(accepted_encoding(&headers(lines)), expected, "{lines}");
    }
}

#[tokio::test]
async fn only_whole_plain_text_is_compressed() {
    let fixture = Fixture::new();
    for (status, lines, expected) in [
        (200, TEXT, true),
        (404, TEXT, true),
        (200, "content-type: application/json | content-length: 1000000000", true),
        (101, TEXT, false),
        (204, TEXT, false),
        (206, TEXT, false),
        (304, TEXT, false),
        (200, "content-type: text/html | content-length: 255", false),
        (200, "content-type: text/html | cache-control: private, no-transform", false),
        (200, "content-type: text/html | content-encoding: br", false),
        (200, "content-type: text/event-stream", false),
        (200, "content-type: application/grpc+json", false),
        (200, "content-type: image/png", false),
    ] {
        let (_, response) = fixture.respond(status, lines);
        assert_eq!(*response.headers() != headers(lines), expected, "{status} {lines}");
        assert_eq!(compression::is_done(response.headers()), expected, "{status} {lines}");
    }
}

#[tokio::test]
async fn a_client_without_gzip_gets_only_vary() {
    let mut response = Response::new(Body::from("a".repeat(1000)));
    *response.headers_mut() = headers(TEXT);
    let response = compress_unstored(&Fixture::new().cache, None, response);
    assert_eq!(*response.headers(), headers("content-type: text/html | vary: Accept-Encoding"));
}

#[tokio::test]
async fn the_headers_describe_the_compressed_body() {
    let plain =
        "content-type: text/html | content-length: 999 | accept-ranges: bytes | digest: x | etag: \"1\"";
    let (_, mut response) = Fixture::new().respond(200, plain);
    compression::for_client(response.headers_mut());
    let packed =
        "content-type: text/html | content-encoding: gzip | vary: Accept-Encoding | etag: W/\"1-pop-gzip\"";
    assert_eq!(*response.headers(), headers(packed));
}

#[tokio::test]
async fn a_large_body_arrives_whole_with_its_trailers() {
    let fixture = Fixture::new();
    let (feed, response) = fixture.respond(200, TEXT);
    let plain = b"a line of text\n".repeat(100_000);
    send(&feed, &plain);
    feed.unbounded_send(Ok(Frame::trailers(headers("x-rows: 7 | content-digest: x")))).unwrap();
    let collected = response.into_body().collect().await.unwrap();
    assert_eq!(collected.trailers(), Some(&headers("x-rows: 7")));
    let packed = collected.to_bytes();
    assert!(packed.len() < plain.len() / 10);
    assert!(decode(&packed) == (plain, true));
}

#[tokio::test]
async fn no_byte_is_held_back_while_the_origin_is_silent() {
    let fixture = Fixture::new();
    let (feed, mut response) = fixture.respond(200, TEXT);
    let noise: Vec<u8> = (0..7000_u32).flat_map(|index| Sha256::digest(index.to_be_bytes())).collect();
    let mut packed = Vec::new();
    let mut sent = 0;
    for end in [1, 100, 40_000, 105_000, noise.len()] {
        send(&feed, &noise[sent..end]);
        sent = end;
        // The encoder yields after each part of a large frame.
        for _ in 0..10 {
            if let Some(frame) = response.body_mut().frame().now_or_never() {
                packed.extend_from_slice(&frame.unwrap().unwrap().into_data().unwrap());
            }
        }
        let mut decoder = flate2::write::GzDecoder::new(Vec::new());
        decoder.write_all(&packed).unwrap();
        decoder.flush().unwrap();
        assert!(decoder.get_ref()[..] == noise[..end], "{end}");
    }
}

#[tokio::test]
async fn an_error_of_the_origin_leaves_the_stream_unfinished() {
    let fixture = Fixture::new();
    let (feed, response) = fixture.respond(200, TEXT);
    send(&feed, b"start");
    feed.unbounded_send(Err(io::Error::other("cut"))).unwrap();
    let mut body = response.into_body();
    let packed = body.frame().await.unwrap().unwrap().into_data().unwrap();
    assert_eq!(decode(&packed), (b"start".to_vec(), false));
    assert!(body.frame().await.unwrap().is_err());
    assert!(body.frame().await.is_none());
}

#[tokio::test]
async fn streams_take_at_most_half_of_the_memory() {
    let fixture = Fixture::new();
    let responses: Vec<_> = (0..COMPRESSION_MIB).map(|_| fixture.respond(200, TEXT).1).collect();
    assert_eq!(responses.iter().filter(|response| is_compressed(response)).count(), COMPRESSION_MIB / 2);
    drop(responses);
    assert!(is_compressed(&fixture.respond(200, TEXT).1));
}
