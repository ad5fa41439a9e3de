use pop_rpc::{SharePrivateParams, Source};
use pop_testkit::random_bytes;

use super::*;
use crate::source::{Attempt, Cid, Provider, SourceFailure, async_trait};

fn builder(repo: &Path) -> NodeBuilder {
    Node::builder(repo).set("listen", "/ip4/127.0.0.1/tcp/0")
}

async fn read(node: &Node, content: &str) -> Result<Vec<u8>, Error> {
    Ok(node.stream(content).await?.try_collect::<Vec<_>>().await?.concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn content_moves_between_nodes_in_one_process_and_survives_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let (alice, bob) =
        (builder(&path("alice")).start().await.unwrap(), builder(&path("bob")).start().await.unwrap());
    bob.connect(&alice.address().await.unwrap()).await.unwrap();
    let mut content = String::new();
    for size in [0, 1 << 20, (3 << 20) + 5] {
        let (name, bytes) = (format!("file {size}"), random_bytes(size, 1));
        std::fs::write(path(&name), &bytes).unwrap();
        content = alice.add(path(&name)).await.unwrap();
        assert!(read(&bob, &content).await.unwrap() == bytes, "{size}");
    }
    assert!(!path("alice/api.sock").exists() && !path("alice/api").exists());
    let mut transfers = bob.watch(Duration::from_millis(1));
    assert!(transfers.next().await.is_some());
    alice.shutdown().await.unwrap();
    bob.shutdown().await.unwrap();
    assert!(transfers.next().await.is_none());

    let bob = builder(&path("bob")).with_control_api().start().await.unwrap();
    assert!(path("bob/api").exists());
    assert_eq!(bob.get(&content, path("copy")).await.unwrap().source, Source::Local);
    assert!(std::fs::read(path("copy")).unwrap() == random_bytes((3 << 20) + 5, 1));
    assert_eq!(bob.get(&content, path("copy")).await.unwrap_err().code, ErrorCode::Refused);
    let (directory, _) = content.split_once('/').unwrap();
    assert_eq!(read(&bob, directory).await.unwrap_err().code, ErrorCode::BadInput);
    bob.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_ticket_is_streamed() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let (alice, bob) =
        (builder(&path("alice")).start().await.unwrap(), builder(&path("bob")).start().await.unwrap());
    std::fs::write(path("secret"), "for Bob").unwrap();
    let cid = alice.add(path("secret")).await.unwrap().parse().unwrap();
    let shared = alice.api().await.unwrap().share_private(SharePrivateParams { cid, to: Vec::new() }).await;
    assert_eq!(read(&bob, &shared.unwrap().ticket.to_string()).await.unwrap(), b"for Bob");
}

/// A source that has one block, and a finder that knows this source.
struct Hello;

#[async_trait]
impl ContentSource for Hello {
    fn name(&self) -> String {
        "source".to_owned()
    }

    async fn fetch(&self, attempt: &Attempt) -> Result<(), SourceFailure> {
        for cid in attempt.missing_blocks().await? {
            attempt.store(cid, b"hello world".to_vec()).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl ProviderFinder for Hello {
    fn name(&self) -> String {
        "finder".to_owned()
    }

    async fn find(
        &self,
        _: Cid,
        _: Duration,
        found: &(dyn Fn(Provider) + Send + Sync),
    ) -> Result<(), SourceFailure> {
        found(Provider::Source(Arc::new(Self)));
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_own_source_is_used_directly_or_through_an_own_finder() {
    const HELLO: &str = "bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e";
    for add in [NodeBuilder::source, NodeBuilder::finder] {
        let repo = tempfile::tempdir().unwrap();
        let node = add(builder(repo.path()), Hello).start().await.unwrap();
        assert_eq!(read(&node, HELLO).await.unwrap(), b"hello world");
        node.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_that_fails_names_the_reason() {
    let repo = tempfile::tempdir().unwrap();
    let error = builder(repo.path()).set("capacity", "much").start().await.err().unwrap();
    assert!(error.code == ErrorCode::Usage && error.message.contains("capacity"), "{error}");
    let node = builder(repo.path()).start().await.unwrap();
    let error = builder(repo.path()).start().await.err().unwrap();
    assert!(error.message.contains("in use"), "{error}");
    node.shutdown().await.unwrap();
}
