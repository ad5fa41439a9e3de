//! Changes of zones that print no result, for `serve`.

use pop_node::config::{Config, LockedConfigFile, ZonePolicy};
use pop_rpc::{Error, ErrorCode};

use super::change::ZoneChange;
use super::{change_zones, find_daemon, usage_error};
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
    let mut change = ZoneChange {
        name: name.to_owned(),
        path: Some("/".to_owned()),
        origin: Some(origin.to_owned()),
        login: has_login,
        ..ZoneChange::default()
    };
    change.options.app = true;
    change.options.cluster = is_for_cluster;
    let apply = |config: &mut Config| {
        if config.zone_policy.get(name).is_some_and(|policy| policy.s3 || policy.kind.is_some()) {
            let error = Error::new(ErrorCode::Refused, format!("{name} is a zone for a bucket or a mirror"));
            return Err(error.with_hint(format!("to replace it anyway, first run `pop zone rm {name}`")));
        }
        change.apply(config, None).map(drop)
    };
    change_zones(daemon.as_ref(), context, apply).await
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
