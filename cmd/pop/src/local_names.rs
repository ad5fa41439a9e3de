//! Names like `test.localhost`, which are only for this machine. Any client that reaches a node can ask for them, so commands
//! neither add one to a node that others reach, nor open a node that has one.

use pop_rpc::{Client, EffectiveConfig, Error, ErrorCode, NoParams};

use crate::context::Context;
use crate::own_hosts::{self, Served, has_https, other_members, setting_address, setting_text};

/// Returns whether a host name is only for this machine.
pub(crate) fn is_local(name: &str) -> bool {
    name.trim_end_matches('.').to_lowercase().ends_with(".localhost")
}

/// Fails if the node has such a name. `change` is what would expose it.
pub(crate) async fn check_none(client: &Client, change: &str) -> Result<(), Error> {
    let served = own_hosts::list(client).await?;
    let Some(Served { host, removal, .. }) = served.iter().find(|entry| is_local(&entry.host)) else {
        return Ok(());
    };
    let message = format!("{change} would let other machines read {host} too");
    let hint = format!("{removal} while the node runs, or use another repo with --repo");
    Err(Error::new(ErrorCode::Refused, message).with_hint(hint))
}

/// Fails if `name` is such a name, and other machines could ask the node or its cluster for it.
pub(crate) async fn check_stays_local(client: &Client, name: &str, context: &Context) -> Result<(), Error> {
    if !is_local(name) {
        return Ok(());
    }
    let current = client.config_show(NoParams {}).await?;
    check_stays_alone(client, name, &current).await?;
    // A saved address can wait for a restart.
    if let Ok(saved) = context.load_config() {
        check_unreachable(name, &saved.show())?;
    }
    check_unreachable(name, &current)
}

/// Fails if `name` is such a name, and other machines can reach the gateway with these settings.
pub(crate) fn check_unreachable(name: &str, settings: &EffectiveConfig) -> Result<(), Error> {
    let gateway = setting_address(settings, "gateway_listen");
    let https = setting_address(settings, "tls_listen");
    let is_reachable = gateway.is_some_and(|gateway| !gateway.ip().is_loopback())
        || (has_https(settings) && !https.is_some_and(|https| https.ip().is_loopback()));
    if is_local(name) && is_reachable {
        let message = format!("other machines reach this node, and could read {name} too");
        let hint = "use another repo with --repo, whose gateway is only for this machine";
        return Err(Error::new(ErrorCode::Refused, message).with_hint(hint));
    }
    Ok(())
}

/// Fails if the node has other members, or can get one without a further command.
async fn check_stays_alone(client: &Client, name: &str, settings: &EffectiveConfig) -> Result<(), Error> {
    let cluster = client.cluster_with(NoParams {}).await?.options;
    let has_seed = setting_text(settings, "shared_cache") == "on"
        && !setting_text(settings, "identity_seed_file").is_empty();
    let members = if has_seed || !other_members(client).await?.is_empty() {
        "the other members of this node's cluster"
    } else if cluster.invitations.is_some() {
        "a node that joins with the open ticket"
    } else {
        return Ok(());
    };
    let message = format!("{members} would serve {name} too");
    Err(Error::new(ErrorCode::Refused, message).with_hint("use another repo with --repo"))
}
