//! Changes of zones that print no result, for `serve`.

use pop_node::config::{Config, LockedConfigFile, Zone, ZonePolicy};
use pop_rpc::{Error, ErrorCode};

use super::{change_zones, find_daemon, insert, usage_error};
use crate::context::Context;
use crate::errors::write_error;

/// Fails if this command cannot change the zones of the node.
pub(crate) async fn check_changeable(context: &Context) -> Result<(), Error> {
    find_daemon(context).await?;
    LockedConfigFile::lock(&crate::config::config_path(context)?).map_err(|error| write_error(&error))?;
    context.load_config().map(drop)
}

/// Makes an application the origin of a name, like `zone add --app`. An existing zone keeps its options and rules.
pub(crate) async fn put_application(
    name: &str,
    origin: &str,
    is_for_cluster: bool,
    has_login: bool,
    context: &Context,
) -> Result<(), Error> {
    let daemon = find_daemon(context).await?;
    if let Some(daemon) = daemon.as_ref().filter(|_| is_for_cluster) {
        crate::cluster::check_may_publish(&daemon.client).await?;
    }
    let change = |config: &mut Config| {
        let is_shared = config.zones.iter().any(|zone| zone.label() == name && zone.is_shared());
        let zone = Zone::new(name, origin, None, is_shared).map_err(|error| usage_error(&error))?;
        let mut policy = config.zone_policy.get(name).cloned().unwrap_or_default();
        if policy.s3 || policy.kind.is_some() {
            let error = Error::new(ErrorCode::Refused, format!("{name} is a zone for a bucket or a mirror"));
            return Err(error.with_hint(format!("to replace it anyway, first run `pop zone rm {name}`")));
        }
        if has_login {
            pop_serving::internal::AccessEdit::Add
                .apply(&mut policy.access, pop_rpc::AccessEntry::login_below("/"))?;
        }
        policy.app = true;
        policy.cluster |= is_for_cluster;
        config.zone_policy.set(name, policy).map_err(|error| usage_error(&error))?;
        insert(&mut config.zones, &zone).map(drop)
    };
    change_zones(daemon.as_ref(), context, change).await
}

/// Removes a zone from the settings of a running node.
pub(crate) async fn remove(label: &str, context: &Context) -> Result<(), Error> {
    let daemon = find_daemon(context).await?;
    let change = |config: &mut Config| {
        config.zones.retain(|zone| zone.label() != label);
        config.zone_policy.set(label, ZonePolicy::default()).map_err(|error| usage_error(&error))
    };
    change_zones(daemon.as_ref(), context, change).await
}
