//! Filters: the checks that run before every answer to a visitor, and the changes to every response.
//!
//! They run before the table of prepared responses, which stores a response without their changes. So a filter also applies to
//! the most popular URL, and a target knows nothing about access. Requests between members do not pass them.
//!
//! A new filter is one file in this folder, one field of [`FilterSettings`], and one line in [`Filters::new`].

pub(crate) mod access;
mod authority;
pub(crate) mod https;
mod maintenance;
mod networks;
mod no_cache;
mod noindex;
pub(crate) mod private_caching;
pub(crate) mod private_name;
mod purge;
mod redirects;
mod registry_login;
mod secret_url;

use std::sync::Arc;

use axum::body::Body;
use futures::future::BoxFuture;
use http::Response;
use http::request::Parts;
use pop_rpc::AccessEntry;
use pop_web_rules::SiteRedirects;

use self::access::Access;
use self::access::password::PasswordChecks;
use self::access::signature::SigningKeySource;
use self::https::{HttpsOnly, HttpsRedirect};
use self::private_name::PrivateName;
use crate::access::guard::AccessGuard;
use crate::access::users::AccessSources;
use crate::error::HttpError;
use crate::request::visitor::Visitor;

/// The settings of the filters of a site, a zone or a link. With the default, everyone may read it.
#[derive(Clone, Debug, Default)]
pub struct FilterSettings {
    /// Whether only visitors from trusted networks are answered.
    pub only_trusted_networks: bool,
    /// The guard of its host.
    pub access: Option<Arc<AccessGuard>>,
    /// The guards of other hosts that the requests must pass too, such as that of a name which a wildcard answers.
    pub further_access: Vec<Arc<AccessGuard>>,
    /// Whether the target asks the servers for the forward auth in `access`. All other paths with forward auth get 503.
    pub asks_auth_servers: bool,
    /// Whether the URL itself is the secret that gives access.
    pub has_secret_url: bool,
    /// Whether search engines must ignore the responses.
    pub is_unlisted: bool,
    /// Whether the target answers `PURGE` itself and checks its sender, so that it needs neither HTTPS nor the access entries.
    pub accepts_purge: bool,
    /// Whether the clients of registries are asked for a login.
    pub offers_registry_login: bool,
    /// The redirects of a zone, if it has any.
    pub redirects: Option<Arc<SiteRedirects>>,
    /// Whether all other requests get 503.
    pub is_in_maintenance: bool,
    /// The site whose start page replaces an [`OutagePage`](crate::OutagePage).
    pub error_page: Option<String>,
}

/// What the filters of all routes of a listener share.
#[derive(Default)]
pub struct FilterState {
    /// The redirects from HTTP to HTTPS.
    pub https_redirect: HttpsRedirect,
    /// The keys for signed URLs; `None` if the listener has no access to them.
    pub(crate) signing_keys: Option<SigningKeySource>,
    /// The users and the countries for access entries.
    pub access: AccessSources,
    pub(crate) passwords: PasswordChecks,
}

/// The filters of one route, in their order.
pub struct Filters(Vec<Box<dyn Filter>>);

/// The decision of a filter about a request.
enum Verdict<'a> {
    /// The next filter decides, or the target answers.
    Pass,
    /// The visitor gets this error or redirect.
    Refuse(HttpError),
    /// The filter has to wait before it decides. Only this verdict allocates.
    Later(BoxFuture<'a, Result<(), HttpError>>),
}

/// A check of requests, a change of responses, or both.
trait Filter: Send + Sync {
    /// Decides about a request. It may change the head, which the later filters and the target then see.
    fn on_request<'a>(&'a self, _: &'a FilterState, _: &'a Visitor, _: &'a mut Parts) -> Verdict<'a> {
        Verdict::Pass
    }

    /// Changes a response, also a prepared one, and the refusal of any filter.
    fn on_response(&self, _: &mut Response<Body>) {}
}

impl FilterState {
    /// Returns the state of a listener with sites and zones, which redirects only as a node without HTTPS does.
    pub fn new(signing_keys: SigningKeySource, access: AccessSources) -> Self {
        Self { signing_keys: Some(signing_keys), access, ..Self::default() }
    }
}

impl FilterSettings {
    /// Returns the settings of a link.
    pub fn for_link() -> Self {
        Self { has_secret_url: true, is_unlisted: true, ..Self::default() }
    }

    /// Returns all guards, also those without entries.
    pub fn guards(&self) -> impl Iterator<Item = &Arc<AccessGuard>> {
        self.access.iter().chain(&self.further_access)
    }
}

impl Filters {
    /// Returns the filters for the settings of a site, a zone or a link.
    ///
    /// HTTPS comes before the credentials, so that no browser is asked for a password over plain HTTP.
    pub fn new(settings: &FilterSettings) -> Self {
        let FilterSettings {
            access,
            further_access,
            asks_auth_servers,
            only_trusted_networks,
            has_secret_url,
            is_unlisted,
            accepts_purge,
            offers_registry_login,
            redirects,
            is_in_maintenance,
            error_page: _,
        } = settings;
        let is_private = settings.guards().any(|guard| guard.is_private());
        let needs_login =
            |entry: &AccessEntry| entry.login || entry.password.is_some() || entry.forward_auth.is_some();
        let has_login = settings.guards().any(|guard| guard.entries().any(needs_login));
        let except_purge =
            |filter: Box<dyn Filter>| if *accepts_purge { boxed(purge::ExceptPurge(filter)) } else { filter };
        let entries = |guard: &Arc<AccessGuard>, asks_auth_servers: bool| {
            guard.is_active().then(|| except_purge(boxed(Access::new(Arc::clone(guard), asks_auth_servers))))
        };
        let mut filters = vec![
            Some(boxed(authority::SingleAuthority)),
            Some(except_purge(boxed(HttpsOnly::AllMethods { has_login }))),
            only_trusted_networks.then(|| boxed(networks::TrustedNetworks)),
            offers_registry_login.then(|| boxed(registry_login::RegistryLogin)),
            access.as_ref().and_then(|guard| entries(guard, *asks_auth_servers)),
        ];
        filters.extend(further_access.iter().map(|guard| entries(guard, false)));
        let has_users = further_access.iter().any(|guard| guard.has_login() || guard.has_forward_auth());
        filters.extend([
            further_access.iter().any(|guard| guard.is_private()).then(|| boxed(PrivateName { has_users })),
            redirects.clone().map(|rules| except_purge(boxed(redirects::Redirects(rules)))),
            is_in_maintenance.then(|| except_purge(boxed(maintenance::Maintenance))),
            is_private.then(|| boxed(private_caching::PrivateCaching)),
            has_secret_url.then(|| boxed(secret_url::SecretUrl)),
            is_unlisted.then(|| boxed(noindex::NoIndex)),
        ]);
        Self(filters.into_iter().flatten().collect())
    }

    /// Returns the filters for the gateway's own paths.
    pub(crate) fn for_gateway() -> Self {
        Self(vec![boxed(HttpsOnly::ReadsAndUploads)])
    }

    /// Adds the filter for a watched directory. It is the first, because a later one can make `Cache-Control` private.
    pub(crate) fn add_no_cache(&mut self) {
        self.0.insert(0, boxed(no_cache::NoCache));
    }

    /// Lets each filter decide about a request. Cancel safe.
    ///
    /// # Errors
    /// A filter refuses or redirects the request. The later ones have not seen it.
    pub async fn on_request(
        &self,
        state: &FilterState,
        visitor: &Visitor,
        head: &mut Parts,
    ) -> Result<(), HttpError> {
        for filter in &self.0 {
            match filter.on_request(state, visitor, head) {
                Verdict::Pass => {}
                Verdict::Refuse(error) => return Err(error),
                Verdict::Later(verdict) => verdict.await?,
            }
        }
        Ok(())
    }

    /// Lets each filter change a response.
    pub fn on_response(&self, response: &mut Response<Body>) {
        self.0.iter().for_each(|filter| filter.on_response(response));
    }
}

fn boxed(filter: impl Filter + 'static) -> Box<dyn Filter> {
    Box::new(filter)
}
