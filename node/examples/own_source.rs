//! A node that gets missing blocks from a folder in which each file is named after its CID.
#![expect(clippy::print_stdout, reason = "the example shows its result")]

use std::error::Error;
use std::io::ErrorKind;
use std::path::PathBuf;

use futures::TryStreamExt;
use pop_node::Node;
use pop_node::source::{Attempt, ContentSource, SourceFailure, async_trait};

/// The CID of the raw block `hello world`.
const HELLO: &str = "bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e";

struct BlockFolder(PathBuf);

#[async_trait]
impl ContentSource for BlockFolder {
    fn name(&self) -> String {
        self.0.display().to_string()
    }

    async fn fetch(&self, attempt: &Attempt) -> Result<(), SourceFailure> {
        loop {
            let missing = attempt.missing_blocks().await?;
            if missing.is_empty() {
                return Ok(());
            }
            for cid in missing {
                let data =
                    tokio::fs::read(self.0.join(cid.to_string())).await.map_err(|error| {
                        match error.kind() {
                            ErrorKind::NotFound => {
                                SourceFailure::not_found(format!("{} lacks {cid}", self.name()))
                            }
                            _ => SourceFailure::unavailable(error),
                        }
                    })?;
                attempt.store(cid, data).await?;
            }
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let (repo, blocks) = (tempfile::tempdir()?, tempfile::tempdir()?);
    std::fs::write(blocks.path().join(HELLO), "hello world")?;

    let builder = Node::builder(repo.path()).source(BlockFolder(blocks.path().to_owned()));
    let node = builder.set("listen", "/ip4/127.0.0.1/tcp/0").start().await?;
    let pieces: Vec<_> = node.stream(HELLO).await?.try_collect().await?;
    println!("{}", String::from_utf8(pieces.concat())?);
    Ok(node.shutdown().await?)
}
