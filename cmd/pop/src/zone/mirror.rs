//! The settings that send clients to a mirror.

use pop_node::config::{MirrorKind, Zone};
use pop_rpc::{Client, Error, PingParams, Pong};

use crate::context::Context;
use crate::paths::command_for;

/// Returns the lines for the clients of a zone, if it is a mirror.
pub(super) async fn describe(
    zone: &Zone,
    kind: Option<MirrorKind>,
    daemon: Option<&Client>,
    context: &Context,
) -> Result<Option<String>, Error> {
    let Some(kind) = kind else { return Ok(None) };
    let address = if let Some(client) = daemon
        && let Pong::Own { gateway, gateway_network, .. } = client.ping(PingParams::default()).await?
    {
        gateway_network.or(gateway).map(|url| url.replace("http://", ""))
    } else {
        context.load_config()?.gateway_listen.map(|address| format!("NODE:{}", address.port()))
    };
    Ok(Some(format!(
        "{}\nOnly the networks in gateway_fetch_for are served; add one with `{} config add gateway_fetch_for NETWORK`.",
        client_setting(zone, kind, address.as_deref().unwrap_or("NODE:PORT")),
        command_for(&context.repo)
    )))
}

fn client_setting(zone: &Zone, kind: MirrorKind, gateway: &str) -> String {
    let port = gateway.rsplit_once(':').map_or("80", |(_, port)| port);
    let host = zone.host().filter(|_| kind != MirrorKind::Oci);
    let node = host.map_or(gateway.to_owned(), |host| format!("{host}:{port}"));
    let url = format!("http://{node}{}", zone.path().trim_end_matches('/'));
    let name = zone.name();
    // Images have the port of their registry in their names.
    let registry =
        zone.origin().split('/').nth(2).filter(|host| host.starts_with(&format!("{name}:"))).unwrap_or(name);
    match kind {
        MirrorKind::Oci => format!(
            "For containerd, write /etc/containerd/certs.d/{registry}/hosts.toml:\n  \
             [host.\"{url}\"]\n    capabilities = [\"pull\", \"resolve\"]\n    dial_timeout = \"1s\"\n\
             Other clients pull {node}/{name}/IMAGE."
        ),
        MirrorKind::HuggingFace => format!("For huggingface_hub:\n  export HF_ENDPOINT={url}"),
        _ => format!(
            "For pip and uv:\n  export PIP_INDEX_URL={url}/simple/ PIP_TRUSTED_HOST={node}\n  export UV_DEFAULT_INDEX={url}/simple/"
        ),
    }
}
