//! Streamed requests between members, as zones send them to a holder.

use std::io;

use futures::future::join_all;
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::{BodyExt, Empty, StreamBody};
use hyper::body::Frame;
use tokio::sync::{mpsc, oneshot};

use super::links::{LinkedNode, pair};
use super::{Buf, within};
use crate::cluster::message::MemberBody;

const CHUNK: usize = 1 << 16;

/// A request that the holder has received, and the way to answer it.
struct Received {
    request: Request<MemberBody>,
    answer: oneshot::Sender<Response<MemberBody>>,
}

/// Two members, of which the test plays the service `holder` of the second.
struct Pair {
    asker: LinkedNode,
    holder: LinkedNode,
    received: tokio::sync::Mutex<mpsc::Receiver<Received>>,
}

impl Pair {
    async fn new() -> Self {
        let (asker, holder) = pair().await;
        let (sender, received) = mpsc::channel(1);
        holder.links.serve("holder", move |request| {
            let sender = sender.clone();
            async move {
                let (answer, response) = oneshot::channel();
                assert!(sender.send(Received { request, answer }).await.is_ok());
                response.await.map_err(io::Error::other)
            }
        });
        Self { asker, holder, received: received.into() }
    }

    async fn send(&self, service: &'static str, request: Request<MemberBody>) -> Response<MemberBody> {
        within(self.asker.links.send_streamed(1, service, request, true)).await.unwrap()
    }

    async fn next(&self) -> Received {
        within(self.received.lock().await.recv()).await.unwrap()
    }

    /// Returns a request as the holder gets it, and the response with the body `answer` as the asker gets it.
    async fn open(
        &self,
        request: Request<MemberBody>,
        answer: MemberBody,
    ) -> (Request<MemberBody>, MemberBody) {
        let hold = async {
            let received = self.next().await;
            assert!(received.answer.send(Response::new(answer)).is_ok());
            received.request
        };
        let (request, response) = tokio::join!(hold, self.send("holder", request));
        (request, response.into_body())
    }

    async fn assert_answers(&self) {
        let response = self.send("echo", Request::new(body(vec![data("page")]))).await;
        assert_eq!(within(response.into_body().collect()).await.unwrap().to_bytes(), "page");
    }
}

fn data(text: &'static str) -> Frame<Buf> {
    Frame::data(Buf::from_static(text.as_bytes()))
}

fn body(frames: Vec<Frame<Buf>>) -> MemberBody {
    StreamBody::new(stream::iter(frames).map(Ok)).boxed_unsync()
}

fn empty() -> MemberBody {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

fn zeros(chunks: usize) -> MemberBody {
    let frames = stream::repeat_with(|| Ok(Frame::data(Buf::from_static(&[0; CHUNK]))));
    StreamBody::new(frames.take(chunks)).boxed_unsync()
}

/// Returns a body with the frames that the test sends. The channel closes when the body is dropped.
fn channel() -> (mpsc::Sender<Frame<Buf>>, MemberBody) {
    let (sender, mut receiver) = mpsc::channel::<Frame<Buf>>(1);
    let frames = stream::poll_fn(move |context| receiver.poll_recv(context));
    (sender, StreamBody::new(frames.map(Ok)).boxed_unsync())
}

async fn next_data(body: &mut MemberBody) -> Buf {
    within(body.frame()).await.unwrap().unwrap().into_data().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_get_keeps_its_body_and_trailers_pass_in_both_directions() {
    let pair = Pair::new().await;
    let trailers = HeaderMap::from_iter([(HeaderName::from_static("sum"), HeaderValue::from(7))]);
    let message = |text| body(vec![data(text), Frame::trailers(trailers.clone())]);
    let request = Request::get("/")
        .header("te", "trailers")
        .header("trailer", "sum")
        .header("transfer-encoding", "chunked");
    let (request, response) = pair.open(request.body(message("query")).unwrap(), message("result")).await;
    assert_eq!(request.method(), "GET");
    assert_eq!(request.headers()["te"], "trailers");
    assert_eq!(request.headers()["trailer"], "sum");
    for (body, text) in [(request.into_body(), "query"), (response, "result")] {
        let body = within(body.collect()).await.unwrap();
        assert_eq!(body.trailers(), Some(&trailers));
        assert_eq!(body.to_bytes(), text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_bodies_flow_at_once_and_the_request_outlasts_a_complete_response() {
    let pair = Pair::new().await;
    let (upload, request) = channel();
    let (download, answer) = channel();
    let (mut request, mut response) = pair.open(Request::new(request), answer).await;
    for text in ["one", "two"] {
        upload.send(data(text)).await.unwrap();
        assert_eq!(next_data(request.body_mut()).await, text);
        download.send(data(text)).await.unwrap();
        assert_eq!(next_data(&mut response).await, text);
    }
    drop(download);
    within(response.collect()).await.unwrap();
    upload.send(data("last")).await.unwrap();
    drop(upload);
    assert_eq!(within(request.into_body().collect()).await.unwrap().to_bytes(), "last");
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_frames_do_not_close_the_connection() {
    let pair = Pair::new().await;
    let message = || body((0..1000).map(|_| data("")).chain([data("end")]).collect());
    let (request, response) = pair.open(Request::new(message()), message()).await;
    for body in [request.into_body(), response] {
        assert_eq!(within(body.collect()).await.unwrap().to_bytes(), "end");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn parallel_uploads_arrive_if_the_holder_reads_one_at_a_time() {
    // Each is larger than the window of a plain connection.
    const CHUNKS: usize = 10;
    let pair = Pair::new().await;
    let uploads = join_all((0..100).map(|_| pair.send("holder", Request::new(zeros(CHUNKS)))));
    let read = async {
        let mut waiting = Vec::new();
        for _ in 0..100 {
            waiting.push(pair.next().await);
        }
        for Received { request, answer } in waiting.into_iter().rev() {
            let upload = within(request.into_body().collect()).await.unwrap();
            assert_eq!(upload.to_bytes().len(), CHUNKS * CHUNK);
            assert!(answer.send(Response::new(empty())).is_ok());
        }
    };
    tokio::join!(uploads, read);
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_downloads_with_all_large_windows_do_not_stop_others() {
    let pair = Pair::new().await;
    let mut unread = Vec::new();
    for _ in 0..20 {
        unread.push(pair.open(Request::new(empty()), zeros(usize::MAX)).await);
    }
    pair.assert_answers().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_that_outlast_their_responses_do_not_stop_others() {
    let pair = Pair::new().await;
    let mut open = Vec::new();
    for _ in 0..20 {
        let (upload, request) = channel();
        let (request, response) = pair.open(Request::new(request), empty()).await;
        within(response.collect()).await.unwrap();
        open.push((upload, request));
    }
    pair.assert_answers().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn more_open_streams_than_a_connection_has_do_not_stop_others() {
    let pair = Pair::new().await;
    pair.holder.links.serve("events", |_| async {
        Ok(Response::new(StreamBody::new(stream::pending::<io::Result<Frame<Buf>>>()).boxed_unsync()))
    });
    let mut open = Vec::new();
    for _ in 0..100 {
        open.extend(join_all((0..50).map(|_| pair.send("events", Request::new(empty())))).await);
    }
    pair.assert_answers().await;
    drop(open);
    pair.assert_answers().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_dropped_before_its_response_ends_at_the_holder() {
    let pair = Pair::new().await;
    for request in [empty(), zeros(usize::MAX)] {
        let mut received = tokio::select! {
            _ = pair.send("holder", Request::new(request)) => panic!("the holder has not answered"),
            received = pair.next() => received,
        };
        within(received.answer.closed()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_response_ends_at_the_holder_whatever_the_request_body_does() {
    let pair = Pair::new().await;
    let (_upload, idle) = channel();
    for request in [empty(), idle, zeros(usize::MAX)] {
        let (download, answer) = channel();
        let (_unread, response) = pair.open(Request::new(request), answer).await;
        drop(response);
        within(download.closed()).await;
    }
}
