//! `follow` and `community`: keeps the latest version of a publisher's name, and invites others to do so.

use clap::{Args, Subcommand};
use pop_rpc::{
    Client, CommunityInvitation, CommunityInviteParams, Error, ErrorCode, FollowEntry, FollowParams,
    FollowRmParams, FollowState, FollowTicket, NoParams, Target, VolunteerEntry,
};
use pop_units::ByteCount;

use crate::background::{connect_or_start, run_pop};
use crate::client::{connect, finish};
use crate::content::followed_name::point_name;
use crate::content::resolve::resolve_root;
use crate::context::Context;
use crate::output::{printable, table};

/// The arguments of `pop follow`.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct FollowArgs {
    /// Invitation of the publisher, popfollow1…
    #[arg(required = true)]
    invitation: Option<String>,
    /// Size of the largest version to keep, such as 50GiB
    #[arg(long, value_name = "SIZE", required = true)]
    space: Option<ByteCount>,
    #[command(subcommand)]
    command: Option<FollowCommand>,
}

/// The subcommands of `pop follow`.
#[derive(Debug, Subcommand)]
enum FollowCommand {
    /// List the names that this node follows
    List,
    /// Stop following a name, and delete its copy
    Rm {
        /// Name that `pop follow list` shows
        name: String,
    },
}

/// The subcommands of `pop community`.
#[derive(Debug, Subcommand)]
pub(crate) enum CommunityCommand {
    /// Print the invitation with which other nodes follow a name or a public site
    Invite {
        /// Name from `pop add --name` or `pop name publish --key`, host of a site, or a followed name
        #[arg(value_name = "NAME|SITE")]
        name: String,
    },
    /// List the names of this node that have an invitation, and the volunteers of its sites
    List,
}

/// Runs `pop follow` or one of its subcommands.
pub(crate) async fn run(args: FollowArgs, context: &Context) -> Result<(), Error> {
    let output = context.output;
    match (args.command, args.invitation.zip(args.space)) {
        (None, Some((invitation, space))) => {
            // A damaged invitation must not create a node.
            FollowTicket::parse(&invitation).map_err(|error| Error::of(ErrorCode::Usage, &error))?;
            let is_new = !pop_rpc::is_repo(&context.repo);
            let client = connect_or_start(context).await?;
            if is_new {
                make_room(space, context).await?;
            }
            let followed = finish(client.follow(FollowParams { invitation, space }).await?, output).await?;
            output.show(&followed, |entry| {
                format!("following {} of {}: {}, complete", entry.name, entry.publisher, entry.size)
            });
            if let Some(url) = &followed.gateway {
                output.note(&format!("visitors of {} can fetch its large files from {url}", followed.name));
            }
        }
        (Some(FollowCommand::List) | None, _) => {
            let list = connect(&context.repo).await?.follow_list(NoParams {}).await?;
            output.show(&list, |list| match list.follows.as_slice() {
                [] => "this node follows nothing; `pop follow INVITATION --space SIZE` begins".to_owned(),
                follows => table(
                    &["name", "publisher", "size", "space", "delivered", "state"],
                    follows.iter().map(row),
                ),
            });
        }
        (Some(FollowCommand::Rm { name }), _) => {
            let removed = connect(&context.repo).await?.follow_rm(FollowRmParams { name }).await?;
            output.show(&removed, |entry| format!("stopped following {}", entry.name));
        }
    }
    Ok(())
}

/// Runs a subcommand of `pop community`.
pub(crate) async fn run_community(command: CommunityCommand, context: &Context) -> Result<(), Error> {
    let client = connect(&context.repo).await?;
    match command {
        CommunityCommand::Invite { name } => {
            context.output.show(&invite(&client, name, context).await?, |invited| invited.invitation.clone());
        }
        CommunityCommand::List => context.output.show(&client.community_list(NoParams {}).await?, |names| {
            if names.is_empty() {
                return "no invitations; `pop community invite NAME` creates one".to_owned();
            }
            let rows = names.iter().map(|own| {
                let root = own.root.map_or_else(|| "(withdrawn)".to_owned(), |root| root.to_string());
                vec![own.name.clone(), root, own.followers.len().to_string()]
            });
            let names_table = table(&["name", "root", "followers"], rows);
            let volunteers = names
                .iter()
                .flat_map(|own| own.volunteers.iter().map(|one| volunteer_row(own.site.as_deref(), one)));
            match volunteers.collect::<Vec<_>>() {
                rows if rows.is_empty() => names_table,
                rows => format!(
                    "{names_table}\n\n{}",
                    table(&["site", "volunteer", "delivered", "check"], rows.into_iter())
                ),
            }
        }),
    }
    Ok(())
}

/// Returns the invitation for a name. A root that `pop list` shows under this name gets the name first.
async fn invite(client: &Client, name: String, context: &Context) -> Result<CommunityInvitation, Error> {
    let params = CommunityInviteParams { name: name.clone() };
    let missing = match client.community_invite(params.clone()).await {
        Err(error) if error.code == ErrorCode::NotFound => error,
        invited => return invited,
    };
    let root = resolve_root(client, Target::Name(name.clone())).await;
    let root = root.map_err(|error| if error.code == ErrorCode::NotFound { missing } else { error })?;
    point_name(client, &name, root, context).await?;
    client.community_invite(params).await
}

/// Raises the capacity of a new node to two versions, because the old one stays until the new one is complete.
async fn make_room(space: ByteCount, context: &Context) -> Result<(), Error> {
    let needed = space.saturating_mul(2);
    if needed > context.load_config()?.capacity {
        run_pop(&["config", "set", "capacity", &format!("{}B", needed.get())], context).await?;
        context.output.note(&format!("set capacity to {needed}, for an old and a new version"));
    }
    Ok(())
}

/// Returns the cells of a volunteer in the list.
fn volunteer_row(site: Option<&str>, volunteer: &VolunteerEntry) -> Vec<String> {
    let check = match &volunteer.problem {
        Some(problem) => format!("failed: {}", printable(problem)),
        None if volunteer.passed => "passed".to_owned(),
        None => "running".to_owned(),
    };
    vec![
        site.unwrap_or_default().to_owned(),
        volunteer.url.clone(),
        format!("about {}", volunteer.delivered),
        check,
    ]
}

/// Returns the cells of a followed name in the list.
fn row(entry: &FollowEntry) -> Vec<String> {
    let state = match (entry.state, &entry.problem) {
        (_, Some(problem)) => format!("failed: {}", printable(problem)),
        (FollowState::Waiting, None) => "waiting for the publisher".to_owned(),
        (FollowState::Fetching, None) => format!("fetching, {} received", entry.received),
        (FollowState::Complete, None) => "complete".to_owned(),
        (FollowState::TooLarge, None) if entry.root.is_some() => {
            "too large; keeps an earlier version".to_owned()
        }
        (FollowState::TooLarge, None) => "too large".to_owned(),
        (FollowState::Ended, None) => "withdrawn by the publisher".to_owned(),
    };
    vec![
        entry.name.clone(),
        entry.publisher.clone(),
        entry.size.to_string(),
        entry.space.to_string(),
        entry.delivered.to_string(),
        state,
    ]
}
