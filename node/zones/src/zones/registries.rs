//! The mirrors of registries, which share the path `/v2/` on all hosts that have no site or zone.

use std::sync::Arc;

use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, StatusCode, Uri, header};
use percent_encoding::percent_decode_str;
use pop_gateway::hosts::{Body, PurgeScope};
use pop_gateway::internal::{FilterSettings, HandlerContext, HostHandler, Route};

use super::Zones;
use crate::failure::Failure;
use crate::handler::Handler;
use crate::handler::mirror::{check_method, edit_links, refusal, to_registry_response};

/// The only registry for which Docker's daemon uses a mirror. It does not name it.
const DOCKER_HUB: &str = "docker.io";

/// The handler that passes a request to the mirror of the registry that it names.
pub(crate) struct Registries(pub(crate) Zones);

/// How a client has named a registry.
pub(super) enum Naming {
    /// With the parameter `ns`, as containerd does.
    Parameter(String),
    /// As the first part of the repository.
    Prefix,
    None,
}

/// Returns the route for all mirrors of registries, if the node has any.
pub fn registries_route(zones: &Zones) -> Option<Arc<Route>> {
    zones.find(|zone| zone.policy.is_registry())?;
    Some(Arc::new(Route::to_handler(Arc::new(Registries(zones.clone())), registries_filters(), None)))
}

/// Returns whether a request that has no site or zone takes that route. Subdomains for content keep all their paths.
pub fn is_for_registry(host: &str, path: &str) -> bool {
    (path == "/v2" || path.starts_with("/v2/")) && !host.contains(".ipfs.") && !host.contains(".ipns.")
}

/// Returns the filters of that route. They stand for those of each mirror, whose policy cannot ask for others.
pub(crate) fn registries_filters() -> FilterSettings {
    FilterSettings { only_trusted_networks: true, ..FilterSettings::default() }
}

/// Returns the mirror for a request, and removes its name from the URI.
pub(super) fn select(zones: &Zones, host: &str, uri: &mut Uri) -> Option<(Arc<Handler>, Naming)> {
    let table = zones.table.read();
    let all: Vec<_> = table.handlers.iter().filter(|handler| handler.zone.policy.is_registry()).collect();
    let named = |name: &str| all.iter().find(|handler| handler.zone.config.name().eq_ignore_ascii_case(name));
    let parameters = uri.query().into_iter().flat_map(|query| query.split('&'));
    let (names, others): (Vec<_>, Vec<_>) = parameters.partition(|parameter| parameter.starts_with("ns="));
    let mut path = uri.path().strip_prefix("/v2/")?;
    let (handler, naming) = if let Some(name) =
        names.first().and_then(|parameter| parameter.strip_prefix("ns="))
    {
        let name = percent_decode_str(name).decode_utf8().ok()?;
        // The name of a zone has no port.
        let by_origin =
            all.iter().find(|handler| handler.zone.config.origin().split('/').nth(2) == Some(&name));
        (named(&name).or(by_origin)?, Naming::Parameter(name.into_owned()))
    } else if let Some((first, rest)) = path.split_once('/').filter(|(_, rest)| rest.matches('/').count() > 1)
        && let Some(handler) = named(first)
    {
        path = rest;
        (handler, Naming::Prefix)
    } else {
        let by_host = named(host).or(all.iter().find(|handler| handler.zone.has_host(host)));
        (by_host.or(all.first().filter(|_| all.len() == 1)).or(named(DOCKER_HUB))?, Naming::None)
    };
    *uri = format!("/v2/{path}?{}", others.join("&")).trim_end_matches('?').parse().ok()?;
    Some((Arc::clone(handler), naming))
}

/// Returns the scope of a purge without the name of the registry, which clients can have in their paths.
pub(super) fn without_name(scope: &PurgeScope, name: &str) -> PurgeScope {
    let cut = |path: &str| path.replacen(&format!("/v2/{name}/"), "/v2/", 1);
    match scope {
        PurgeScope::Path(path) => PurgeScope::Path(cut(path)),
        PurgeScope::Prefix(prefix) => PurgeScope::Prefix(cut(prefix)),
        PurgeScope::Group(_) | PurgeScope::All => scope.clone(),
    }
}

impl HostHandler for Registries {
    fn refusal(&self, host: &str, uri: &Uri, status: StatusCode, message: &str) -> Option<Response<Body>> {
        let mut response = to_registry_response(refusal(status, message), uri.path(), Some(message));
        // The shared route has no counters, and the operator looks for refused clients in the statistics of the mirror.
        if !is_probe(uri)
            && let Some((handler, _)) = select(&self.0, host, &mut uri.clone())
        {
            response.extensions_mut().insert(Arc::clone(&handler.zone.counters));
        }
        Some(response)
    }

    fn respond(
        self: Arc<Self>,
        mut request: Request<Body>,
        context: HandlerContext,
    ) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async move {
            let is_probe = is_probe(request.uri());
            let Some((handler, naming)) =
                select(&self.0, context.visitor.host_name(), request.uri_mut()).filter(|_| !is_probe)
            else {
                return respond_without_zone(check_method(request.method()), is_probe);
            };
            let zone = Arc::clone(&handler.zone);
            let mut response = handler.respond(request, context).await;
            response.extensions_mut().insert(Arc::clone(&zone.counters));
            edit_links(response.headers_mut(), |target| match &naming {
                Naming::Parameter(name) => {
                    format!("{target}{}ns={name}", if target.contains('?') { '&' } else { '?' })
                }
                Naming::Prefix => target.replacen("/v2/", &format!("/v2/{}/", zone.config.name()), 1),
                Naming::None => target.to_owned(),
            });
            if let Naming::Parameter(name) = naming
                && let Ok(name) = name.try_into()
            {
                response.headers_mut().insert("oci-namespace", name);
            }
            response
        })
    }
}

/// Returns whether a request only asks whether this is a registry.
fn is_probe(uri: &Uri) -> bool {
    matches!(uri.path(), "/v2" | "/v2/")
}

/// Answers the question whether this is a registry, or a request for a registry that the node does not mirror.
fn respond_without_zone(admitted: Result<(), Failure>, is_probe: bool) -> Response<Body> {
    let why = "this node has no mirror for this registry; write an image as NODE/REGISTRY/NAME".to_owned();
    let unknown = (!is_probe).then_some(Failure::Denied { status: StatusCode::NOT_FOUND, why });
    let failure = admitted.err().or(unknown);
    let mut response = failure.as_ref().map_or_else(|| Response::new("{}".into()), Failure::to_response);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    to_registry_response(response, "", failure.map(|failure| failure.to_string()).as_deref())
}
