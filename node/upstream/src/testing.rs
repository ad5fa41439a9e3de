//! A gateway on loopback with programmable responses, and a store in memory.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use pop_dag::car::{CarWriter, ExportSource, OnMissing};
use pop_dag::unixfs::{Entry, Profile, add_file, write_directory};
use pop_dag::{
    Block, BlockSink, BlockSource, Buf, Cid, DagScope, MemoryBlocks, Scope, SinkError, SourceError,
};
use pop_units::ByteCount;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::BaseUrl;

/// The response to a request.
#[derive(Clone, Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    /// Headers other than `Content-Length`, each with a line break.
    pub(crate) headers: String,
    pub(crate) body: Vec<u8>,
    /// The value of `Content-Length`. If it is larger than the body, the response is truncated.
    pub(crate) length: usize,
    /// Whether the connection stays open after the body.
    pub(crate) hangs: bool,
    /// The position in the body at which the server waits for the notification.
    pub(crate) pause: Option<(usize, Arc<Notify>)>,
}

impl Reply {
    pub(crate) fn new(status: u16, headers: &str, body: Vec<u8>) -> Self {
        let length = body.len();
        Self { status, headers: headers.to_owned(), body, length, hangs: false, pause: None }
    }

    /// Sends only the first `size` bytes, and then closes the connection or waits.
    pub(crate) fn cut(mut self, size: usize, hangs: bool) -> Self {
        self.body.truncate(size);
        self.hangs = hangs;
        self
    }
}

/// A request for content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContentRequest {
    pub(crate) cid: Cid,
    pub(crate) path: Vec<String>,
    pub(crate) is_car: bool,
    pub(crate) what: DagScope,
}

impl ContentRequest {
    fn parse(target: &str) -> Self {
        let (path, query) = target.split_once('?').unwrap();
        let mut segments = path.strip_prefix("/ipfs/").unwrap().split('/').map(str::to_owned);
        let query: HashMap<_, _> = query.split('&').filter_map(|pair| pair.split_once('=')).collect();
        let what = match query.get("dag-scope").copied() {
            Some("block") => DagScope::Block,
            Some("entity") => DagScope::Entity,
            _ => DagScope::All,
        };
        let cid = segments.next().unwrap().parse().unwrap();
        Self { cid, path: segments.collect(), is_car: query["format"] == "car", what }
    }

    /// Returns the correct response from these blocks.
    pub(crate) fn answer(&self, blocks: &MemoryBlocks) -> Reply {
        let Some(data) = blocks.block(&self.cid).unwrap() else {
            return Reply::new(404, "content-type: text/plain\r\n", b"not found".to_vec());
        };
        if !self.is_car {
            return Reply::new(200, "content-type: application/vnd.ipld.raw\r\n", data.to_vec());
        }
        let scope = Scope::new(self.path.clone(), self.what);
        let mut car = CarWriter::new(Vec::new(), &[self.cid]).unwrap();
        let part = ExportSource { root: self.cid, scope: &scope, source: blocks };
        match car.write_dag(part, OnMissing::Skip(&mut |_| ()), &mut |_, _| Ok(())) {
            Ok(_) => Reply::new(200, "content-type: application/vnd.ipld.car\r\n", car.finish().unwrap()),
            Err(_) => Reply::new(404, "", b"no such path".to_vec()),
        }
    }
}

/// An HTTP request.
pub(crate) struct Request {
    pub(crate) method: String,
    pub(crate) target: String,
    /// The request line and the headers, in lower case.
    pub(crate) head: String,
    pub(crate) body: Vec<u8>,
}

/// An HTTP server on loopback. It serves until its runtime ends.
pub(crate) struct FakeServer {
    pub(crate) url: BaseUrl,
}

impl FakeServer {
    /// Starts a server that answers each request with the result of `answer`.
    pub(crate) async fn start(answer: impl Fn(Request) -> Reply + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let answer = Arc::new(answer);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, Arc::clone(&answer)));
            }
        });
        Self { url }
    }
}

/// A gateway on loopback that records its requests.
pub(crate) struct FakeGateway {
    pub(crate) url: BaseUrl,
    requests: Arc<Mutex<Vec<ContentRequest>>>,
}

impl FakeGateway {
    /// Starts a gateway that answers each request with the result of `answer`.
    pub(crate) async fn start(answer: impl Fn(&ContentRequest) -> Reply + Send + Sync + 'static) -> Self {
        let requests = Arc::<Mutex<Vec<_>>>::default();
        let received = Arc::clone(&requests);
        let server = FakeServer::start(move |request| {
            let request = ContentRequest::parse(&request.target);
            received.lock().unwrap().push(request.clone());
            answer(&request)
        });
        Self { url: server.await.url, requests }
    }

    /// Returns the requests received so far.
    pub(crate) fn requests(&self) -> Vec<ContentRequest> {
        self.requests.lock().unwrap().clone()
    }
}

/// Answers one request.
async fn serve(mut stream: TcpStream, answer: Arc<impl Fn(Request) -> Reply>) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) => return,
        }
    }
    let head = String::from_utf8(head).unwrap().to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await.unwrap();
    let mut words = head.split(' ').map(str::to_owned);
    let (method, target) = (words.next().unwrap().to_uppercase(), words.next().unwrap());
    let mut reply = answer(Request { method, target, head, body });
    let Reply { status, headers, length, .. } = &reply;
    let head =
        format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n");
    let rest = reply.pause.map(|(position, resume)| (reply.body.split_off(position), resume));
    // The client may close the connection early.
    let _ = stream.write_all(&[head.into_bytes(), reply.body].concat()).await;
    if let Some((rest, resume)) = rest {
        resume.notified().await;
        let _ = stream.write_all(&rest).await;
    }
    if reply.hangs {
        std::future::pending::<()>().await;
    }
    let _ = stream.shutdown().await;
}

/// A store in memory. Clones share their blocks.
#[derive(Clone, Default)]
pub(crate) struct SharedBlocks(Arc<Mutex<MemoryBlocks>>);

impl SharedBlocks {
    /// Returns a copy of the blocks.
    pub(crate) fn get(&self) -> MemoryBlocks {
        self.0.lock().unwrap().clone()
    }
}

impl BlockSource for SharedBlocks {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        self.0.lock().unwrap().block(cid)
    }
}

impl BlockSink for SharedBlocks {
    fn accept(&mut self, block: Block) -> Result<(), SinkError> {
        self.0.lock().unwrap().accept(block)
    }
}

/// Creates a directory with two files, `a` and `b`, which have 60 leaves of 1 KiB each.
pub(crate) fn directory_with_two_files() -> (Cid, MemoryBlocks) {
    let (mut blocks, profile) =
        (MemoryBlocks::new(), Profile { chunk: ByteCount::new(1024), ..Profile::default() });
    let entries = ["a", "b"].map(|name| {
        let content: Vec<u8> =
            (0..60_u8).flat_map(|leaf| [&[leaf, name.as_bytes()[0]][..], &[0; 1022]].concat()).collect();
        let added = add_file(&mut &*content, &profile.clone().into(), &mut blocks, &mut |_| ()).unwrap();
        Entry { name: name.to_owned(), cid: added.cid, tsize: ByteCount::new(1) }
    });
    let root = *write_directory(entries.to_vec(), &profile, &mut blocks).unwrap().0.cid();
    (root, blocks)
}
