//! A zone as the table of hosts sees it: its names, its paths, and its route with the filters.

use std::sync::Arc;

use pop_server::{AccessGuard, Claim, ClaimSource, FilterSettings, Route};
use pop_web_rules::Source;

use crate::handler::Handler;
use crate::zone::access::{ZoneGuards, for_zone};
use crate::zone::{ActiveZone, Role};

/// The claim of an active zone on its hosts. Clones share it.
#[derive(Clone)]
pub struct ZoneClaim(Arc<ClaimedZone>);

struct ClaimedZone {
    handler: Arc<Handler>,
    route: Arc<Route>,
}

impl ZoneClaim {
    pub(crate) fn new(handler: Arc<Handler>) -> Self {
        let settings = filter_settings(&handler.zone);
        let counters = Arc::clone(&handler.zone.counters);
        let route = Arc::new(Route::to_handler(Arc::<Handler>::clone(&handler), settings, Some(counters)));
        Self(Arc::new(ClaimedZone { handler, route }))
    }

    /// Returns the name and the aliases of the zone, or one `None` if it applies to every host.
    pub fn names(&self) -> impl Iterator<Item = Option<&str>> {
        let zone = &self.0.handler.zone;
        zone.hosts().map(Some).chain(zone.config.host().is_none().then_some(None))
    }

    /// Returns what tells the zone from others in commands.
    pub fn label(&self) -> String {
        self.0.handler.zone.config.label()
    }

    /// Returns whether the zone has the option `app`.
    pub fn is_application(&self) -> bool {
        self.0.handler.zone.policy.app
    }

    /// Returns the peer IDs of the other members that hold the zone.
    pub fn holders(&self) -> &[String] {
        &self.0.handler.zone.holders
    }

    /// Returns the route to the zone.
    pub fn route(&self) -> &Arc<Route> {
        &self.0.route
    }

    /// Returns the route for a name whose requests must also pass `further` guards. The guard of a `preview` replaces that of its site.
    pub fn route_behind(
        &self,
        further: &[Arc<AccessGuard>],
        preview: Option<&Arc<AccessGuard>>,
    ) -> Arc<Route> {
        let ClaimedZone { handler, route } = &*self.0;
        let is_new = |guard: &Arc<AccessGuard>, settings: &FilterSettings| {
            let mut known = settings.guards().chain(handler.zone.guards.all());
            guard.is_active() && known.all(|known| !Arc::ptr_eq(&known.rules, &guard.rules))
        };
        if preview.is_none() && !further.iter().any(|guard| is_new(guard, &route.settings)) {
            return Arc::clone(route);
        }
        let view = |guard: &AccessGuard, users: &AccessGuard| {
            for_zone(guard, &handler.zone.policy, users.realm.host.clone(), users.realm.other_hosts.clone())
        };
        let mut settings = route.settings.clone();
        for guard in further {
            if is_new(guard, &settings) {
                settings.further_access.push(view(guard, guard));
            }
        }
        if let Some(preview) = preview {
            let mut guards = settings.access.iter_mut().chain(&mut settings.further_access);
            if let Some(site) = guards.find(|guard| guard.realm.host == preview.realm.host) {
                *site = view(preview, site);
            } else {
                settings.further_access.push(view(preview, preview));
            }
            // The holder knows only the entries of the host.
            let mut own = preview.rules.all().iter().filter(|rule| rule.source == Source::Preview);
            settings.asks_auth_servers &= own.all(|rule| rule.entry.forward_auth.is_none());
            settings.is_unlisted = true;
        }
        Arc::new(Route::to_handler(Arc::<Handler>::clone(handler), settings, route.counters.clone()))
    }

    pub(crate) fn handler(&self) -> &Arc<Handler> {
        &self.0.handler
    }
}

impl Claim for ZoneClaim {
    fn source(&self) -> ClaimSource {
        match self.0.handler.zone.role {
            Role::Alone => ClaimSource::Settings,
            Role::Holder => ClaimSource::PublishedSettings,
            Role::Remote => ClaimSource::MemberZone,
        }
    }

    fn path(&self) -> &str {
        self.0.handler.zone.config.path()
    }

    fn covers(&self, path: &str) -> bool {
        path.starts_with(self.path())
    }
}

/// Returns the filters that the policy and the host of a zone ask for.
pub(crate) fn filter_settings(zone: &ActiveZone) -> FilterSettings {
    let ZoneGuards { host, further } = &zone.guards;
    // Both take the same users, and a request has its password or its signature only once.
    let further =
        further.iter().filter(|further| further.is_closed() || further.entries().ne(host.entries()));
    FilterSettings {
        only_trusted_networks: zone.is_only_for_trusted,
        access: Some(Arc::clone(host)),
        further_access: further.cloned().collect(),
        asks_auth_servers: zone.source.as_mirror().is_none(),
        accepts_purge: zone.policy.accept_purge,
        redirects: (!zone.policy.redirects.is_empty())
            .then(|| Arc::new(zone.policy.parse_redirects(zone.config.name()).0)),
        // Any holder can get a request.
        is_in_maintenance: zone.differing.values().chain([zone]).any(|held| held.policy.maintenance),
        error_page: zone.policy.error_page.clone(),
        ..FilterSettings::default()
    }
}
