//! Tests of buffered uploads and downloads, with bodies that each test feeds.

use std::io;

use bytes::Bytes;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use http::{HeaderMap, HeaderValue};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body as HttpBody, Frame};

use super::disk::CHUNK;
use super::*;

const MIB: usize = 1 << 20;
const DEADLINE: Duration = Duration::from_secs(60);
/// Limits that do not depend on the free space of the machine.
const LIMITS: DiskLimits = DiskLimits { file: 8 << 20, total: 64 << 20, reserve: 0 };

type Feed = UnboundedSender<io::Result<Frame<Bytes>>>;

fn buffers(limits: DiskLimits) -> Buffers {
    let disk = Arc::new(Disk::new(Pool::new(), limits));
    Buffers { disk, tasks: TaskTracker::new(), stop: CancellationToken::new() }
}

/// Returns bytes in which neighbouring chunks differ.
fn content(size: usize) -> Bytes {
    let mut data = (0..=250).collect::<Vec<u8>>().repeat(size / 251 + 1);
    data.truncate(size);
    data.into()
}

/// Returns a body that begins with `data`, and ends when its feed is dropped.
fn open_body(data: &[u8]) -> (Feed, Body) {
    let (feed, frames) = unbounded();
    for part in data.chunks(10_000) {
        feed.unbounded_send(Ok(Frame::data(Bytes::copy_from_slice(part)))).unwrap();
    }
    (feed, Body::new(StreamBody::new(frames)))
}

fn whole_body(data: &[u8]) -> Body {
    open_body(data).1
}

fn trailers() -> HeaderMap {
    HeaderMap::from_iter([(http::header::ETAG, HeaderValue::from_static("\"1\""))])
}

async fn read(body: Body) -> Bytes {
    timeout(DEADLINE, body.collect()).await.unwrap().unwrap().to_bytes()
}

async fn read_exactly(body: &mut Body, size: usize) -> Vec<u8> {
    let mut data = Vec::new();
    while data.len() < size {
        let frame = timeout(DEADLINE, body.frame()).await.unwrap().unwrap().unwrap();
        data.extend_from_slice(&frame.into_data().unwrap());
    }
    data
}

async fn eventually(is_done: impl Fn() -> bool) {
    let mut polls = tokio::time::interval(Duration::from_millis(5));
    let wait = async {
        while !is_done() {
            polls.tick().await;
        }
    };
    timeout(DEADLINE, wait).await.unwrap();
}

#[tokio::test]
async fn an_upload_has_its_length_and_only_a_large_one_has_a_file() {
    for size in [0, 1, CHUNK, CHUNK + 1, 2 * CHUNK, 3 * MIB + 7] {
        let buffers = buffers(LIMITS);
        let data = content(size);
        let mut upload = buffers.take_upload(1, whole_body(&data), DEADLINE).await.unwrap();
        assert_eq!(upload.length, u64::try_from(size).ok());
        assert_eq!(HttpBody::size_hint(&upload.body).exact(), upload.length);
        assert_eq!(buffers.disk.held() > 0, size > CHUNK, "{size}");
        assert!(read_exactly(&mut upload.body, size).await == data, "{size}");
        assert!(HttpBody::is_end_stream(&upload.body), "{size}");
        eventually(|| buffers.disk.held() == 0).await;
    }
}

#[tokio::test]
async fn an_upload_keeps_its_trailers_and_has_no_length_then() {
    let data = content(MIB);
    let (feed, body) = open_body(&data);
    feed.unbounded_send(Ok(Frame::trailers(trailers()))).unwrap();
    let upload = buffers(LIMITS).take_upload(1, body, DEADLINE).await.unwrap();
    assert_eq!(upload.length, None);
    let collected = upload.body.collect().await.unwrap();
    assert_eq!(collected.trailers(), Some(&trailers()));
    assert!(collected.to_bytes() == data);
}

#[tokio::test]
async fn nothing_is_lost_at_a_limit_or_without_a_directory() {
    let directory = tempfile::tempdir().unwrap();
    let broken = buffers(LIMITS);
    broken.set_directory(directory.path().join("missing"));
    let data = content(3 * MIB);
    for buffers in [
        buffers(DiskLimits { file: 1 << 20, ..LIMITS }),
        buffers(DiskLimits { total: 2 << 20, ..LIMITS }),
        buffers(DiskLimits { reserve: u64::MAX, ..LIMITS }),
        broken,
    ] {
        let upload = buffers.take_upload(1, whole_body(&data), DEADLINE).await.unwrap();
        assert_eq!(upload.length, None);
        assert!(read(upload.body).await == data);
        assert!(read(buffers.read_ahead(1, whole_body(&data))).await == data);
    }
}

#[tokio::test]
async fn one_zone_leaves_disk_space_to_another() {
    let buffers = buffers(DiskLimits { total: 6 << 20, ..LIMITS });
    let greedy = buffers.take_upload(1, whole_body(&content(7 * MIB)), DEADLINE).await.unwrap();
    assert_eq!(greedy.length, None);
    let other = buffers.take_upload(2, whole_body(&content(MIB)), DEADLINE).await.unwrap();
    assert_eq!(other.length, Some(1 << 20));
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_gets_408() {
    let (_feed, body) = open_body(b"start");
    let failure = buffers(LIMITS).take_upload(1, body, DEADLINE).await.err();
    assert_eq!(failure, Some(incomplete(StatusCode::REQUEST_TIMEOUT)));
}

#[tokio::test]
async fn a_cut_upload_gets_400() {
    let (feed, body) = open_body(b"start");
    feed.unbounded_send(Err(io::Error::other("cut"))).unwrap();
    let failure = buffers(LIMITS).take_upload(1, body, DEADLINE).await.err();
    assert_eq!(failure, Some(incomplete(StatusCode::BAD_REQUEST)));
}

#[tokio::test]
async fn the_origin_is_done_before_the_client_reads_and_its_trailers_come_last() {
    let buffers = buffers(LIMITS);
    let data = content(3 * MIB);
    let (feed, body) = open_body(&data);
    feed.unbounded_send(Ok(Frame::trailers(trailers()))).unwrap();
    let mut body = buffers.read_ahead(1, body);
    eventually(|| feed.is_closed()).await;
    assert!(read_exactly(&mut body, data.len()).await == data);
    assert_eq!(body.frame().await.unwrap().unwrap().into_trailers().unwrap(), trailers());
    assert!(body.frame().await.is_none());
}

#[tokio::test]
async fn an_error_of_the_origin_follows_its_data() {
    let buffers = buffers(LIMITS);
    let data = content(MIB);
    let (feed, body) = open_body(&data);
    feed.unbounded_send(Err(io::Error::other("cut"))).unwrap();
    let mut body = buffers.read_ahead(1, body);
    eventually(|| feed.is_closed()).await;
    assert!(read_exactly(&mut body, data.len()).await == data);
    assert!(body.frame().await.unwrap().is_err());
}

#[tokio::test]
async fn a_page_that_has_arrived_needs_no_task() {
    let buffers = buffers(LIMITS);
    let body = buffers.read_ahead(1, whole_body(b"page"));
    assert!(buffers.tasks.is_empty());
    assert_eq!(read(body).await, "page");
}

#[tokio::test]
async fn the_client_gets_each_byte_while_the_origin_is_silent() {
    let buffers = buffers(LIMITS);
    let (_feed, body) = open_body(b"a");
    assert_eq!(read_exactly(&mut buffers.read_ahead(1, body), 1).await, b"a");
}

#[tokio::test]
async fn a_download_at_the_limit_of_its_file_stays_in_order() {
    let buffers = buffers(DiskLimits { file: 2 << 20, ..LIMITS });
    let data = content(6 * MIB);
    let mut body = buffers.read_ahead(1, whole_body(&data));
    eventually(|| buffers.disk.held() == 2 << 20).await;
    let mut received = Vec::new();
    let mut pace = tokio::time::interval(Duration::from_millis(2));
    while received.len() < data.len() {
        pace.tick().await;
        received.extend(read_exactly(&mut body, 1).await);
    }
    assert!(received == data);
}

#[tokio::test]
async fn a_client_that_leaves_frees_the_origin_and_the_disk() {
    let buffers = buffers(LIMITS);
    let (feed, body) = open_body(&content(MIB));
    let body = buffers.read_ahead(1, body);
    eventually(|| buffers.disk.held() > 0).await;
    drop(body);
    eventually(|| feed.is_closed() && buffers.tasks.is_empty() && buffers.disk.held() == 0).await;
}

#[tokio::test]
async fn a_download_fails_if_the_node_stops() {
    let buffers = buffers(LIMITS);
    let (_feed, body) = open_body(b"start");
    let body = buffers.read_ahead(1, body);
    buffers.stop.cancel();
    assert!(body.collect().await.is_err());
}
