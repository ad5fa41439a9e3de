//! `add` and `share`: add a path and commit it in one step; `share` also creates a ticket.

use std::path::Path;

use pop_rpc::{
    AddParams, AddResult, CidPath, Client, Error, ErrorCode, ShareParams, SharePrivateParams, Target,
};

use super::args::{PutArgs, ReplicationArgs, ShareAccess};
use super::put::PutRequest;
use super::resolve;
use crate::cli::Context;
use crate::client::{connect, finish};
use crate::output;

/// Adds files and directories as a new root, and replicates it unless it is private.
pub(super) async fn add_content(
    put: PutArgs,
    is_private: bool,
    replication: &ReplicationArgs,
    context: &Context,
) -> Result<AddResult, Error> {
    let PutRequest { params, pipes, client, .. } = &PutRequest::new(put, context).await?;
    let params = AddParams::new(params.clone(), is_private, replication.params(2));
    pipes
        .send_while(async {
            finish(client.add_with(params, replication.options()).await?, context.output).await
        })
        .await
}

/// Prints a ticket for `source`: the name or CID of stored content, or the path of a file or directory, which is added
/// first.
pub(super) async fn run_share(source: &Path, access: ShareAccess, context: &Context) -> Result<(), Error> {
    let is_private = access.private || !access.to.is_empty();
    let target = source.to_str().and_then(|text| text.parse::<Target>().ok());
    let exists = source == Path::new("-") || source.symlink_metadata().is_ok();
    let client = connect(&context.repo).await?;
    let cid = match target {
        Some(Target::Name(name)) if !exists => resolve_name(&client, name).await?,
        Some(target @ (Target::Content(_) | Target::Ticket(_))) => {
            resolve::resolve_content(&client, target).await?.0
        }
        Some(Target::Name(_)) | None => {
            // The receiver of the ticket fetches the content from this node, so no copies are needed.
            let replication = ReplicationArgs::no_copies();
            let put = PutArgs { paths: vec![source.to_owned()], ..PutArgs::default() };
            // A path of private content becomes public only after it was added as private.
            let added = add_content(put, is_private || access.public, &replication, context).await?;
            let keys = added.entries.into_iter().map(|entry| entry.key).collect();
            CidPath { cid: added.committed.dispatched.root.0, path: keys }
        }
    };
    let who = match (is_private, &access.to[..]) {
        (false, _) => "to fetch it on another machine while this node runs",
        (true, []) => "only those who have this ticket can fetch it while this node runs",
        (true, _) => "only the named nodes can fetch it while this node runs",
    };
    let shared = match is_private {
        true => client.share_private(SharePrivateParams { cid, to: access.to }).await?,
        false if access.public => client.share_public(ShareParams { cid }).await?,
        false => client.share(ShareParams { cid }).await?,
    };
    if !context.output.json && !context.output.quiet {
        output::print_note(&format!("shared {}; {who}: pop get TICKET", shared.size));
    }
    context.output.show(&shared, |shared| shared.ticket.to_string());
    Ok(())
}

/// Resolves the name of stored content.
async fn resolve_name(client: &Client, name: String) -> Result<CidPath, Error> {
    match resolve::resolve_content(client, Target::Name(name.clone())).await {
        Err(error) if error.code == ErrorCode::NotFound => {
            let message = format!("no file, directory or stored content is named {name:?}");
            Err(Error::new(ErrorCode::NotFound, message)
                .with_hint("check the path; `pop list` shows the names of stored content"))
        }
        found => found.map(|(content, _)| content),
    }
}
