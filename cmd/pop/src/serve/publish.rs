//! Gives a name its folder or application on a running node, and finds the URL at which visitors get it.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use pop_rpc::{
    AccessEdit, AccessEntry, Client, ClusterJoinParams, EffectiveConfig, Error, ErrorCode, HostChange,
    HostListParams, ListedHost, NoParams, PingParams, Pong, unconfirmed_warning,
};
use url::Url;

use super::application::{self, Replaced};
use super::request::{Named, Target};
use super::{config_file, names, settings, warnings};
use crate::client::finish;
use crate::context::Context;
use crate::errors::commands_with_repo;
use crate::host::readers::Readers;
use crate::host::{Hosts, notes};
use crate::last_folder::Fingerprint;
use crate::output::print_warning;
use crate::own_hosts::{self, other_members};

/// A published target, and the way of its visitors.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) url: Url,
    /// The URL for other machines in the network, if there is no name.
    pub(super) network_url: Option<String>,
    pub(super) target: Option<Target>,
    /// Whether other members receive the visitors, instead of this node.
    pub(super) is_through_cluster: bool,
    /// Whether an entry of the host keeps strangers from the target.
    pub(super) is_private: bool,
    /// Whether its zone keeps all visitors from it.
    pub(super) is_in_maintenance: bool,
    /// The addresses of this machine.
    pub(super) addresses: Vec<IpAddr>,
    /// A file with further certificate authorities.
    pub(super) roots: Option<PathBuf>,
}

/// When a folder replaces the files of an existing site.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Redeploy {
    Always,
    /// Only if it has changed since `serve` last published it.
    IfChanged,
}

impl Endpoint {
    /// Returns whether this node needs a certificate for the URL.
    pub(super) fn has_own_certificate(&self) -> bool {
        !self.is_through_cluster && self.url.scheme() == "https"
    }
}

/// The parts of a node's response to a ping that tell where it listens.
struct Listeners {
    http: Option<Url>,
    https: Option<Url>,
    network: Option<String>,
    addresses: Vec<IpAddr>,
}

impl Listeners {
    async fn of(client: &Client) -> Result<Self, Error> {
        let Pong::Own { gateway, gateway_https, gateway_network, addresses, .. } =
            client.ping(PingParams::default()).await?
        else {
            return Err(Error::new(ErrorCode::Internal, "the node has answered for another one"));
        };
        let parse = |url: Option<&str>| url.and_then(|url| Url::parse(url).ok());
        let routed = parse(gateway_network.as_deref())
            .and_then(|url| url.host_str()?.trim_matches(['[', ']']).parse::<IpAddr>().ok());
        Ok(Self {
            http: parse(gateway.as_deref()),
            https: parse(gateway_https.as_deref()),
            addresses: routed.into_iter().chain(addresses.iter().filter_map(|text| ip_of(text))).collect(),
            network: gateway_network,
        })
    }
}

/// Returns the IP address of a multiaddr, unless it is that of a relay.
fn ip_of(multiaddr: &str) -> Option<IpAddr> {
    multiaddr.split('/').nth(2).filter(|_| !multiaddr.contains("/p2p-circuit"))?.parse().ok()
}

/// Returns the addresses of the connected members that have a gateway, or `None` if there is no such member.
pub(super) async fn member_addresses(client: &Client) -> Result<Option<Vec<IpAddr>>, Error> {
    let mut members = other_members(client).await?;
    members.retain(|member| member.gateway && member.connected);
    if members.is_empty() {
        return Ok(None);
    }
    let mut peers = client.peers(NoParams {}).await?;
    peers.retain(|peer| members.iter().any(|member| member.peer_id == peer.peer_id));
    Ok(Some(peers.iter().flat_map(|peer| &peer.addresses).filter_map(|text| ip_of(text)).collect()))
}

/// Returns the endpoint of a temporary node, whose settings have the target.
pub(super) async fn temporary_endpoint(client: &Client, target: &Target) -> Result<Endpoint, Error> {
    let listeners = Listeners::of(client).await?;
    Ok(Endpoint {
        url: listeners.http.ok_or_else(|| no_listener("gateway_listen"))?,
        network_url: listeners.network.map(|url| format!("{url}/")),
        target: Some(target.clone()),
        is_through_cluster: false,
        is_private: false,
        is_in_maintenance: false,
        addresses: listeners.addresses,
        roots: None,
    })
}

/// Returns the endpoint of a name that the node has already.
pub(super) async fn find_endpoint(client: &Client, named: &Named) -> Result<Endpoint, Error> {
    let current = client.config_show(NoParams {}).await?;
    let listeners = Listeners::of(client).await?;
    let own = listeners.https.filter(|_| !named.is_local()).or(listeners.http);
    let is_through_cluster = is_through_cluster(client, named, &current).await?;
    let name = &named.name;
    let url = match own {
        _ if is_through_cluster => format!("https://{name}/"),
        Some(own) => {
            format!("{}://{name}:{}/", own.scheme(), own.port_or_known_default().unwrap_or_default())
        }
        None => {
            return Err(
                Error::new(ErrorCode::Refused, "this node has no gateway").with_hint("set gateway_listen")
            );
        }
    };
    let host = client.host_list(HostListParams { host: Some(name.clone()) }).await?.pop().unwrap_or_default();
    Ok(Endpoint {
        is_private: Readers::of_route(&host, "/").is_private(),
        is_in_maintenance: application::find(&host, named)?.is_some_and(|own| own.policy.maintenance),
        url: Url::parse(&url).map_err(|error| Error::of(ErrorCode::Usage, &error))?,
        network_url: None,
        target: named.target.clone(),
        is_through_cluster,
        addresses: listeners.addresses,
        roots: Some(settings::text(&current, "acme_roots_file"))
            .filter(|path| !path.is_empty())
            .map(PathBuf::from),
    })
}

/// Joins the cluster, adds the missing settings, and publishes the target under the name.
pub(super) async fn add_name(
    client: &Client,
    named: &Named,
    redeploy: Redeploy,
    context: &Context,
) -> Result<Endpoint, Error> {
    let name = &named.name;
    let hosts = Hosts::of(client, context);
    let current = client.config_show(NoParams {}).await?;
    if matches!(named.target, Some(Target::Application(_))) {
        application::check_changeable(&current, context)?;
    }
    let mut host = hosts.find(name).await?.unwrap_or_default();
    let replaced = application::find_replaced(client, named, &host).await?;
    let is_through_cluster = is_through_cluster(client, named, &current).await?;
    let missing = if is_through_cluster {
        Vec::new()
    } else {
        let served: Vec<String> =
            own_hosts::list(client).await?.into_iter().map(|served| served.host).collect();
        settings::missing_for(named, &current, &served)?
    };
    if let Some(ticket) = &named.join {
        join(client, ticket, context).await?;
        host = hosts.find(name).await?.unwrap_or_default();
    }
    if named.target.is_some() {
        names::check_not_held(&host, name, &named.path())?;
    }
    if is_through_cluster
        && host.routes.is_empty()
        && !named.zone.take_over
        && let Some(servers) = member_addresses(client).await?
    {
        names::check_not_served(name, &servers, &settings::text(&current, "acme_roots_file")).await?;
    }
    let missing = config_file::without_variables(missing, context);
    config_file::apply(client, &missing, context).await?;
    missing.iter().for_each(|(key, value)| context.output.note(&format!("set {key} = {value}")));
    let variables = context.load_config().map(|config| config.show()).ok();
    for warning in warnings::of_settings(&current, variables.as_ref(), &missing) {
        print_warning(&commands_with_repo(&warning, &context.repo), context.output);
    }
    match &named.target {
        Some(Target::Folder(folder)) => deploy(client, named, folder, replaced, redeploy, context).await?,
        Some(Target::Application(origin)) => {
            application::put(&hosts, named, origin, is_through_cluster, context).await?;
        }
        None => {}
    }
    let host = hosts.find(name).await?.unwrap_or_default();
    note_visitors(client, named, &host, context).await?;
    let listeners = Listeners::of(client).await?;
    let roots = variables
        .iter()
        .chain([&current])
        .map(|config| settings::text(config, "acme_roots_file"))
        .rfind(|path| !path.is_empty());
    Ok(Endpoint {
        url: visitor_url(named, &listeners, is_through_cluster, context)?,
        is_private: Readers::of_route(&host, &named.path()).is_private(),
        is_in_maintenance: application::find(&host, named)?.is_some_and(|own| own.policy.maintenance),
        network_url: None,
        target: named.target.clone(),
        is_through_cluster,
        addresses: listeners.addresses,
        roots: roots.map(PathBuf::from),
    })
}

/// Says who can read the target, and warns if the other servers of a cluster do not have it.
async fn note_visitors(
    client: &Client,
    named: &Named,
    host: &ListedHost,
    context: &Context,
) -> Result<(), Error> {
    let path = named.path();
    notes::note_protection(host, &path, named.zone.public, context);
    if named.zone.login {
        notes::note_first_user(host, context);
    }
    let is_local =
        host.routes.iter().any(|route| route.path == path && route.zone.is_some() && !route.cluster);
    if is_local && !named.is_local() && other_members(client).await?.iter().any(|member| member.gateway) {
        let warning = format!(
            "only this node serves {}; for all members, repeat the command with --cluster",
            named.name
        );
        print_warning(&warning, context.output);
    }
    Ok(())
}

/// Returns whether other members receive the visitors of a name. A node at home can have HTTPS from an attempt without them.
async fn is_through_cluster(
    client: &Client,
    named: &Named,
    current: &EffectiveConfig,
) -> Result<bool, Error> {
    if named.is_local() || named.target.is_none() {
        return Ok(false);
    }
    if named.join.is_some() {
        return Ok(true);
    }
    if !settings::has_https(current) {
        return Ok(!other_members(client).await?.is_empty());
    }
    let Some(servers) = member_addresses(client).await? else { return Ok(false) };
    Ok(names::find_server(&named.name, &servers).await.is_some())
}

/// Returns the URL of a name. Notes if plain HTTP is not on its usual port.
fn visitor_url(
    named: &Named,
    listeners: &Listeners,
    is_through_cluster: bool,
    context: &Context,
) -> Result<Url, Error> {
    let name = &named.name;
    let port =
        |url: Option<&Url>, key| url.and_then(Url::port_or_known_default).ok_or_else(|| no_listener(key));
    let text = if is_through_cluster {
        format!("https://{name}/")
    } else if named.is_local() {
        format!("http://{name}:{}/", port(listeners.http.as_ref(), "gateway_listen")?)
    } else {
        let plain = port(listeners.http.as_ref(), "gateway_listen")?;
        if plain != 80 {
            context.output.note(&format!(
                "plain HTTP stays on port {plain}; port 80 must be free, and set in gateway_listen"
            ));
        }
        format!("https://{name}:{}/", port(listeners.https.as_ref(), "acme")?)
    };
    Url::parse(&text)
        .and_then(|url| url.join(&named.path()))
        .map_err(|error| Error::of(ErrorCode::Usage, &error))
}

fn no_listener(key: &str) -> Error {
    Error::new(ErrorCode::Refused, format!("an option or a variable of the node turns {key} off"))
        .with_hint("start the node without it")
}

async fn join(client: &Client, ticket: &str, context: &Context) -> Result<(), Error> {
    let was_member = !other_members(client).await?.is_empty();
    if !was_member {
        crate::cluster::check_local_sites(client, context).await?;
    }
    let joining = async {
        let watch = client.cluster_join(ClusterJoinParams::new(ticket.to_owned())).await?;
        finish(watch, context.output).await
    };
    match joining.await {
        Ok(joined) => {
            context.output.note(&format!("joined the cluster as {}", joined.member));
            Ok(())
        }
        // The same command runs again after each reboot, also while the server is unreachable.
        Err(Error { code: ErrorCode::TimedOut, .. }) if was_member => Ok(()),
        Err(error) if was_member => {
            let cure = error.hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
            Err(error.with_hint(format!("to publish through this node's cluster, leave out --join{cure}")))
        }
        Err(error) => Err(error),
    }
}

/// Deploys a folder. An application that it replaces comes back if the deploy fails. The host keeps its protection.
async fn deploy(
    client: &Client,
    named: &Named,
    folder: &Path,
    replaced: Option<Replaced>,
    redeploy: Redeploy,
    context: &Context,
) -> Result<(), Error> {
    let name = &named.name;
    let fingerprint = Fingerprint::of(folder).await;
    let sites = client.site_list(NoParams {}).await?;
    // After a restore without content, the folder has the files of the version that it has made.
    let lost = sites.iter().map(|listed| &listed.entry).find(|entry| entry.site == *name && !entry.stored);
    let is_unchanged = fingerprint.as_ref().is_some_and(|found| {
        found.is_saved(&context.repo, name)
            && !lost.is_some_and(|entry| found.with_root(&entry.root).is_saved(&context.repo, name))
    });
    let hosts = Hosts::of(client, context);
    if replaced.is_some() {
        hosts.change(name, vec![HostChange::RemoveZone { path: None }]).await?;
    } else if redeploy == Redeploy::IfChanged && is_unchanged {
        context.output.note(
            "the folder is unchanged, so the site keeps its current version; to publish anyway, repeat the command while this node runs",
        );
        if named.zone.login {
            let login = HostChange::Access { edit: AccessEdit::Add, entry: AccessEntry::login_below("/") };
            notes::print_warnings(&hosts.change(name, vec![login]).await?, context);
        }
        return Ok(());
    }
    let deployed = crate::site::deploy_folder(name, folder, &named.zone, client, context).await;
    if let Some(replaced) = replaced {
        if deployed.is_ok() {
            context.output.note(&format!("removed the zone {name} for {}", replaced.origin));
        } else {
            hosts.change(name, vec![replaced.into_change()]).await?;
        }
    }
    let change = deployed?;
    if let Some(Err(error)) =
        fingerprint.map(|found| found.with_root(&change.current.root).save(&context.repo, name))
    {
        print_warning(
            &format!("cannot record this deploy, so the next start repeats it: {error}"),
            context.output,
        );
    }
    if change.changed && change.current.version > 1 {
        let note = format!("replaced the files of {name}; `pop site rollback {name}` undoes that");
        context.output.note(&commands_with_repo(&note, &context.repo));
    }
    for warning in change.warnings.into_iter().chain(unconfirmed_warning(&change.missing)) {
        print_warning(&warning, context.output);
    }
    Ok(())
}
