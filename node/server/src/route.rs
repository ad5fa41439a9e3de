//! The route of a request: the filters that it passes, and the target that answers it.

pub(crate) mod forward;
pub(crate) mod handler;
pub(crate) mod host_table;
mod slash_redirect;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::future::BoxFuture;
use http::request::Parts;
use http::{Response, StatusCode};
use pop_web_rules::Protection;

use self::handler::HostHandler;
use self::slash_redirect::SlashRedirect;
use crate::access::guard::{AccessGuard, Realm};
use crate::counters::HostCounters;
use crate::error::HttpError;
use crate::filters::{FilterSettings, Filters};
use crate::hosts::ServedSite;
use crate::request::visitor::Visitor;

/// The `Retry-After` value of a host that the node cannot serve yet, in seconds.
const RETRY_AFTER: u64 = 10;
/// How long a request waits for the update of its route.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(30);

/// A function that brings a site up to date. Its future can be dropped.
type RouteUpdate = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// The filters and the target for a host and a path. A change of a site or a zone makes a new one.
// Each request changes the count of its `Arc`, so the fields get other cache lines.
#[repr(align(64))]
pub struct Route {
    /// What answers its requests.
    pub target: Target,
    /// The address of the version or the handler behind the target. The route keeps that alive, so no other one can get it.
    target_address: usize,
    /// The same for the entries of a site, which also decide about the file behind a URL.
    rules_address: usize,
    /// The settings from which its filters follow.
    pub settings: FilterSettings,
    /// What each request and each response passes.
    pub filters: Filters,
    /// The counters of the site or zone.
    pub counters: Option<Arc<HostCounters>>,
    /// What a request waits for before it looks for its route again.
    pub update: Option<RouteUpdate>,
    /// Whether it only stands for the route that follows its update, which can have an update of its own.
    pub is_provisional: bool,
}

/// What answers the requests that the filters have passed.
#[derive(Clone)]
pub enum Target {
    /// A version of a site, or an alias of one.
    Site(ServedSite),
    /// A zone, the mirrors of registries, or a forwarded link.
    Handler(Arc<dyn HostHandler>),
    /// Nothing but this error.
    Refusal(HttpError),
    /// The gateway's own paths.
    Gateway,
}

impl Route {
    /// Returns the route of a site, whose filters follow from its terms.
    pub fn to_site(site: ServedSite) -> Self {
        let settings = FilterSettings {
            access: site.terms.access.clone(),
            is_unlisted: site.terms.is_preview,
            ..FilterSettings::default()
        };
        let counters = site.terms.counters.clone();
        Self::new(Target::Site(site), settings, counters)
    }

    /// Returns the route to a handler.
    pub fn to_handler(
        handler: Arc<dyn HostHandler>,
        settings: FilterSettings,
        counters: Option<Arc<HostCounters>>,
    ) -> Self {
        Self::new(Target::Handler(handler), settings, counters)
    }

    /// Returns a route that answers each request with an error.
    pub fn to_refusal(status: StatusCode, message: &str) -> Self {
        let error = HttpError::new(status, message);
        let error = if status.is_server_error() { error.with_retry_after(RETRY_AFTER) } else { error };
        Self::new(Target::Refusal(error), FilterSettings::default(), None)
    }

    /// Returns a route that redirects each request to its path with a slash at the end.
    pub fn to_slash_redirect() -> Self {
        Self::to_handler(Arc::new(SlashRedirect), FilterSettings::default(), None)
    }

    /// Makes each request wait for `update`, and then look for its route again.
    #[must_use]
    pub fn after_update(self, update: impl Fn() -> BoxFuture<'static, ()> + Send + Sync + 'static) -> Self {
        Self { update: Some(Box::new(update)), ..self }
    }

    /// Returns a route to the same target that admits nobody, and whose requests look for their route again after `update`.
    #[must_use]
    pub fn to_provisional(
        &self,
        update: impl Fn() -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) -> Self {
        let closed = AccessGuard::new(Realm::default(), &Protection::unreadable(), &AccessGuard::default());
        let settings = FilterSettings { access: Some(Arc::new(closed)), ..FilterSettings::default() };
        let route = Self::new(self.target.clone(), settings, self.counters.clone());
        Self { is_provisional: true, ..route.after_update(update) }
    }

    /// Makes `no-cache` the default `Cache-Control` of a site.
    #[must_use]
    pub fn with_no_cache(mut self) -> Self {
        self.filters.add_no_cache();
        self
    }

    /// Waits for the update, if there is one. Returns a refusal if that takes too long, because the site may be outdated.
    pub async fn wait_for_update(&self) -> Option<Arc<Self>> {
        let update = self.update.as_ref()?;
        let is_late = tokio::time::timeout(UPDATE_TIMEOUT, update()).await.is_err();
        is_late.then(|| {
            Arc::new(Self::to_refusal(StatusCode::SERVICE_UNAVAILABLE, "this site is being deployed"))
        })
    }

    /// Returns the guard of its host.
    pub fn guard(&self) -> Option<&Arc<AccessGuard>> {
        self.settings.access.as_ref()
    }

    /// Returns the cache of its handler.
    pub fn hits(&self) -> Option<&dyn handler::HitSource> {
        let Target::Handler(handler) = &self.target else { return None };
        handler.hits()
    }

    /// Returns whether the stored scripts and styles of its handler are offered as dictionaries.
    pub fn offers_dictionaries(&self) -> bool {
        matches!(&self.target, Target::Handler(handler) if handler.offers_dictionaries())
    }

    /// Returns the route with other filters, if its handler selects them for a request.
    pub fn narrowed(&self, visitor: &Visitor, head: &mut Parts) -> Option<Arc<Self>> {
        let Target::Handler(handler) = &self.target else { return None };
        let settings = handler.select_filters(visitor.host_name(), head)?;
        Some(Arc::new(Self::to_handler(Arc::clone(handler), settings, None)))
    }

    /// Returns the route to the gateway's own paths.
    pub fn to_gateway() -> Self {
        Self {
            filters: Filters::for_gateway(),
            ..Self::new(Target::Gateway, FilterSettings::default(), None)
        }
    }

    /// Returns the route to a target behind the filters for these settings.
    pub fn new(target: Target, settings: FilterSettings, counters: Option<Arc<HostCounters>>) -> Self {
        let target_address = match &target {
            Target::Site(site) => Arc::as_ptr(&site.version).addr(),
            Target::Handler(handler) => Arc::as_ptr(handler).addr(),
            Target::Refusal(_) => usize::MAX,
            Target::Gateway => 0,
        };
        let rules_address = match &target {
            Target::Site(site) => {
                site.terms.access.as_ref().map_or(0, |guard| Arc::as_ptr(&guard.rules).addr())
            }
            Target::Handler(_) | Target::Refusal(_) | Target::Gateway => 0,
        };
        let filters = Filters::new(&settings);
        Self {
            target,
            target_address,
            rules_address,
            settings,
            filters,
            counters,
            update: None,
            is_provisional: false,
        }
    }

    /// Returns whether a response that was prepared on another route is also that of this route's target.
    pub const fn has_target_of(&self, other: &Self) -> bool {
        self.target_address == other.target_address && self.rules_address == other.rules_address
    }

    /// Returns whether it leads to the gateway's own paths.
    pub const fn is_gateway(&self) -> bool {
        matches!(self.target, Target::Gateway)
    }

    /// Returns the response for a request that a filter has refused, in the form that the clients of the target understand.
    pub fn refusal(&self, error: HttpError, visitor: &Visitor, head: &Parts) -> Response<Body> {
        if let Target::Handler(handler) = &self.target
            && error.status.is_client_error()
            && let Some(mut response) =
                handler.refusal(visitor.host_name(), head, error.status, &error.message)
        {
            response.headers_mut().extend(error.headers.clone());
            if error.is_declined {
                response.extensions_mut().insert(crate::counters::Declined::Access);
            }
            return response;
        }
        let mut response = error.into_response_for(&head.headers);
        if let Target::Handler(handler) = &self.target {
            // The refusal's own headers win, because the login page needs its policy. A cookie can be meant for users only.
            let own = std::mem::take(response.headers_mut());
            handler.set_owner_headers(head.uri.path(), response.headers_mut());
            response.headers_mut().remove(http::header::SET_COOKIE);
            response.headers_mut().extend(own);
        }
        response
    }
}
