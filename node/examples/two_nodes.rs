//! Two nodes in one process: one adds a file, and the other retrieves it.
#![expect(clippy::print_stdout, reason = "the example shows its result")]

use std::error::Error;
use std::path::Path;

use pop_node::Node;

/// Starts a node that only this machine can reach.
async fn start(repo: &Path) -> Result<Node, pop_node::Error> {
    Node::builder(repo).set("listen", "/ip4/127.0.0.1/tcp/0").start().await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let path = |name| folder.path().join(name);
    let (alice, bob) = (start(&path("alice")).await?, start(&path("bob")).await?);
    bob.connect(&alice.address().await?).await?;

    std::fs::write(path("hello.txt"), "Hello from Alice")?;
    let content = alice.add(path("hello.txt")).await?;
    bob.get(&content, path("copy.txt")).await?;
    println!("{content}: {}", std::fs::read_to_string(path("copy.txt"))?);

    alice.shutdown().await?;
    Ok(bob.shutdown().await?)
}
