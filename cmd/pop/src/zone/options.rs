//! The options of a zone, which `zone add` and `serve` share, and the change that they describe.

use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use pop_config::complete_origin;
use pop_node::config::{MirrorKind, ZonePolicy};
use pop_rpc::{Error, ErrorCode, ZoneEdit};
use pop_units::HumanDuration;

use super::unset::{check_unset, named_options};
use crate::host::routes::host_name;
use crate::paths::to_absolute;

/// The options of a zone.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("origin_login_file", |arg| arg.hide_short_help(true)),
    mut_arg("private_repository", |arg| arg.hide_short_help(true))
)]
pub(crate) struct ZoneOptions {
    /// Origin, like https://example.org, localhost:3000 or unix:/run/a.sock; repeat for failover, in order. Replaces all origins of the zone
    #[arg(long, value_name = "URL")]
    origin: Vec<String>,
    /// Spread requests over all origins, instead of using them in order
    #[arg(long, hide_short_help = true)]
    balance: bool,
    /// Check the origins at this path, and retry reads that get 502, 503 or 504 at the next origin
    #[arg(long, value_name = "PATH", hide_short_help = true)]
    health_path: Option<String>,
    /// Use HTTP/2 for the origin, as gRPC needs
    #[arg(long, hide_short_help = true)]
    http2: bool,
    /// Send the origin header names like Content-Type, instead of lower case
    #[arg(long, hide_short_help = true)]
    title_case_headers: bool,
    /// Trust only the origin's certificate with this SHA-256 fingerprint; can be repeated
    #[arg(long, value_name = "FINGERPRINT", hide_short_help = true)]
    pin_certificate: Vec<String>,
    /// Serve only paths with this prefix; the origin's path replaces the prefix [default: /]
    #[arg(long, value_name = "PREFIX")]
    path: Option<String>,
    /// Mirror a container registry, a model hub or a Python package index
    #[arg(long, value_parser = PossibleValuesParser::new(["oci", "huggingface", "pypi"]).try_map(|name| name.parse::<MirrorKind>()))]
    kind: Option<MirrorKind>,
    /// With --kind pypi: URL of the other host that the index links to, like https://files.example.org
    #[arg(long, value_name = "URL", hide_short_help = true)]
    files: Option<String>,
    #[command(flatten)]
    mirror: super::mirror::MirrorArgs,
    /// Has no effect, because each mirror does this
    #[arg(long = "stale-if-refused", alias = "revalidate-commits", action = clap::ArgAction::Count, hide = true)]
    _mirror_defaults: u8,
    /// Serve this name too, like example.org or '*.example.org'; repeatable
    #[arg(long, value_name = "NAME")]
    alias: Vec<String>,
    /// Offer the cached bodies to other nodes by their CIDs
    #[arg(long)]
    share: bool,
    /// Host header and TLS name for the origin; keep forwards the visitor's Host [default: from --origin]
    #[arg(long, value_name = "keep|NAME")]
    host: Option<String>,
    /// The origin is an application: keep Host, cache only public responses
    #[arg(long)]
    app: bool,
    /// Read timeout for the origin [default: 60s; 25s with --kind]
    #[arg(long, value_name = "DURATION")]
    timeout: Option<HumanDuration>,
    /// Compress stored text with brotli and gzip
    #[arg(long)]
    compress: bool,
    /// Compress text that is not cached; this can leak secrets in a page (BREACH)
    #[arg(long, hide_short_help = true)]
    compress_unstored: bool,
    /// Buffer uploads and uncached responses, so that slow clients do not occupy the origin
    #[arg(long, hide_short_help = true)]
    buffer: bool,
    /// Send requests with several ranges to the origin, as zsync needs
    #[arg(long, hide_short_help = true)]
    forward_multi_range: bool,
    /// In a zone with rules, cache paths with /./ too, as a flat apt archive needs
    #[arg(long, hide_short_help = true)]
    cache_dot_segments: bool,
    /// Set a header in all responses, like 'X-Frame-Options: DENY'; can be repeated
    #[arg(long, value_name = "HEADER", hide_short_help = true)]
    set_header: Vec<String>,
    /// Remove a header from all responses; can be repeated
    #[arg(long, value_name = "NAME", hide_short_help = true)]
    remove_header: Vec<String>,
    /// Redirect as a line of _redirects does, like '/ /admin/ 302'; can be repeated
    #[arg(long, value_name = "RULE", hide_short_help = true)]
    redirect: Vec<String>,
    /// Answer all visitors with 503 and the error page, until `--unset maintenance`
    #[arg(long, hide_short_help = true)]
    maintenance: bool,
    /// Show browsers the start page of this public site while the origin is down or in maintenance
    #[arg(long, value_name = "SITE", hide_short_help = true)]
    error_page: Option<String>,
    /// Send the origin the visitor's address in this header too, like X-Real-IP
    #[arg(long, value_name = "NAME", hide_short_help = true)]
    client_address_header: Option<String>,
    /// Let the origin purge a URL with a PURGE request from its own address
    #[arg(long, hide_short_help = true)]
    accept_purge: bool,
    /// Send the origin this header, like 'X-From: pop'; can be repeated
    #[arg(long, value_name = "HEADER")]
    request_header: Vec<String>,
    /// Send the origin the secret headers in this file, one per line
    #[arg(long, value_name = "FILE", hide_short_help = true)]
    request_headers_file: Option<PathBuf>,
    /// The origin is a private S3 bucket: read its objects with the node's AWS credentials
    #[arg(long)]
    s3: bool,
    /// With --s3: use the credentials of this AWS profile
    #[arg(long, value_name = "NAME", hide_short_help = true)]
    s3_profile: Option<String>,
    /// With --s3: region of the bucket, like eu-west-1
    #[arg(long, value_name = "REGION", hide_short_help = true)]
    s3_region: Option<String>,
    /// Serve only URLs signed with `pop zone sign`
    #[arg(long)]
    signed: bool,
    /// Admit only the users from `pop access user add`
    #[arg(long)]
    login: bool,
    /// Protect the origin from crawlers, whose misses get this share of its time [default: 25%]
    #[arg(long, value_name = "PERCENT", num_args = 0..=1, default_missing_value = "25%")]
    protect: Option<String>,
    /// Let all members of the cluster serve the zone; they reach the origin through this node
    #[arg(long)]
    cluster: bool,
    /// Confirm that the zone opens an origin which another name protects; `pop access add --public` opens paths of a host
    #[arg(long, hide_short_help = true)]
    public: bool,
    /// Take a name or a path from the zone or the wildcard of another member
    #[arg(long, hide_short_help = true)]
    take_over: bool,
    /// End an option, like signed or alias; omitted ones stay; repeatable
    #[arg(long, value_name = "OPTION")]
    unset: Vec<String>,
}

impl ZoneOptions {
    /// Returns what the arguments name.
    pub(crate) fn into_edit(self) -> Result<ZoneEdit, Error> {
        check_unset::<Self>(&self.unset)?;
        self.origin.iter().map(String::as_str).try_for_each(refuse_nginx_socket)?;
        let origins = self.origin.iter().map(|origin| with_absolute_socket(complete_origin(origin)));
        let mut origins = origins.collect::<Result<Vec<_>, _>>()?.into_iter();
        let origin = origins.next();
        let policy = ZonePolicy {
            aliases: self.alias.iter().map(|name| name.trim_end_matches('.').to_ascii_lowercase()).collect(),
            host: self.host,
            app: self.app,
            kind: self.kind,
            files: self.files,
            timeout: self.timeout,
            compress: self.compress,
            request_headers: self.request_header,
            request_headers_file: self.request_headers_file.as_deref().map(to_absolute).transpose()?,
            s3: self.s3,
            s3_profile: self.s3_profile,
            s3_region: self.s3_region,
            balance: self.balance,
            health_path: self.health_path,
            http2: self.http2,
            title_case_headers: self.title_case_headers,
            pinned_certificates: self.pin_certificate,
            buffer: self.buffer,
            forward_multi_range: self.forward_multi_range,
            cache_dot_segments: self.cache_dot_segments,
            compress_unstored: self.compress_unstored,
            set_headers: self.set_header,
            remove_headers: self.remove_header,
            redirects: self.redirect,
            maintenance: self.maintenance,
            error_page: self.error_page.as_deref().map(host_name),
            client_address_header: self.client_address_header,
            accept_purge: self.accept_purge,
            signed: self.signed,
            protect: self.protect,
            cluster: self.cluster,
            ..ZonePolicy::default()
        };
        let mut edit = ZoneEdit {
            path: self.path,
            fallback_origins: origin.is_some().then(|| origins.collect()),
            origin,
            share: self.share,
            login: self.login,
            public: self.public,
            exclusive: false,
            take_over: self.take_over,
            options: named_options(&policy)?,
            unset: self.unset,
            unnamed: None,
        };
        self.mirror.apply(&mut edit)?;
        Ok(edit)
    }
}

/// Refuses nginx's `http://unix:/PATH:/URI`. It is a valid URL, so the node would look up a host with the name `unix`.
fn refuse_nginx_socket(origin: &str) -> Result<(), Error> {
    let socket = origin.strip_prefix("http://unix:").or_else(|| origin.strip_prefix("https://unix:"));
    let Some(socket) = socket.filter(|socket| socket.starts_with('/')) else { return Ok(()) };
    let path = socket.split_once(':').map_or(socket, |(path, _)| path);
    let error = Error::new(ErrorCode::Usage, "invalid origin: a Unix socket is not written as an HTTP URL");
    Err(error.with_hint(format!("write --origin unix:{path}")))
}

/// Makes the path of a `unix:` origin absolute, because the daemon has another working directory.
fn with_absolute_socket(origin: String) -> Result<String, Error> {
    let Some(path) = origin.strip_prefix("unix:").filter(|path| !path.starts_with('/')) else {
        return Ok(origin);
    };
    let path = to_absolute(Path::new(path))?;
    let text = path.to_str().ok_or_else(|| {
        Error::new(ErrorCode::Usage, format!("the path of the socket {} is not UTF-8", path.display()))
            .with_hint("move the socket to another folder")
    })?;
    Ok(format!("unix:{text}"))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Parser)]
    struct AddCommand {
        #[command(flatten)]
        args: ZoneOptions,
    }

    #[test]
    fn each_flag_of_a_proxy_sets_its_option() {
        let line = "add --origin https://o --balance --health-path /up --http2 --pin-certificate ab \
                    --buffer --compress-unstored --set-header A:1 --remove-header B --client-address-header C \
                    --accept-purge --s3 --s3-profile media --s3-region auto --title-case-headers \
                    --forward-multi-range \
                    --cache-dot-segments";
        let options = AddCommand::try_parse_from(line.split(' ')).unwrap().args.into_edit().unwrap().options;
        let expected = json!({
            "balance": true, "health_path": "/up", "http2": true, "pinned_certificates": ["ab"], "buffer": true,
            "compress_unstored": true, "set_headers": ["A:1"], "remove_headers": ["B"], "client_address_header": "C",
            "accept_purge": true, "s3": true, "s3_profile": "media", "s3_region": "auto", "title_case_headers": true,
            "forward_multi_range": true,
            "cache_dot_segments": true,
        });
        assert_eq!(serde_json::Value::Object(options), expected);
    }

    #[test]
    fn each_origin_may_be_a_port() {
        let line = "add --origin 3000 --origin app:3001";
        let change = AddCommand::try_parse_from(line.split(' ')).unwrap().args.into_edit().unwrap();
        assert_eq!(change.origin.unwrap(), "http://127.0.0.1:3000");
        assert_eq!(change.fallback_origins.unwrap(), ["http://app:3001"]);
    }

    #[test]
    fn a_socket_in_the_spelling_of_nginx_is_refused_with_the_right_one() {
        let hint = Some("write --origin unix:/x.sock");
        for (origins, expected) in [
            ("http://unix:/x.sock", hint),
            ("http://o --origin https://unix:/x.sock:/app/", hint),
            ("http://unix:80/x.sock --origin http://unix/x.sock --origin unix:/x.sock", None),
        ] {
            let line = format!("add --origin {origins}");
            let error = AddCommand::try_parse_from(line.split(' ')).unwrap().args.into_edit().err();
            assert_eq!(error.map(|error| error.hint.unwrap()).as_deref(), expected, "{origins}");
        }
    }

    #[test]
    fn only_the_relative_path_of_a_socket_changes() {
        let absolute = format!("unix:{}", std::env::current_dir().unwrap().join("app.sock").display());
        assert_eq!(with_absolute_socket("unix:./app.sock".to_owned()).unwrap(), absolute);
        for origin in ["unix:/run/app.sock", "http://unix:80"] {
            assert_eq!(with_absolute_socket(origin.to_owned()).unwrap(), origin);
        }
    }
}
