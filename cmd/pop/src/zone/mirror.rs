//! The options of mirrors, their warnings, and the settings that send clients to one.

use std::path::PathBuf;

use clap::Args;
use pop_config::UnnamedRequests;
use pop_config::internal::is_docker_hub;
use pop_node::config::{Config, MirrorKind, Zone, ZonePolicy};
use pop_rpc::{Client, Error, PingParams, Pong};

use crate::context::Context;
use crate::paths::{command_for, to_absolute};

/// The options that `zone add` and `mirror add` share.
#[derive(Debug, Args)]
pub(crate) struct MirrorArgs {
    /// Log in at the origin of a mirror to lift its rate limit; the file has USER:PASSWORD, a token, or Docker's config.json
    #[arg(long, value_name = "FILE")]
    origin_login_file: Option<PathBuf>,
    /// Also cache what only that login can read here, like 'team/*', for all clients of the mirror; can be repeated
    #[arg(long, value_name = "PATTERN", requires = "origin_login_file", value_delimiter = ',')]
    private_repository: Vec<String>,
    /// Serve or refuse pulls that name no registry, as those of Docker's daemon and ollama
    #[arg(long, value_name = "ACTION", value_parser = ["serve", "refuse"], hide_short_help = true)]
    unnamed: Option<String>,
    /// Send a stored answer if the origin of a mirror is silent for this long [default: 5s; 1s for the service huggingface]
    #[arg(long, value_name = "DURATION", hide_short_help = true)]
    stale_after: Option<pop_units::HumanDuration>,
}

impl MirrorArgs {
    pub(crate) fn apply(self, policy: &mut ZonePolicy) -> Result<(), Error> {
        policy.origin_login_file = self.origin_login_file.as_deref().map(to_absolute).transpose()?;
        policy.private_repositories = self.private_repository;
        policy.stale_after = self.stale_after.or(policy.stale_after);
        if let Some(action) = self.unnamed {
            policy.unnamed =
                Some(if action == "serve" { UnnamedRequests::Serve } else { UnnamedRequests::Refuse });
        }
        Ok(())
    }
}

/// Returns who can get something from a mirror that its operator may not expect.
pub(super) fn warnings(zone: &Zone, policy: &ZonePolicy, config: &Config) -> Vec<String> {
    let name = zone.name();
    let mut warnings = Vec::new();
    let is_only = config.zone_policy.iter().filter(|(_, other)| other.is_registry()).count() == 1;
    let gets_unnamed = policy.unnamed.map_or(is_only, |action| action == UnnamedRequests::Serve);
    if policy.is_registry() && gets_unnamed && !is_docker_hub(name) {
        warnings.push(format!(
            "a Docker daemon with this node in registry-mirrors gets the images of {name} instead of Docker Hub's; --unnamed refuse prevents that"
        ));
    }
    if !policy.private_repositories.is_empty() && !policy.is_restricted() {
        warnings.push(format!(
            "all clients in gateway_fetch_for get the private repositories; `pop access add {name} '/*' --login` admits only users"
        ));
    }
    if policy.origin_login_file.is_some() && zone.origin().starts_with("http:") {
        warnings.push("the origin has no HTTPS, so the network sees the login".to_owned());
    }
    warnings
}

/// Returns the lines for the clients of a zone, if it is a mirror.
pub(super) async fn describe(
    zone: &Zone,
    policy: &ZonePolicy,
    daemon: Option<&Client>,
    context: &Context,
) -> Result<Option<String>, Error> {
    let Some(kind) = policy.kind else { return Ok(None) };
    let address = if let Some(client) = daemon
        && let Pong::Own { gateway, gateway_network, .. } = client.ping(PingParams::default()).await?
    {
        gateway_network.or(gateway).map(|url| url.replace("http://", ""))
    } else {
        context.load_config()?.gateway_listen.map(|address| format!("NODE:{}", address.port()))
    };
    let has_login = policy.access.iter().any(|entry| entry.login);
    let clients = if has_login {
        "Clients send the token of a user as their password, or in HF_TOKEN.".to_owned()
    } else {
        let command = command_for(&context.repo);
        format!(
            "Only the networks in gateway_fetch_for are served; add one with `{command} config add gateway_fetch_for NETWORK`."
        )
    };
    Ok(Some(format!(
        "{}\n{clients}",
        client_setting(zone, kind, has_login, address.as_deref().unwrap_or("NODE:PORT"))
    )))
}

fn client_setting(zone: &Zone, kind: MirrorKind, has_login: bool, gateway: &str) -> String {
    let port = gateway.rsplit_once(':').map_or("80", |(_, port)| port);
    let host = zone.host().filter(|_| kind != MirrorKind::Oci);
    let node = host.map_or(gateway.to_owned(), |host| format!("{host}:{port}"));
    let url = format!("http://{node}{}", zone.path().trim_end_matches('/'));
    let name = zone.name();
    // Images have the port of their registry in their names.
    let registry =
        zone.origin().split('/').nth(2).filter(|host| host.starts_with(&format!("{name}:"))).unwrap_or(name);
    let docker =
        format!("For Docker, add to /etc/docker/daemon.json:\n  \"registry-mirrors\": [\"{url}\"]\n");
    // Docker sends no login to such a mirror.
    let docker = if is_docker_hub(name) && !has_login { &docker } else { "" };
    // PyTorch has an index for each kind of processor.
    let index =
        if name == "pytorch" && zone.origin().split('/').nth(3).is_none() { "whl/cpu" } else { "simple" };
    match kind {
        MirrorKind::Oci => format!(
            "For containerd, write /etc/containerd/certs.d/{registry}/hosts.toml:\n  \
             [host.\"{url}\"]\n    capabilities = [\"pull\", \"resolve\"]\n    dial_timeout = \"1s\"\n\
             For Podman, skopeo and CRI-O, write /etc/containers/registries.conf.d/{name}.conf:\n  \
             [[registry]]\n  location = \"{registry}\"\n  mirror = [{{ location = \"{node}/{name}\", insecure = true }}]\n\
             {docker}Other clients pull {node}/{name}/IMAGE."
        ),
        MirrorKind::HuggingFace => format!("For huggingface_hub:\n  export HF_ENDPOINT={url}"),
        _ => format!(
            "For pip and uv:\n  export PIP_INDEX_URL={url}/{index}/ PIP_TRUSTED_HOST={node}\n  export UV_DEFAULT_INDEX={url}/{index}/"
        ),
    }
}
