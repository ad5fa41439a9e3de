//! The zone of an application: what `serve` sets in it, and when a folder may replace it.

use pop_config::host::HostZone;
use pop_node::config::{LockedConfigFile, ZonePolicy};
use pop_rpc::{
    AccessEdit, AccessEntry, Client, EffectiveConfig, Error, ErrorCode, HostChange, ListedHost, PurgeTarget,
    ZoneEdit, ZonePurgeParams,
};

use super::request::{Named, Target};
use crate::context::Context;
use crate::errors::write_error;
use crate::host::routes::own_zones;
use crate::host::{Hosts, notes};
use crate::own_hosts;

/// The options, each with a flag of its name, of an origin that is no application.
const OTHER_ORIGINS: [&str; 2] = ["s3", "kind"];

/// An application without options that gives way to a folder.
pub(super) struct Replaced {
    pub(super) origin: String,
    is_for_cluster: bool,
}

impl Replaced {
    /// Returns the step that brings the application back.
    pub(super) fn into_change(self) -> HostChange {
        // It has had this origin before, whatever protects it under other names.
        let mut edit = with_origin(&ZoneEdit { public: true, ..ZoneEdit::default() }, &self.origin);
        edit.options.insert("cluster".to_owned(), self.is_for_cluster.into());
        HostChange::Zone(edit)
    }
}

/// Returns the named options with the target as the first origin, and with `--app` unless they say otherwise.
pub(super) fn with_origin(named: &ZoneEdit, origin: &str) -> ZoneEdit {
    let mut edit = named.clone();
    if let Some(second) = edit.origin.replace(origin.to_owned()) {
        edit.fallback_origins.get_or_insert_default().insert(0, second);
    }
    if !ends(named, "app") && !OTHER_ORIGINS.iter().any(|key| named.options.contains_key(*key)) {
        edit.options.insert("app".to_owned(), true.into());
    }
    edit
}

/// Fails if the zones of the node cannot change, before `serve` changes other settings for one.
pub(super) fn check_changeable(current: &EffectiveConfig, context: &Context) -> Result<(), Error> {
    for key in ["zones", "zone_policy", "host_access"] {
        if current.0.get(key).is_some_and(|setting| matches!(setting.origin.as_str(), "flag" | "environment"))
        {
            let message = format!(
                "the zones of this node are set by --{} or POP_{}",
                key.replace('_', "-"),
                key.to_uppercase()
            );
            return Err(Error::new(ErrorCode::Refused, message)
                .with_hint("change the zones where the node is started; with Helm, in the value `zones`"));
        }
    }
    LockedConfigFile::lock(&crate::settings_file::config_path(context)?)
        .map(drop)
        .map_err(|error| write_error(&error))
}

/// Makes an application the origin of a name, like `zone add --app`. An existing zone keeps its options and rules.
pub(super) async fn put(
    hosts: &Hosts<'_>,
    named: &Named,
    origin: &str,
    is_through_cluster: bool,
    context: &Context,
) -> Result<(), Error> {
    let changed = hosts.change(&named.name, to_changes(named, origin, is_through_cluster)).await?;
    notes::print_warnings(&changed, context);
    Ok(())
}

/// Returns this node's zone for the name and the path.
pub(super) fn find(host: &ListedHost, named: &Named) -> Result<Option<HostZone>, Error> {
    let path = named.path();
    Ok(own_zones(host)?.into_iter().find(|own| own.zone.name() == named.name && own.zone.path() == path))
}

/// Returns whether the command repeats one for an application, as its owner does after an upgrade.
pub(super) async fn is_repeated(client: &Client, named: &Named, context: &Context) -> Result<bool, Error> {
    let host = Hosts::of(client, context).find(&named.name).await?.unwrap_or_default();
    Ok(matches!(named.target, Some(Target::Application(_)))
        && find(&host, named)?.is_some_and(|own| own.policy.app))
}

/// Drops the stored responses below the path of the application.
pub(super) async fn purge(client: &Client, named: &Named, context: &Context) -> Result<(), Error> {
    let what = PurgeTarget::Prefix(named.path());
    client.zone_purge(ZonePurgeParams { zone: named.name.clone(), what }).await?;
    context.output.note(&format!("purged the cache of {}", named.name));
    Ok(())
}

/// Finds the application that a folder replaces. Fails if the target would take the place of files or options.
pub(super) async fn find_replaced(
    client: &Client,
    named: &Named,
    host: &ListedHost,
) -> Result<Option<Replaced>, Error> {
    let name = &named.name;
    let path = named.path();
    let old = find(host, named)?;
    let refusal = |what: &str, removal: &str| {
        Err(Error::new(ErrorCode::Refused, format!("{name} is {what}"))
            .with_hint(format!("to replace it anyway, first {removal}; the host keeps its protection")))
    };
    match (&named.target, old) {
        (Some(Target::Application(_)), Some(HostZone { zone, policy })) => {
            let is_named = |key: &&str| named.zone.options.contains_key(*key) || ends(&named.zone, key);
            if (policy.s3 || policy.kind.is_some()) && !OTHER_ORIGINS.iter().any(is_named) {
                return refusal(
                    "a zone for a bucket or a mirror",
                    &format!("run `pop zone rm {}`", zone.label()),
                );
            }
            Ok(None)
        }
        (Some(Target::Application(_)), None) if path == "/" => {
            let served = own_hosts::list(client).await?;
            match served.iter().find(|site| site.is_site && site.host == *name) {
                Some(site) => refusal("a site, whose versions would be lost", &site.removal),
                None => Ok(None),
            }
        }
        (Some(Target::Folder(_)), Some(HostZone { zone, policy })) => {
            let plain = ZonePolicy { app: true, cluster: policy.cluster, ..ZonePolicy::default() };
            if zone.is_shared() || policy != plain {
                return refusal(
                    "a zone with its own options, which would be lost",
                    &format!("run `pop zone rm {name}`"),
                );
            }
            Ok(Some(Replaced { origin: zone.origin().to_owned(), is_for_cluster: policy.cluster }))
        }
        (Some(Target::Application(_) | Target::Folder(_)), None) | (None, _) => Ok(None),
    }
}

fn to_changes(named: &Named, origin: &str, is_through_cluster: bool) -> Vec<HostChange> {
    let mut edit = with_origin(&named.zone, origin);
    edit.path = Some(named.path());
    // Two members that serve one name at the same moment must not both become its holders.
    edit.exclusive = true;
    if is_through_cluster && !ends(&edit, "cluster") {
        edit.options.insert("cluster".to_owned(), true.into());
    }
    // The login of a zone covers only its own paths.
    let needs_wider_login = edit.login && named.path() != "/";
    edit.login &= !needs_wider_login;
    let login = HostChange::Access { edit: AccessEdit::Add, entry: AccessEntry::login_below("/") };
    [HostChange::Zone(edit)].into_iter().chain(needs_wider_login.then_some(login)).collect()
}

/// Returns whether `--unset` names a flag.
fn ends(edit: &ZoneEdit, flag: &str) -> bool {
    edit.unset.iter().any(|name| name == flag)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn edit(fields: Value) -> ZoneEdit {
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn the_target_is_the_first_origin_of_an_application_unless_an_option_says_otherwise() {
        for (named, expected) in [
            (json!({}), json!({"options": {"app": true}})),
            (
                json!({"origin": "b", "fallback_origins": ["c"]}),
                json!({"fallback_origins": ["b", "c"], "options": {"app": true}}),
            ),
            (json!({"options": {"s3": true}}), json!({"options": {"s3": true}})),
            (json!({"unset": ["app"]}), json!({"unset": ["app"]})),
        ] {
            assert_eq!(
                with_origin(&edit(named), "a"),
                ZoneEdit { origin: Some("a".to_owned()), ..edit(expected) }
            );
        }
    }

    #[test]
    fn a_login_covers_the_whole_host_also_for_an_application_below_a_path() {
        let named =
            Named { zone: Box::new(edit(json!({"path": "/api", "login": true}))), ..Named::default() };
        let zone = edit(
            json!({"path": "/api/", "origin": "a", "exclusive": true, "options": {"app": true, "cluster": true}}),
        );
        let login = HostChange::Access { edit: AccessEdit::Add, entry: AccessEntry::login_below("/") };
        assert_eq!(to_changes(&named, "a", true), [HostChange::Zone(zone), login]);
    }
}
