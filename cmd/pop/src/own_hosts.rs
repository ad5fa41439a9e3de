//! The sites and the own zones of a running node.

use pop_rpc::{Client, EffectiveConfig, Error, ErrorCode, NoParams};
use serde_json::Value;

/// A site, or a zone in the node's own settings.
#[derive(Debug)]
pub(crate) struct Served {
    pub(crate) host: String,
    pub(crate) is_site: bool,
    /// The step that removes it.
    pub(crate) removal: String,
}

/// Returns the sites of a node and its own zones.
pub(crate) async fn list(client: &Client) -> Result<Vec<Served>, Error> {
    let mut served = Vec::new();
    let declared = setting_text(&client.config_show(NoParams {}).await?, "sites");
    for entry in client.site_list(NoParams {}).await? {
        let site = entry.site;
        let removal = if declared.split(' ').any(|folder| folder.split('=').next() == Some(&site)) {
            format!("take {site} out of the setting sites and run `pop reload`")
        } else {
            format!("run `pop site rm {site}`")
        };
        served.push(Served { removal, host: site, is_site: true });
    }
    for entry in client.zone_list(NoParams {}).await? {
        if entry.holders.is_empty() {
            served.push(Served {
                removal: format!("run `pop zone rm {}`", entry.label),
                host: entry.zone,
                is_site: false,
            });
        }
    }
    Ok(served)
}

/// Fails if the node has a name that is only for this machine. `change` is what would expose it.
pub(crate) async fn check_none_is_local(client: &Client, change: &str) -> Result<(), Error> {
    let served = list(client).await?;
    let Some(Served { host, removal, .. }) = served.iter().find(|entry| entry.host.ends_with(".localhost"))
    else {
        return Ok(());
    };
    let message = format!("{change} would let other machines read {host} too");
    let hint = format!("{removal} while the node runs, or use another repo with --repo");
    Err(Error::new(ErrorCode::Refused, message).with_hint(hint))
}

/// Returns the value of a setting, with spaces between the elements of a list.
pub(crate) fn setting_text(current: &EffectiveConfig, key: &str) -> String {
    match current.0.get(key).map(|setting| &setting.value) {
        Some(Value::Array(values)) => values.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" "),
        value => value.and_then(Value::as_str).unwrap_or_default().to_owned(),
    }
}
