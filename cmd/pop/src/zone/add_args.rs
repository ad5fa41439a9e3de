//! The arguments of `zone add`, and the zone that they describe.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use pop_config::internal::read_request_headers;
use pop_node::config::{MirrorKind, Zone, ZonePolicy};
use pop_rpc::{Error, ErrorCode};
use pop_units::HumanDuration;

use super::usage_error;
use crate::paths::to_absolute;

/// The arguments of `pop zone add`.
#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// Host name that clients ask for, like assets.example.org or '*.example.org'; with --path, a name without a dot applies to all hosts
    zone: String,
    /// URL of the origin, like https://origin.example.org; repeat for failover, in order
    #[arg(long, value_name = "URL", required = true)]
    origin: Vec<String>,
    /// Serve only paths with this prefix; the origin's path replaces the prefix [default: /]
    #[arg(long, value_name = "PREFIX")]
    path: Option<String>,
    /// Mirror a container registry, a model hub or a Python package index
    #[arg(long, value_parser = PossibleValuesParser::new(["oci", "huggingface", "pypi"]).try_map(|name| name.parse::<MirrorKind>()))]
    kind: Option<MirrorKind>,
    /// With --kind pypi: URL of the other host that the index links to, like https://files.example.org
    #[arg(long, value_name = "URL", requires = "kind")]
    files: Option<String>,
    /// Serve this name too, like example.org or '*.example.org'; can be repeated
    #[arg(long, value_name = "NAME")]
    alias: Vec<String>,
    /// Offer the cached bodies to other nodes by their CIDs
    #[arg(long)]
    share: bool,
    /// Host header and TLS name for the origin; keep forwards the visitor's Host [default: from --origin]
    #[arg(long, value_name = "keep|NAME")]
    host: Option<String>,
    /// The origin is an application with logins: keep Host, and cache only responses marked public
    #[arg(long)]
    app: bool,
    /// Read timeout for the origin [default: 60s; 25s with --kind; 30s with one origin, no rules and no options except
    /// --path and --share]
    #[arg(long, value_name = "DURATION")]
    timeout: Option<HumanDuration>,
    /// Compress stored text with brotli and gzip
    #[arg(long)]
    compress: bool,
    /// Send the origin this header, like 'X-From: pop'; can be repeated
    #[arg(long, value_name = "HEADER")]
    request_header: Vec<String>,
    /// Send the origin the secret headers in this file, one per line
    #[arg(long, value_name = "FILE")]
    request_headers_file: Option<PathBuf>,
    /// The origin is a private S3 bucket: read its objects with the node's AWS credentials
    #[arg(long)]
    s3: bool,
    /// Serve only URLs signed with `pop zone sign`
    #[arg(long)]
    signed: bool,
    /// Let all members of the cluster serve the zone; they reach the origin through this node
    #[arg(long)]
    cluster: bool,
}

impl AddArgs {
    /// Returns the zone, and its policy without rules.
    pub(super) fn into_zone(self) -> Result<(Zone, ZonePolicy), Error> {
        let mut origins = self.origin.into_iter();
        let origin = origins.next().unwrap_or_default();
        let zone = Zone::new(&self.zone, &origin, self.path.as_deref(), self.share).map_err(|error| {
            let hint = "write https://BUCKET.s3.REGION.amazonaws.com or https://SERVER/BUCKET, and add --s3";
            if origin.starts_with("s3:") { usage_error(&error).with_hint(hint) } else { usage_error(&error) }
        })?;
        let mut policy = ZonePolicy::default();
        policy.fallback_origins = origins.collect();
        policy.aliases =
            self.alias.iter().map(|name| name.trim_end_matches('.').to_ascii_lowercase()).collect();
        policy.host = self.host;
        policy.app = self.app;
        policy.kind = self.kind;
        policy.files = self.files;
        policy.timeout = self.timeout;
        policy.compress = self.compress;
        policy.request_headers = self.request_header;
        policy.request_headers_file = self.request_headers_file.as_deref().map(to_absolute).transpose()?;
        policy.s3 = self.s3;
        policy.signed = self.signed;
        policy.cluster = self.cluster;
        if let Some(path) = &policy.request_headers_file {
            read_request_headers(path).map_err(|why| Error::new(ErrorCode::BadInput, why))?;
        }
        Ok((zone, policy))
    }
}
