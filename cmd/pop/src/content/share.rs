//! `add` and `share`: add a path and commit it in one step; `share` also creates a ticket.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use pop_rpc::{
    AddParams, AddResult, CidPath, Client, Error, ErrorCode, ShareParams, SharePrivateParams, ShareResult,
    Target,
};
use pop_units::name;
use serde::Serialize;

use super::args::{PutArgs, ReplicationArgs, ShareAccess};
use super::put::PutRequest;
use super::resolve;
use super::text::PUBLIC;
use crate::cli::Context;
use crate::client::{connect, finish};
use crate::output;
use crate::paths::command_for;
use crate::pipe::InputStream;

/// The result of `share`, with the warnings about the files that it has added.
#[derive(Serialize)]
struct Shared {
    #[serde(flatten)]
    result: ShareResult,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// Adds files and directories as a new root, and replicates it unless it is private.
pub(super) async fn add_content(
    request: PutRequest,
    is_private: bool,
    replication: &ReplicationArgs,
    context: &Context,
) -> Result<AddResult, Error> {
    let PutRequest { params, pipes, client, .. } = &request;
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
    let (cid, warnings) = match target {
        Some(Target::Name(name)) if !exists => (resolve_name(&client, name).await?, Vec::new()),
        Some(target @ (Target::Content(_) | Target::Ticket(_))) => {
            (resolve::resolve_content(&client, target).await?.0, Vec::new())
        }
        Some(Target::Name(_)) | None => {
            let request = PutRequest::new(follow_link(source)?, context).await?;
            // The receiver of the ticket fetches the content from this node, so no copies are needed. A path of private
            // content becomes public only after it was added as private.
            let added =
                add_content(request, is_private || access.public, &ReplicationArgs::no_copies(), context)
                    .await?;
            let keys = added.entries.into_iter().map(|entry| entry.key).collect();
            (CidPath { cid: added.committed.dispatched.root.0, path: keys }, added.committed.warnings)
        }
    };
    let who = match (is_private, &access.to[..]) {
        (false, _) => {
            format!("{PUBLIC}; to restrict that: {} share {} --private", command_for(&context.repo), cid.cid)
        }
        (true, []) => "private: only those who have this ticket can read it".to_owned(),
        (true, _) => "private: only the named nodes can read it".to_owned(),
    };
    let result = match is_private {
        true => client.share_private(SharePrivateParams { cid, to: access.to }).await?,
        false if access.public => client.share_public(ShareParams { cid }).await?,
        false => client.share(ShareParams { cid }).await?,
    };
    if !context.output.json {
        warnings
            .iter()
            .for_each(|warning| output::print_note(&format!("warning: {}", output::printable(warning))));
    }
    if !context.output.json && !context.output.quiet {
        let next = "to fetch it on another machine while this node runs: pop get TICKET";
        output::print_note(&format!("{who}\nshared {}; {next}", result.size));
    }
    context.output.show(&Shared { result, warnings }, |shared| shared.result.ticket.to_string());
    Ok(())
}

/// Returns the arguments that add a path. For a symlink, they add its target under the name of the link, because the link alone
/// would lead nowhere on another machine.
fn follow_link(source: &Path) -> Result<PutArgs, Error> {
    if !source.is_symlink() || InputStream::from_path(source).is_some() {
        return Ok(PutArgs { paths: vec![source.to_owned()], ..PutArgs::default() });
    }
    let target = source.canonicalize().map_err(|error| {
        let message = format!("cannot follow the symlink {}: {error}", source.display());
        Error::new(ErrorCode::BadInput, message).with_hint("share a file or directory that exists")
    })?;
    let name = source.file_name().map(|name| name::to_text(name.as_bytes()).into_owned());
    Ok(PutArgs { paths: vec![target], name, ..PutArgs::default() })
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
