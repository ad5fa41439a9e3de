//! `ls`: lists a directory.

use pop_rpc::{Client, DirectoryEntry, Error, ErrorCode, GetParams, Kind, LsParams, LsResult};
use pop_units::HumanDuration;

use super::resolve;
use super::standalone::{self, TemporaryNode};
use crate::client::{connect, finish};
use crate::context::Context;
use crate::interrupt::until_interrupted;
use crate::output::{printable, table};
use crate::start::TempDir;

/// Runs `pop ls`.
pub(super) async fn run(
    target: resolve::TypedTarget,
    peer: Option<String>,
    providers: Vec<String>,
    timeout: Option<HumanDuration>,
    context: &Context,
) -> Result<(), Error> {
    let asks_network = target.has_ipfs_scheme && peer.is_none() && providers.is_empty();
    let list = async |context: &Context| {
        let client = connect(&context.repo).await?;
        let (cid, ticket) = resolve::resolve_to_read(&client, target.content, context.output).await?;
        let mut params = LsParams { ticket, peer, providers, ..LsParams::new(cid) };
        if let Some(timeout) = timeout {
            params.timeout = timeout;
        }
        let listed = finish(client.ls(params).await?, context.output).await?;
        context.output.show(&listed, format_listing);
        Ok(())
    };
    if !(asks_network && standalone::replaces_daemon(context).await) {
        return until_interrupted(list(context)).await;
    }
    let dir = TempDir::on_disk()?;
    let context = standalone::context_in(dir.path(), context);
    let mut node = TemporaryNode::start(&context, standalone::ipfs_settings(&context)?).await?;
    let result = node.run(list(&context)).await;
    node.stop().await;
    result
}

/// Fails if the content is a directory. Retrieves only the blocks that `ls` needs.
pub(super) async fn check_not_directory(
    client: &Client,
    params: &GetParams,
    context: &Context,
) -> Result<(), Error> {
    let GetParams { cid, ticket, peer, providers, timeout, .. } = params.clone();
    let listed =
        finish(client.ls(LsParams { cid, ticket, peer, providers, timeout }).await?, context.output).await?;
    match listed.kind {
        Kind::Directory => {
            let message = format!("{} is a directory", params.cid);
            Err(Error::new(ErrorCode::BadInput, message)
                .with_hint("add the name of a file to the path; `pop ls CID` lists the names"))
        }
        Kind::File | Kind::Symlink | Kind::Value => Ok(()),
    }
}

/// Formats a directory as a table of its entries, or other content as one line.
fn format_listing(listed: &LsResult) -> String {
    let row = |entry: &DirectoryEntry| {
        let kind = entry.kind.map_or("", kind_name);
        // A directory states only the size of the blocks below an entry, which is a little more than that of its files.
        let about = if matches!(entry.kind, None | Some(Kind::Directory)) { "~" } else { "" };
        vec![printable(&entry.name), kind.to_owned(), format!("{about}{}", entry.size), entry.cid.to_string()]
    };
    match (listed.kind, listed.entries.is_empty()) {
        (Kind::Directory, true) => "the directory is empty".to_owned(),
        (Kind::Directory, false) => table(&["name", "kind", "size", "cid"], listed.entries.iter().map(row)),
        (kind, _) => format!("{}, {}, {}", kind_name(kind), listed.size, listed.cid),
    }
}

/// Returns the name that is displayed for a kind of content.
const fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::File => "file",
        Kind::Directory => "directory",
        Kind::Symlink => "symlink",
        Kind::Value => "value",
    }
}
