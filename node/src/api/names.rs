//! API methods for IPNS names.

use std::time::SystemTime;

use pop_api_error::{ApiError, Result};
use pop_dag::Cid;
use pop_ipfs::names::{
    ChangeError, ContentPath, DEFAULT_TTL, IpnsName, KeptName, LookupFailure, LookupMode, NameOwner,
    ParseNameError, PathRoot, ResolveError, RouterReply,
};
use pop_net::PeerId;
use pop_rpc::{
    ErrorCode, NameEntry, NameImportParams, NamePublishParams, NameResolveParams, PublishedName, Reporter,
    ResolvedName,
};

use crate::node::NodeState;
use crate::publication;

/// Signs a new record and sends it to the routers. Fails if there are routers and none has accepted it. A root that only
/// members would get is published.
pub(super) async fn publish(
    node: &NodeState,
    params: NamePublishParams,
    progress: &Reporter,
) -> Result<PublishedName> {
    let site = params.site.as_deref().map(pop_sites::parse_name).transpose()?;
    let value: ContentPath = match (&params.value, &site) {
        (Some(value), None) => value.parse().map_err(usage_error)?,
        (None, Some(site)) => {
            node.sites.roots().borrow().get(site).map(|root| (*root).into()).ok_or_else(|| {
                ApiError::new(ErrorCode::NotFound, format!("this node has no public site {site}")).with_hint(
                    "deploy it first, with `pop site deploy`; a name cannot follow a protected site",
                )
            })?
        }
        _ => return Err(ApiError::new(ErrorCode::Usage, "a name needs either a value or a site")),
    };
    let label =
        params.key.or_else(|| label_for(node, site.as_ref()?)).unwrap_or_else(|| "default".to_owned());
    let ttl = params.ttl.map_or(DEFAULT_TTL, |ttl| ttl.as_duration());
    check_keeps_price(node, &label, &value)?;
    let closed = closed_root(node, &value).await?.filter(|_| site.is_none());
    if let Some(root) = closed {
        publication::check_prices(node, root).await?;
    }
    let own_root = value.cid().copied();
    progress.report("send", 0, None);
    let published = node.name_publisher.publish(NameOwner { label, site }, value, ttl).await;
    let (name, replies) = published.map_err(change_error)?;
    if let Some(root) = closed {
        let note = match publication::publish(node, root).await? {
            true => format!("{root} is published now, so everyone who knows it can read it"),
            false => format!(
                "this node gives {root} only to members, because it is a part of a root that is not published"
            ),
        };
        progress.note("send", note);
    }
    node.trade.follows().accept_latest(&name.record.key());
    publication::update_name_pins(node, move |root| Some(*root) == own_root).await?;
    crate::follow::update_all(node).await;
    let mut published = PublishedName { entry: to_entry(node, name).await, ..PublishedName::default() };
    for RouterReply { router, result } in replies {
        match result {
            Ok(()) => published.routers.push(router),
            Err(error) => published.failures.push(format!("{router}: {error}")),
        }
    }
    if published.routers.is_empty() && !published.failures.is_empty() {
        let (name, failures) = (&published.entry.name, published.failures.join("; "));
        return Err(ApiError::new(
            ErrorCode::TimedOut,
            format!("no router has accepted /ipns/{name}: {failures}"),
        )
        .with_hint(
            "this node serves the new record and keeps trying; check --ipfs-bootstrap and --index-publish",
        ));
    }
    Ok(published)
}

/// Fails if the name with this label points to a root with its own price above 0, and its next `value` has no price of its own.
fn check_keeps_price(node: &NodeState, label: &str, value: &ContentPath) -> Result<()> {
    let names = node.names.list();
    let name = names.iter().find(|name| name.owner.as_ref().is_some_and(|owner| owner.label == label));
    let current = name.and_then(|name| name.record.fields().value.cid());
    let price = current.and_then(|root| node.store.root_price(root).own).filter(|own| !own.is_free());
    let unpriced = value.cid().filter(|root| node.store.root_price(root).own.is_none());
    let Some((price, root)) = price.zip(unpriced) else { return Ok(()) };
    Err(ApiError::new(ErrorCode::Refused, format!("the current version of {label} costs {price}")).with_hint(
        format!("run `pop price set {root} \"{price}\"` first; a price of 0 gives this version away"),
    ))
}

/// Returns the root of the value of a name, if others can read it only after it is published.
async fn closed_root(node: &NodeState, value: &ContentPath) -> Result<Option<Cid>> {
    let PathRoot::Cid(root) = value.root else { return Ok(None) };
    Ok(publication::needs_publishing(node, root, &value.segments).await?.then_some(root))
}

/// Resolves a name, or a path that begins with one.
pub(super) async fn resolve(
    node: &NodeState,
    params: &NameResolveParams,
    progress: &Reporter,
) -> Result<ResolvedName> {
    let text =
        if params.name.starts_with('/') { params.name.clone() } else { format!("/ipns/{}", params.name) };
    let mode = if params.fresh { LookupMode::Fresh } else { LookupMode::Cached };
    let path = text.parse().map_err(usage_error)?;
    progress.report("route", 0, None);
    let found = node.names.resolve(path, mode).await.map_err(resolve_error)?;
    Ok(ResolvedName {
        path: ContentPath { root: PathRoot::Cid(found.root), segments: found.segments }.to_string(),
        ttl_s: found.ttl.as_secs(),
    })
}

/// Returns the own names by their keys, and then the imported ones.
pub(super) async fn list(node: &NodeState) -> Vec<NameEntry> {
    let mut entries = Vec::new();
    for name in node.names.list() {
        entries.push(to_entry(node, name).await);
    }
    entries.sort_by_cached_key(|entry| (entry.key.is_none(), entry.key.clone(), entry.name.clone()));
    entries
}

/// Verifies and keeps a record.
pub(super) async fn import(node: &NodeState, params: &NameImportParams) -> Result<NameEntry> {
    let key = parse_key(&params.name).ok_or_else(|| {
        ApiError::new(ErrorCode::Usage, format!("{:?} is not the name of an IPNS key", params.name))
            .with_hint("give the name that the record belongs to, like --name k51…")
    })?;
    let name = node.names.import(key, &params.record, true).await.map_err(change_error)?;
    Ok(to_entry(node, name).await)
}

/// Removes a name, which is given by itself or by the label of its key.
pub(super) async fn remove(node: &NodeState, text: &str) -> Result<NameEntry> {
    let names = node.names.list();
    let own = names.iter().find(|name| name.owner.as_ref().is_some_and(|owner| owner.label == text));
    let key = own.map(|name| name.record.key()).or_else(|| parse_key(text));
    let key = key.ok_or_else(|| change_error(ChangeError::NotKept(format!("{text:?}"))))?;
    let removed = node.names.remove(key).await.map_err(change_error)?;
    crate::follow::update_all(node).await;
    publication::update_name_pins(node, |_| false).await?;
    Ok(to_entry(node, removed).await)
}

/// Parses `KEY` or `/ipns/KEY`.
fn parse_key(text: &str) -> Option<PeerId> {
    match text.strip_prefix("/ipns/").unwrap_or(text).parse().ok()? {
        IpnsName::Key(key) => Some(key),
        IpnsName::Domain(_) => None,
    }
}

/// Converts a name to the type of the API.
async fn to_entry(node: &NodeState, KeptName { record, owner }: KeptName) -> NameEntry {
    let (fields, mut entry) = (record.fields(), NameEntry::default());
    entry.name = IpnsName::Key(record.key()).to_string();
    entry.dnslink = format!("dnslink=/ipns/{}", entry.name);
    (entry.value, entry.sequence, entry.ttl_s) =
        (fields.value.to_string(), fields.sequence, fields.ttl.as_secs());
    entry.valid_for_s = fields.expires.duration_since(SystemTime::now()).ok().map(|left| left.as_secs());
    if let Some(NameOwner { label, site }) = owner {
        (entry.key, entry.site) = (Some(label), site);
        entry.withheld = node.names.is_withheld(&fields.value).await;
    }
    entry
}

/// Converts the error for an invalid name or path.
fn usage_error(error: ParseNameError) -> ApiError {
    ApiError::of(ErrorCode::Usage, &error)
}

/// Adds the code and the next step to a failed resolution.
fn resolve_error(error: ResolveError) -> ApiError {
    use LookupFailure as F;
    let (code, hint) = match &error.reason {
        F::NoRouter => (
            ErrorCode::NotFound,
            "start the node with --ipfs fetch --ipfs-bootstrap public or with --index URL, or use `pop name import`",
        ),
        F::NoRecord | F::NotKept => (
            ErrorCode::NotFound,
            "check the name, and that its owner still publishes it; for your own, see `pop name list`; a CID of content needs ipfs://",
        ),
        F::NoDnsLink if error.name.to_string().ends_with(".eth") => (
            ErrorCode::NotFound,
            "DNS does not know ENS names; set name_resolvers to a server that does, like eth=https://dns.eth.limo/dns-query",
        ),
        F::Unreachable(why) if why.ends_with(&pop_ipfs::dht::LookupError::NoServers.to_string()) => (
            ErrorCode::TimedOut,
            "start the node with --ipfs-bootstrap public, or with the address of an IPFS node",
        ),
        F::NoDnsLink => (ErrorCode::NotFound, "check the domain with `dig TXT _dnslink.DOMAIN`"),
        F::Record(_) => (
            ErrorCode::BadInput,
            "if the clock of this machine is right, ask the owner of the name to publish it again, or use a CID",
        ),
        F::SeveralDnsLinks | F::InvalidDnsLink(_) | F::TooDeep => {
            (ErrorCode::BadInput, "ask the owner of the name to publish it again, or use a CID")
        }
        F::Unreachable(_) | F::TimedOut | F::Busy => {
            (ErrorCode::TimedOut, "check the network, and try again")
        }
        F::Stopped => (ErrorCode::Interrupted, "start the node again"),
    };
    ApiError::of(code, &error).with_hint(hint)
}

/// Adds the code and the next step to a failed change.
fn change_error(error: ChangeError) -> ApiError {
    use ChangeError as E;
    let (code, hint) = match &error {
        E::Label(_) => (ErrorCode::Usage, "choose another one with --key"),
        E::Record(_) => {
            (ErrorCode::BadInput, "nothing was changed; check the name, and use its current record")
        }
        E::Withheld(_) => {
            (ErrorCode::Refused, "make it public with `pop share ROOT --public`, or add it again")
        }
        E::TooLarge(..) => (ErrorCode::Refused, "use a shorter path"),
        E::TooMany(_) => (ErrorCode::Refused, "remove one with `pop name remove`"),
        E::NotKept(_) => (ErrorCode::NotFound, "`pop name list` shows the names"),
        E::KeyFile { .. } => (
            ErrorCode::Storage,
            "check the file and the disk, or restore the key from a backup; `pop name remove` gives the name up",
        ),
        E::State(_) => (ErrorCode::Storage, "check the disk and its free space"),
        E::Stopped(_) => (ErrorCode::Interrupted, "start the node again"),
    };
    ApiError::of(code, &error).with_hint(hint)
}

/// Returns the label of the key for a site: its host, with a number if a renamed site has kept that key.
fn label_for(node: &NodeState, site: &String) -> Option<String> {
    let owners: Vec<_> = node.names.list().into_iter().filter_map(|name| name.owner).collect();
    let is_free = |label: &String| {
        !owners
            .iter()
            .any(|owner| owner.label == *label && owner.site.as_ref().is_some_and(|other| other != site))
    };
    std::iter::once(site.clone()).chain((2..=u32::MAX).map(|number| format!("{number}-{site}"))).find(is_free)
}
