//! `get` and `cat`: retrieve content and write it to a path or to stdout.

use std::path::{Path, PathBuf};

use pop_rpc::{Error, GetParams, Target};

use super::args::{GetArgs, RetrievalArgs};
use super::output_target::OutputTarget;
use super::{file_name, ls, resolve, text};
use crate::cli::Context;
use crate::client::{connect, finish};

/// Runs `pop cat`, which retrieves a file and writes it to stdout.
pub(super) async fn get_to_stdout(
    target: Target,
    terms: RetrievalArgs,
    context: &Context,
) -> Result<(), Error> {
    let output = Some(PathBuf::from("-"));
    run(GetArgs { target, output, force: false, keep_only: false, depth: None, terms }, context).await
}

/// Runs `pop get`.
pub(super) async fn run(args: GetArgs, context: &Context) -> Result<(), Error> {
    // Checked first, so that an invalid output path is reported even if no daemon is running.
    let chosen = args.output.as_deref().map(|path| OutputTarget::new(path, context)).transpose()?;
    let client = connect(&context.repo).await?;
    let (cid, ticket) = resolve::resolve_content(&client, args.target).await?;
    let mut target = match chosen {
        None if !args.keep_only && args.depth.is_none() => {
            let target = OutputTarget::file(Path::new(&file_name::safe_file_name(&cid, ticket.is_some())))?;
            // Checked here and not by the daemon, which may not have access to the caller's files.
            if !args.force {
                target.check_unused()?;
            }
            Some(target)
        }
        chosen => chosen,
    };
    let mut params = GetParams::new(cid);
    params.ticket = ticket;
    params.replace = args.force || args.output.is_some();
    params.output = target.as_mut().map(|target| target.path_for_daemon(&client, context)).transpose()?;
    params.bytes = args.terms.range;
    params.depth = args.depth;
    params.strategy = args.terms.strategy.map(Into::into);
    params.max_price = args.terms.max_price;
    params.max_spend = args.terms.max_spend;
    params.max_providers = args.terms.max_providers;
    params.peer = args.terms.peer;
    params.providers = args.terms.provider;
    if let Some(timeout) = args.terms.timeout {
        params.timeout = timeout;
    }
    if target.as_ref().is_some_and(OutputTarget::is_stdout) {
        ls::check_not_directory(&client, &params, context).await?;
    }
    let options = target.as_ref().map(OutputTarget::options).unwrap_or_default();
    let mut got = finish(client.get_with(params, options).await?, context.output).await?;
    got.path = target.as_ref().map(|target| target.path().to_owned());
    let is_on_stdout = match target {
        Some(target) => target.copy_output().await?,
        None => false,
    };
    if !is_on_stdout {
        context.output.show(&got, text::format_get);
    }
    Ok(())
}
