//! Requests between processes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use pop_postgres::{PostgresLedger, ProcessRequests, RequestHandler};
use pop_testkit::PostgresServer;
use tokio::task::JoinSet;

const LIMIT: Duration = Duration::from_secs(60);

/// Returns each request in reverse, and does not answer empty ones.
struct Reverse;

impl RequestHandler for Reverse {
    fn answer(self: Arc<Self>, request: Bytes) -> BoxFuture<'static, Bytes> {
        async move {
            if request.is_empty() {
                std::future::pending::<()>().await;
            }
            request.iter().rev().copied().collect()
        }
        .boxed()
    }
}

/// Repeats a request until the other process is connected.
async fn request(from: &ProcessRequests, to: u64, request: &Bytes) -> Bytes {
    let response = async {
        loop {
            if let Some(response) = from.request(to, request.clone(), Duration::from_secs(1)).await {
                return response;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(LIMIT, response).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn processes_answer_each_other_also_after_a_restart_of_the_server() {
    let mut server = PostgresServer::start_installed().unwrap();
    let mut tasks = JoinSet::new();
    let mut processes = Vec::new();
    for number in 1..=2 {
        let ledger = PostgresLedger::open(&server.connection("postgres")).await.unwrap();
        let requests = Arc::new(ledger.requests());
        let running = Arc::clone(&requests);
        tasks.spawn(async move { running.run(Arc::new(Reverse)).await });
        processes.push((number, requests, ledger));
    }
    let [(first, a, _), (second, b, _)] = &processes[..] else { panic!("there are two processes") };
    for _ in 0..2 {
        for size in [1, 5700, 72 * 1024] {
            let body = Bytes::from(pop_testkit::random_bytes(size, 1));
            let reversed: Bytes = body.iter().rev().copied().collect();
            assert_eq!(request(a, *second, &body).await, reversed);
            assert_eq!(request(b, *first, &body).await, reversed);
        }
        let short = Duration::from_millis(100);
        assert_eq!(a.request(*second, Bytes::new(), short).await, None, "there is no response");
        assert_eq!(
            a.request(77, Bytes::from_static(b"hello"), short).await,
            None,
            "there is no such process"
        );
        server.restart().unwrap();
    }
}

/// Counts the requests that it gets, and answers with their number.
#[derive(Default)]
struct Count(AtomicU8);

impl RequestHandler for Count {
    fn answer(self: Arc<Self>, _request: Bytes) -> BoxFuture<'static, Bytes> {
        std::future::ready(Bytes::from(vec![self.0.fetch_add(1, Ordering::SeqCst)])).boxed()
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn ledgers_in_two_schemas_do_not_get_the_requests_of_each_other() {
    let server = PostgresServer::start_installed().unwrap();
    server.execute("CREATE SCHEMA a; CREATE SCHEMA b").unwrap();
    let mut tasks = JoinSet::new();
    let mut start = async |schema: &str, handler: Arc<dyn RequestHandler>| {
        let connection = format!("{} options=-csearch_path={schema}", server.connection("postgres"));
        let ledger = PostgresLedger::open(&connection).await.unwrap();
        let requests = Arc::new(ledger.requests());
        let running = Arc::clone(&requests);
        tasks.spawn(async move { running.run(handler).await });
        requests
    };
    let (a, b) = (start("a", Arc::new(Reverse)).await, start("b", Arc::new(Count::default())).await);
    // Both processes have the number 1. Notifications arrive in order, so `b` would count that of `a` in between.
    let before = request(&b, 1, &Bytes::new()).await[0];
    assert_eq!(request(&a, 1, &Bytes::from_static(b"ab")).await, "ba");
    assert_eq!(b.request(1, Bytes::new(), LIMIT).await.unwrap()[0], before + 1);
}
