//! `mirror`: the mirrors of well-known services, and the images and models that a node fetches in advance.

mod services;

use clap::{Args, Subcommand};
use pop_config::{ZonePolicy, complete_origin};
use pop_rpc::{
    Error, ErrorCode, MirrorUnpinParams, MirrorWarmParams, MirroredItem, NoParams, ZoneEdit, ZoneEntry,
};
use serde_json::json;

use self::services::Service;
use crate::client::{connect, finish};
use crate::context::Context;
use crate::host::Hosts;
use crate::host::routes::own_zones;
use crate::output::{printable, table};
use crate::zone::mirror::MirrorArgs;
use crate::zone::unset::{check_unset, named_options};

/// The subcommands of `pop mirror`.
#[derive(Debug, Subcommand)]
pub(crate) enum MirrorCommand {
    /// Mirror a well-known service, or change the named options of its mirror; for others, use `pop zone add --kind`
    Add(ServiceArgs),
    /// Fetch an image or a model before it is needed
    Warm {
        /// Image like nginx:1.27 or registry.example/team/app:1.0, or model like hf://team/model@main
        #[arg(value_name = "IMAGE|MODEL")]
        name: String,
        /// Keep it until `pop mirror unpin`; adds to a pin of the same name, and updates it
        #[arg(long)]
        pin: bool,
        /// Platform of the image, like linux/arm64, or all; can be repeated [default: Linux on the node's processor]
        #[arg(long, value_delimiter = ',')]
        platform: Vec<String>,
        /// Fetch only these files of the model, like '*.json'; can be repeated
        #[arg(long, value_name = "PATTERN")]
        include: Vec<String>,
        /// Name of the mirror, if several fit
        #[arg(long, value_name = "NAME")]
        mirror: Option<String>,
    },
    /// List the mirrors and the pins
    List,
    /// Let the node evict an image or a model again
    Unpin {
        /// Name of the pin, as `pop mirror list` shows it
        name: String,
    },
    /// Remove a mirror; its protection and its users stay
    Rm {
        /// Name of the service or the mirror
        name: String,
    },
}

/// The arguments of `pop mirror add`.
#[derive(Debug, Args)]
pub(crate) struct ServiceArgs {
    /// Service to mirror
    #[arg(ignore_case = true)]
    service: Service,
    #[command(flatten)]
    options: MirrorArgs,
    /// Admit only the users from `pop access user add`
    #[arg(long)]
    login: bool,
    /// Let all members of the cluster serve the mirror of a registry
    #[arg(long)]
    cluster: bool,
    /// Ask this server instead of the service
    #[arg(long, value_name = "URL")]
    origin: Option<String>,
    /// URL of the other host that the index at --origin links to
    #[arg(long, value_name = "URL")]
    files: Option<String>,
    /// Confirm that the mirror opens an origin which another name protects
    #[arg(long, hide_short_help = true)]
    public: bool,
    /// Take the path of the mirror from the zones of other members too, at this node's gateway
    #[arg(long, hide_short_help = true)]
    take_over: bool,
    /// End an option of the mirror, like private-repository; omitted options stay, and lists grow; can be repeated
    #[arg(long, value_name = "OPTION")]
    unset: Vec<String>,
}

/// Runs a subcommand of `pop mirror`.
pub(crate) async fn run(command: MirrorCommand, context: &Context) -> Result<(), Error> {
    let output = context.output;
    match command {
        MirrorCommand::Add(args) => add(args, context).await?,
        MirrorCommand::Rm { name } => {
            let hosts = Hosts::open(context).await?;
            let is_zone = hosts.find(&name).await?.is_some_and(|host| !host.routes.is_empty());
            let label = if is_zone { name.as_str() } else { Service::zone_name(&name) };
            crate::zone::remove(&hosts, label, context).await?;
        }
        MirrorCommand::Warm { name, pin, platform, include, mirror } => {
            let mut params = MirrorWarmParams::new(name);
            params.pin = Some(pin);
            params.platforms = Some(platform);
            params.include = Some(include);
            params.mirror = mirror;
            let client = connect(&context.repo).await?;
            let item = finish(client.mirror_warm(params).await?, output).await?;
            output.show(&item, |item| describe(if item.pinned { "pinned" } else { "stored" }, item));
        }
        MirrorCommand::Unpin { name } => {
            let item = connect(&context.repo).await?.mirror_unpin(MirrorUnpinParams::new(name)).await?;
            output.show(&item, |item| describe("unpinned", item));
        }
        MirrorCommand::List => {
            let client = connect(&context.repo).await?;
            let mut mirrors = client.zone_list(NoParams {}).await?;
            mirrors.retain(|zone| zone.saved_pulls.is_some());
            let pins = client.mirror_pins(NoParams {}).await?;
            output.show(&json!({ "mirrors": mirrors, "pins": pins }), |_| list(&mirrors, &pins));
        }
    }
    Ok(())
}

async fn add(args: ServiceArgs, context: &Context) -> Result<(), Error> {
    check_unset::<ServiceArgs>(&args.unset)?;
    let known = args.service.describe();
    let mut edit = ZoneEdit {
        path: known.path(),
        origin: args.origin.as_deref().map(complete_origin),
        fallback_origins: args.origin.as_ref().map(|_| Vec::new()),
        login: args.login,
        public: args.public,
        take_over: args.take_over,
        unset: args.unset,
        ..ZoneEdit::default()
    };
    let mut policy = ZonePolicy {
        kind: Some(known.kind),
        files: args.files,
        cluster: args.cluster,
        ..ZonePolicy::default()
    };
    let hosts = Hosts::open(context).await?;
    let zones = own_zones(&hosts.find(known.name).await?.unwrap_or_default())?;
    if !zones.iter().any(|own| own.zone.label() == known.name && own.policy.kind == Some(known.kind)) {
        // Another index need not link to the same host.
        let is_usual = *edit.origin.get_or_insert_with(|| known.origin.to_owned()) == known.origin;
        let files = known.files.filter(|_| is_usual && !edit.unset.iter().any(|flag| flag == "files"));
        policy.files = policy.files.or(files.map(str::to_owned));
    }
    edit.options = named_options(&policy)?;
    args.options.apply(&mut edit)?;
    if args.cluster && known.path().is_some() {
        let hint = format!(
            "run this command on each member, or `pop zone add HOST --kind {} --origin {} --cluster`",
            known.kind,
            edit.origin.as_deref().unwrap_or("URL")
        );
        return Err(
            Error::new(ErrorCode::Usage, "a mirror for the cluster needs a host name").with_hint(hint)
        );
    }
    crate::zone::add::run(&hosts, known.name, edit, context).await
}

fn describe(action: &str, item: &MirroredItem) -> String {
    printable(&format!("{action} {} at {}: {}", item.name, item.version, item.size)).to_string()
}

fn list(mirrors: &[ZoneEntry], pins: &[MirroredItem]) -> String {
    let mirror_row = |zone: &ZoneEntry| {
        vec![
            zone.label.clone(),
            zone.origin.clone(),
            zone.saved_pulls.unwrap_or(0).to_string(),
            zone.saved.to_string(),
        ]
    };
    let pin_row = |pin: &MirroredItem| {
        let state = if pin.complete { "complete" } else { "incomplete" };
        let member = pin.member.as_ref().map(|member| format!(" at {member}")).unwrap_or_default();
        vec![
            printable(&format!("{}{member}", pin.name)).to_string(),
            pin.size.to_string(),
            state.to_owned(),
            printable(&pin.version).to_string(),
        ]
    };
    let mut parts = vec![if mirrors.is_empty() {
        "no mirrors; `pop mirror add docker` creates one".to_owned()
    } else {
        table(&["mirror", "origin", "saved pulls", "saved"], mirrors.iter().map(mirror_row))
    }];
    parts.extend(
        (!pins.is_empty()).then(|| table(&["pin", "size", "state", "version"], pins.iter().map(pin_row))),
    );
    parts.join("\n\n")
}
