//! `add` and `share`: add a path and commit it in one step; `share` also creates a ticket.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use pop_rpc::{
    AddParams, AddResult, CidPath, Client, Error, ErrorCode, ShareParams, SharePrivateParams, ShareResult,
    Target,
};
use pop_units::name;
use serde::Serialize;

use super::args::{PutArgs, ReplicationArgs, ShareArgs};
use super::put::PutRequest;
use super::standalone::TemporaryNode;
use super::text::PUBLIC;
use super::{resolve, standalone};
use crate::client::{connect, finish};
use crate::context::Context;
use crate::interrupt::until_interrupted;
use crate::paths::command_for;
use crate::pipe::InputStream;
use crate::start::TempDir;
use crate::{errors, output};

/// The result of `share`, with the warnings about the files that it has added.
#[derive(Serialize)]
struct Shared {
    #[serde(flatten)]
    result: ShareResult,
    private: bool,
    /// Whether the ticket works only in the network of this node.
    local_only: bool,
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

/// Runs `pop share`.
pub(super) async fn run(mut args: ShareArgs, context: &Context) -> Result<(), Error> {
    args.standalone = args.standalone || !args.relay.is_empty() || standalone::is_implied(context).await;
    if !args.standalone {
        let is_path = check_exists(&args.what).is_ok();
        let shared = until_interrupted(share(args, context)).await;
        return shared.map_err(|error| if is_path { standalone::suggest(error, "share") } else { error });
    }
    if let Err(error) = check_exists(&args.what) {
        let hint = "check the path; stored content can only be shared by its daemon";
        return Err(errors::file_error(&args.what, &error).with_hint(hint));
    }
    // The store of a temporary node is empty, so there is nothing to make public.
    args.private = !std::mem::take(&mut args.public);
    let dir = TempDir::on_disk()?;
    let context = standalone::context_in(dir.path(), context);
    let relays = (!args.relay.is_empty()).then(|| ("bootstrap", args.relay.join(" ")));
    let mut node = TemporaryNode::start(&context, Vec::from_iter(relays)).await?;
    let result =
        match node.run(share(args, &context)).await {
            Err(error) if error.code == ErrorCode::Storage => Err(error
                .with_hint("the content is copied to a temporary directory; choose another one with TMPDIR")),
            // Without the ticket, there is no receiver to wait for.
            Ok(()) if output::stdout_error().is_none() => {
                match node.run(standalone::show_receivers(&context)).await {
                    Err(error) if error == errors::interrupted_error() => Ok(()),
                    ended => ended,
                }
            }
            shared => shared,
        };
    node.stop().await;
    result
}

/// Fails unless `source` is an existing path, or stands for standard input.
fn check_exists(source: &Path) -> std::io::Result<()> {
    if source == Path::new("-") { Ok(()) } else { source.symlink_metadata().map(drop) }
}

/// Prints a ticket for the name or CID of stored content, or for a file or directory, which is added first.
async fn share(args: ShareArgs, context: &Context) -> Result<(), Error> {
    let is_private = args.private || !args.to.is_empty();
    let stored = args.what.to_str().and_then(|text| text.parse::<Target>().ok()).filter(|target| {
        !args.standalone && (!matches!(target, Target::Name(_)) || check_exists(&args.what).is_err())
    });
    let client = connect(&context.repo).await?;
    let stored = match stored {
        Some(Target::Name(name)) => Some(resolve_name(&client, name).await?),
        Some(target) => Some(resolve::resolve_content(&client, target).await?.0),
        None => None,
    };
    if stored.is_some() && args.preserve {
        return Err(Error::new(ErrorCode::Usage, "--preserve cannot change stored content")
            .with_hint("share the path of the file or directory"));
    }
    // This is the first line, so that the user can still interrupt a share with the wrong access.
    context.output.note(&match (is_private, &args.to[..]) {
        (false, _) => format!("{PUBLIC}; for a private share, use --private"),
        (true, []) => "private: only those who have this ticket can read it".to_owned(),
        (true, _) => "private: only the named nodes can read it".to_owned(),
    });
    let (cid, warnings) = match stored {
        Some(cid) => (cid, Vec::new()),
        None => {
            let put = PutArgs { preserve: args.preserve, ..follow_link(&args.what)? };
            let request = PutRequest::new(put, context).await?;
            // The receiver of the ticket fetches the content from this node, so no copies are needed. A path of private
            // content becomes public only after it was added as private.
            let added =
                add_content(request, is_private || args.public, &ReplicationArgs::no_copies(), context)
                    .await?;
            let keys = added.entries.into_iter().map(|entry| entry.key).collect();
            (CidPath { cid: added.committed.dispatched.root.0, path: keys }, added.committed.warnings)
        }
    };
    let result = match is_private {
        true => client.share_private(SharePrivateParams { cid, to: args.to }).await?,
        false if args.public => client.share_public(ShareParams { cid }).await?,
        false => client.share(ShareParams { cid }).await?,
    };
    let local_only = pop_node::is_local_ticket(&result.ticket);
    print_ticket(&Shared { result, private: is_private, local_only, warnings }, args.standalone, context);
    Ok(())
}

/// Prints a ticket, and before it the warnings and where it works.
fn print_ticket(shared: &Shared, is_standalone: bool, context: &Context) {
    let (ShareResult { root, size, .. }, command) = (&shared.result, command_for(&context.repo));
    for warning in shared.warnings.iter().filter(|_| !context.output.json) {
        output::print_note(&format!("warning: {}", output::printable(warning)));
    }
    if !shared.private && !is_standalone {
        context.output.note(&format!("to make it private later: {command} share {root} --private"));
    }
    if shared.local_only {
        let step = if is_standalone {
            "share again with --relay ADDR".to_owned()
        } else {
            format!("run `{command} config add bootstrap ADDR`, and share again")
        };
        context.output.note(&format!(
            "note: the ticket works in this network only; for other networks, {step}\n      \
             (`pop relay` on a machine with a public address prints ADDR)"
        ));
    }
    let until = if is_standalone { "until you press Ctrl-C" } else { "while this node runs" };
    context.output.note(&format!("shared {size}; to fetch it on another machine {until}: pop get TICKET"));
    context.output.show(shared, |shared| shared.result.ticket.to_string());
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
