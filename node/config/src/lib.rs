//! The configuration: one table of settings with their names, types, defaults and descriptions.
//!
//! Later sources override earlier ones: defaults, `config.toml`, `POP_*` environment variables, flags. Every value is
//! a string with its unit (`10GiB`, `30s`, `0.01 FIL/GiB`) and has a single parser, so that an invalid value causes
//! the same message in every source. Unknown keys in the file are errors, so that a misspelt price does not silently
//! become the default.
//!
//! `POP_*` variables that match no setting are ignored, because some have other uses (`POP_REPO`,
//! `POP_WALLET_PASSPHRASE`). One that differs from a setting in a single letter causes a warning.

mod acme_directory;
mod alert_url;
mod check;
mod document;
mod entry_points;
mod error;
mod export;
mod file;
mod file_lock;
pub mod host;
mod host_settings;
mod host_tables;
pub mod identity_seed;
mod layer;
mod load;
mod migrate;
mod network;
mod origin;
mod origin_proxy;
mod reload;
pub mod repo;
mod retired;
mod row;
mod setting;
mod site_folder;
mod source_file;
mod spelling;
mod units;
mod values;
mod zone;
mod zone_policy;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::{NonZeroU16, NonZeroUsize};
use std::path::{Path, PathBuf};

use multiaddr::Multiaddr;
use pop_backing_store::BackingStoreUrl;
use pop_connector::PartsPerMillion;
use pop_exchange::route::Region;
use pop_net::PeerRule;
use pop_store::evict::PolicyKind;
use pop_task::limiter::HourRange;
use pop_units::{AttoFil, ByteCount, ByteRate, ConfiguredPrice, ExchangeRate, HumanDuration, PricePerByte};
use pop_upstream::BaseUrl;

pub use acme_directory::check_new_acme_directory;
pub use alert_url::{AlertUrl, ParseAlertUrlError};
pub use check::{ConfigCheckError, UnservedJob, check_alone, check_new_files, check_new_host_files};
pub use entry_points::PUBLIC_INDEX;
pub use error::ConfigError;
pub use export::{ExportedSetup, may_have_records};
pub use file::{
    FileSnapshot, LockedConfigFile, WriteError, add_in_file, remove_in_file, set_in_file, write_template,
};
pub use host_settings::{DeclaredAlias, EntriesByHost, HOST_SETTINGS, HostSettings};
pub use layer::ConfigEntry;
pub use migrate::{migrate_host_tables, migrate_last_values, migrate_settings, without_former_options};
pub use network::Network;
pub use origin::Origin;
pub use origin_proxy::{OriginProxy, ParseOriginProxyError};
pub use pop_web_rules::AUTH_AT_HOLDER;
pub use pop_web_rules::geo::{Location, ParseLocationError};
pub use repo::restore_marker::RestoreMarker;
pub use retired::{RETIRED_KEYS, check_retired};
pub use row::{Feature, Mark, Situation, find_row, has_mark, keys_with};
pub use setting::{
    AccessLogFormat, ChainChoice, EncryptionChoice, FetchChoice, IpfsMode, LogFormat, LogLevel, PeerAccess,
    Percent, RoutingChoice, ServeChoice, SwitchChoice, TcpCongestion, Toggle,
};
pub use source_file::{config_file, config_file_name, external_config_file, set_external_config_file};
pub use spelling::{canonical_value, complete_origin, parse_listen_address};
pub use values::{
    Values, check_no_variable_lost, check_not_emptied, file_values, load_values, variable_values,
};
pub use zone::{find_zone, matches_wildcard, socket_path};
pub use zone_policy::access::{
    HostEntries, LOGIN_PAGES, check_entries_of_zone, is_only_for_signed_urls, is_only_for_users,
    restricts_zone, server_of,
};
pub use zone_policy::fingerprint::parse_fingerprint;
pub use zone_policy::mirror::{DOCKER_HUB, is_docker_hub, matches_glob};
pub use zone_policy::origin_login::{LoginFile, OriginLogin, check_secret_file};
pub use zone_policy::request_headers::read_request_headers;

pub use reload::SettingsChange;
pub use site_folder::SiteFolder;
pub use zone::{ParseZoneError, Zone};
pub use zone_policy::{MirrorKind, ZonePolicies, ZonePolicy, ZonePolicyError, ZoneRule, entries_of_policies};

use entry_points::PUBLIC_NODES;
use layer::Layers;
use row::Feature::{
    AccessLog, Acme, Chain, Http, HttpForCids, HttpForZones, HttpOrSharing, Ipfs, RateLimit, RateUrl,
};
use row::Mark::{
    Admits, Clients, Copied, Dependent, Dispensable, Explicit, Folder, For, Gateway, Hidden, Host, Listener,
    Live, Loopback, NeverOpened, Optional, Pem, Public, RestartIf, Seconds, Secret, Written,
};
use row::Situation::{
    ChangesNodeNames, EndsRenewals, HasBrowserApi, HasInterledger, HttpsOverlaps, OrdersCertificates,
    Overlaps, SharesWithIpfs,
};
use setting::Setting;

/// Declares the settings in one place. Generates the struct, the list of keys, the defaults and the commented file.
/// A text after the default replaces the name that the type gives to its values in help texts. The [`Mark`]s follow
/// `=>`.
macro_rules! settings {
    ($( $(#[doc = $doc:literal])+ $name:ident: $type:ty = $default:literal $(, $value_name:literal)? $(=> [$($mark:expr),+])?; )*) => {
        /// The configuration of a node: a parsed value for each setting.
        #[derive(Clone, Debug, PartialEq)]
        pub struct Config {
            $( $(#[doc = $doc])+ pub $name: $type, )*
            origins: BTreeMap<&'static str, Origin>,
            /// The warnings about values that may be read differently than they were meant.
            warnings: Vec<String>,
        }

        /// The description of a setting: its key, default, and parser.
        #[derive(Clone, Copy, Debug)]
        pub struct SettingInfo {
            /// The key in the file. The flag has dashes instead of underscores; the variable is `POP_` and the key in
            /// upper case.
            pub key: &'static str,
            /// The description.
            pub doc: &'static str,
            /// The default value as a string.
            pub default: &'static str,
            check: fn(&str) -> Result<(), String>,
            unit_warning: fn(&str) -> Option<String>,
            value_name: &'static str,
            is_list: bool,
            is_path: bool,
            marks: &'static [Mark],
        }

        /// All settings, in the order in which they appear in the file.
        pub const SETTINGS: &[SettingInfo] = &[$( SettingInfo {
            key: stringify!($name),
            doc: concat!($($doc, "\n"),+),
            default: $default,
            check: |text| <$type as Setting>::parse(text).map(drop),
            unit_warning: <$type as Setting>::unit_warning,
            value_name: [$($value_name,)? <$type as Setting>::VALUE_NAME][0],
            is_list: <$type as Setting>::IS_LIST,
            is_path: <$type as Setting>::IS_PATH,
            marks: &[$($($mark),+)?],
        }, )*];

        impl Config {
            /// Parses the values that are no defaults.
            fn from_layers(layers: &Layers) -> Result<Self, ConfigError> {
                let mut config = Self::default();
                config.origins = layers.origins();
                config.warnings = layers.warnings();
                $(
                    if let Some(tables) = layers.tables_for(stringify!($name)) {
                        config.$name.clone_from(&tables.$name);
                    } else if config.is_set(stringify!($name)) {
                        config.$name = layers.parse(stringify!($name))?;
                    }
                )*
                Ok(config)
            }

            /// Parses the defaults.
            fn parse_defaults() -> Result<Self, ConfigError> {
                let layers = Layers::new(None, &[], &[])?;
                Ok(Self {
                    $( $name: layers.parse(stringify!($name))?, )*
                    origins: layers.origins(),
                    warnings: layers.warnings(),
                })
            }

            /// Sets a setting to the value and the source that it has in `other`.
            pub(crate) fn copy_setting(&mut self, other: &Self, key: &'static str) {
                $( if key == stringify!($name) { self.$name.clone_from(&other.$name); } )*
                self.origins.insert(key, other.origin(key));
            }

            /// Returns whether a setting has the same text in `other`. The settings for hosts are not formatted, because that
            /// takes long for thousands of them.
            pub fn has_same_value(&self, other: &Self, key: &str) -> bool {
                $( if key == stringify!($name) {
                    return self.$name == other.$name
                        || (!HOST_SETTINGS.contains(&key) && self.$name.to_text() == other.$name.to_text());
                } )*
                true
            }

            /// Resolves all relative paths against the repo, and those of the file against its `folder`.
            fn resolve_paths(&mut self, repo: &Path, folder: &Path) {
                $(
                    let is_from_file = self.origin(stringify!($name)) == Origin::File;
                    self.$name.resolve_path(if is_from_file { folder } else { repo });
                )*
            }

            /// Returns the path in a setting of one file or folder. Returns `None` for standard output.
            pub fn path(&self, key: &str) -> Option<&Path> {
                $( if key == stringify!($name) && <$type as Setting>::IS_PATH {
                    return Setting::paths(&self.$name).pop();
                } )*
                None
            }

            /// Replaces the path in a setting of one file or folder. Its origin stays.
            pub fn set_path(&mut self, key: &str, path: Option<PathBuf>) {
                $( if key == stringify!($name) { return Setting::set_path(&mut self.$name, path); } )*
            }

            /// Returns all files and folders that the node opens for its settings, each with its key.
            pub fn paths(&self) -> Vec<(&'static str, &Path)> {
                let mut all = Vec::new();
                $( all.extend(Setting::paths(&self.$name).into_iter().map(|path| (stringify!($name), path))); )*
                all.retain(|(key, _)| !has_mark(key, NeverOpened));
                all
            }

            /// Returns the addresses that are written in the settings, each with its key. Multiaddrs are not among them.
            pub fn addresses(&self) -> Vec<(&'static str, SocketAddr)> {
                let mut all = Vec::new();
                $( all.extend(Setting::addresses(&self.$name).into_iter().map(|at| (stringify!($name), at))); )*
                all
            }

            /// Returns the `text` of a setting without its secret parts.
            fn redact(&self, key: &str, text: String) -> String {
                $( if key == stringify!($name) { return Setting::redact(&self.$name, text); } )*
                text
            }

            /// Returns the value of every setting as a string, with its source.
            pub fn entries(&self) -> Vec<ConfigEntry> {
                vec![$( ConfigEntry {
                    key: stringify!($name),
                    value: self.$name.to_text(),
                    is_list: <$type as Setting>::IS_LIST,
                    origin: self.origin(stringify!($name)),
                }, )*]
            }
        }
    };
}

settings! {
    /// Multiaddrs to listen on.
    listen: Vec<Multiaddr> = "/ip4/0.0.0.0/tcp/41504 /ip4/0.0.0.0/udp/41504/quic-v1 /ip4/0.0.0.0/tcp/41505/ws \
        /ip6/::/tcp/41504 /ip6/::/udp/41504/quic-v1 /ip6/::/tcp/41505/ws" => [Listener, Dispensable];
    /// Public multiaddrs to announce to other nodes, if they differ from the listen addresses.
    announce: Vec<Multiaddr> = "";
    /// Nodes to connect to at start: multiaddrs that end in /p2p/PEER, or /dns/NAME/tcp/PORT for all nodes behind a DNS
    /// name.
    bootstrap: Vec<Multiaddr> = "" => [Live, RestartIf(ChangesNodeNames)];
    /// Allowlist of peer IDs and IP networks: this node talks only to these nodes and its bootstrap nodes; no restriction
    /// when empty.
    allow_peer: Vec<PeerRule> = "" => [Live];
    /// Blocklist of peer IDs and IP networks: this node neither dials nor accepts these nodes.
    block_peer: Vec<PeerRule> = "" => [Live];
    /// Nodes that get copies, disk space and fetched content: named (members, and nodes in bootstrap, allow_peer or `pop
    /// connect`), all (a public point of presence), or members (other nodes do not even get published content).
    peer_access: PeerAccess = "named" => [Live];
    /// File with a seed of 32 random bytes that several nodes share. Each node derives its keys from the seed and its
    /// identity_ordinal; random keys when empty.
    identity_seed_file: Option<PathBuf> = "" => [Secret];
    /// Ordinal of this node among the nodes with the same seed; the number at the end of the host name when empty.
    identity_ordinal: Option<u32> = "";
    /// Whether the nodes with the same seed share one cache: auto (if bootstrap has the DNS name of all nodes), on or off.
    shared_cache: SwitchChoice = "auto";
    /// Location of this cluster member: a country code like DE, or coordinates like 40.7,-74. Members with the same location
    /// form a place.
    location: Option<Location> = "";
    /// Addresses on which this member answers DNS queries for the name set with `pop cluster dns`, like 0.0.0.0:53; off when
    /// empty.
    dns_listen: Vec<SocketAddr> = "" => [Listener, Dispensable];
    /// Maximum number of DNS answers per second over UDP to one client network. Above this rate, clients must use TCP; 0 for
    /// no limit.
    dns_rate: u32 = "200";
    /// GeoIP database (MMDB file), for countries in access entries, and so that DNS answers list the members nearest to the
    /// visitor; when empty, answers list the members of all places.
    geo_file: Option<PathBuf> = "" => [Optional, Dispensable];
    /// Whether this node relays connections for nodes behind NATs: auto (with peer_access all, while it is publicly reachable),
    /// on or off.
    relay: SwitchChoice = "auto";
    /// Whether relays and hole punching make this node reachable behind a NAT: auto (if needed), on or off.
    nat: SwitchChoice = "auto";
    /// Whether to ask the router to forward ports with UPnP: auto (with peer_access all), on or off.
    upnp: SwitchChoice = "auto" => [Live];
    /// Whether to find nodes in the local network with mDNS: auto (in private networks, with peer_access all or a seed),
    /// on or off.
    mdns: SwitchChoice = "auto" => [Live];
    /// Encryption that this node proposes first on TCP: tls, or noise, which is slower. The node accepts both.
    encryption: EncryptionChoice = "tls";
    /// Congestion control of TCP with visitors and other nodes: bbr (where Linux allows it), or system.
    tcp_congestion: TcpCongestion = "bbr";
    /// Regions in which this node answers queries for content.
    regions: Vec<Region> = "Global";
    /// Maximum disk space for blocks.
    capacity: ByteCount = "10GiB" => [Live];
    /// Eviction policy for cached content: aged, lru, s3-fifo or sieve.
    eviction: PolicyKind = "aged";
    /// Disk usage at which eviction stops, as a percentage of the space that pinned content leaves free; from 50 to 100.
    low_watermark: Percent<50> = "95%" => [Live];
    /// Highest rate at which this node sends content, over all connections, like 10MiB/s or 50Mbit/s; unlimited when
    /// empty.
    up_limit: Option<ByteRate> = "" => [Live];
    /// Highest rate at which this node receives content, over all connections; unlimited when empty.
    down_limit: Option<ByteRate> = "" => [Live];
    /// Maximum percentage of up_limit and down_limit for one peer or HTTP client, even if the rest is unused; from 1 to 100.
    peer_share: Percent<1> = "100%" => [Live, For(RateLimit)];
    /// Hours of the day, in local time, in which up_limit and down_limit apply, like 8-18 or 22-6; always when empty.
    limit_hours: Vec<HourRange> = "" => [Live, For(RateLimit)];
    /// Traffic in a calendar month, sent and received together, after which transfers stop; unlimited when empty.
    monthly_cap: Option<ByteCount> = "" => [Live];
    /// Maximum number of connections to other nodes.
    max_connections: NonZeroUsize = "500";
    /// Memory that this node sizes its caches for, and above which it rejects connections; a cgroup's limit sizes them too.
    max_memory: Option<ByteCount> = "" => [Live];
    /// Maximum number of file descriptors (open files and sockets); the system's limit when 0.
    max_open_files: u32 = "0";
    /// Price that other nodes pay for content from this node, like 0.01 FIL/GiB or 0.50 USD/TiB. HTTP clients are told the
    /// price of content by CID, but cannot pay.
    price: ConfiguredPrice = "0 FIL/GiB" => [Live];
    /// Exchange rate for a price in another currency, like 4.20 USD/FIL. Amounts are also shown in that currency.
    price_rate: Option<ExchangeRate> = "" => [Live];
    /// URL of a JSON document with the current exchange rate, instead of price_rate.
    price_rate_url: Option<String> = "", "URL" => [Live];
    /// JSON pointer to the exchange rate in the document at price_rate_url, like /filecoin/usd.
    price_rate_path: String = "", "POINTER" => [Live, For(RateUrl)];
    /// Maximum age of a downloaded exchange rate. With an older rate, the node sells nothing until a download succeeds.
    price_rate_max_age: HumanDuration = "1h" => [Live, For(RateUrl)];
    /// Highest price that this node pays for content, unless `pop get` has --max-price. On a Filecoin chain, the default applies
    /// only with max_spend_per_day or --max-spend: without a written limit, the node buys nothing.
    max_price: PricePerByte = "0.01 FIL/GiB" => [Live, Explicit];
    /// Spending limit for 24 hours; unlimited when empty.
    max_spend_per_day: Option<AttoFil> = "" => [Live];
    /// Trustless HTTP gateways, like https://gateway.example, that are asked for missing content before other nodes.
    upstream: Vec<BaseUrl> = "" => [Live];
    /// HTTP indexes of providers, like https://index.example, that are asked if no other node has the content. The word public
    /// stands for the index of the public IPFS network.
    index: Vec<BaseUrl> = "" => [Live, Public(PUBLIC_INDEX)];
    /// HTTP indexes to which the pinned roots and the addresses of this node are published.
    index_publish: Vec<BaseUrl> = "";
    /// Use of the IPFS network: off, fetch (search IPFS for missing content, which reveals the CIDs to other IPFS nodes) or
    /// share (also serve pinned content to everyone, if the content is free).
    ipfs: IpfsMode = "off";
    /// Bootstrap nodes for IPFS: multiaddrs that end in /p2p/PEER, or public for the public IPFS network.
    ipfs_bootstrap: Vec<Multiaddr> = "" => [Public(PUBLIC_NODES), For(Ipfs)];
    /// IPNS names and domains with fixed values, like docs.example=/ipfs/CID. The node never looks these names up.
    name_map: Vec<String> = "", "NAME=PATH";
    /// DNS-over-HTTPS servers that resolve DNSLinks for domains with a given suffix, like eth=https://dns.example/dns-query.
    name_resolvers: Vec<String> = "", "SUFFIX=URL" => [Live];
    /// Bucket or folder that also keeps the pinned content, like s3://BUCKET/PREFIX, gs://BUCKET/PREFIX,
    /// az://CONTAINER/PREFIX or /FOLDER; off when empty. Credentials come from the environment variables of the cloud
    /// provider.
    backing_store: Option<BackingStoreUrl> = "" => [Dispensable];
    /// Bucket or folder of a backup. If backing_store has the same value, the backing store is read-only. Set by `pop restore
    /// --content`.
    backing_store_backup: Option<BackingStoreUrl> = "" => [NeverOpened];
    /// How often to fetch and store content that is popular at other nodes; never when 0s.
    replicate_interval: HumanDuration = "0s" => [Seconds];
    /// Maximum size of the popular content that is fetched in 24 hours.
    replicate_budget: ByteCount = "1GiB";
    /// Highest price that this node pays for popular content.
    replicate_max_price: PricePerByte = "0 FIL/GiB";
    /// Chain for payments: local for the embedded ledger, or the URL of a Filecoin JSON-RPC API.
    chain: ChainChoice = "local";
    /// Address where the embedded ledger is served to the operator's other nodes; off when empty.
    chain_listen: Option<SocketAddr> = "" => [Listener, Dispensable];
    /// File with the access token for the chain's API.
    chain_token_file: Option<PathBuf> = "" => [Secret, Optional, For(Chain), Dispensable];
    /// Number of epochs (30 s each) after which deposits and messages on a Filecoin chain count as final.
    chain_confirmations: u32 = "5" => [For(Chain)];
    /// Fee that this node keeps from each payment that it forwards between other nodes, like 0.1%.
    payment_fee: PartsPerMillion = "0%";
    /// Address for the Interledger nodes of other systems, which use HTTP or BTP; off when empty. An address outside loopback
    /// needs a TLS certificate, from domains or tls_cert_file.
    interledger_listen: Option<SocketAddr> = "" => [Listener, Dispensable];
    /// Loopback address where settlement engines of other projects report payments, like 127.0.0.1:7771; off when empty.
    /// `pop accounts engine-url` shows the secret URL that they need.
    settlement_listen: Option<SocketAddr> = "" => [Listener, Loopback, Dispensable];
    /// Address of the HTTP gateway; off when empty.
    gateway_listen: Option<SocketAddr> = "" => [Live, Gateway, Listener, RestartIf(Overlaps), RestartIf(EndsRenewals), Dispensable];
    /// Further address of the gateway that serves only the mirrors of registries, over plain HTTP; off when empty.
    registry_listen: Option<SocketAddr> = "" => [Live, Gateway, Listener, RestartIf(Overlaps), Dispensable];
    /// What the gateway serves: full, trustless (blocks and CARs only), none (only sites and zones), or auto: full on
    /// loopback, trustless elsewhere.
    gateway_serve: ServeChoice = "auto" => [Live, Gateway, For(HttpForCids)];
    /// Site or zone that answers requests for an IP address, localhost, a name without a dot, or a local name like nas.lan;
    /// none when empty.
    default_host: Option<String> = "", "NAME" => [Live, Gateway, For(Http)];
    /// Host names under which each CID has its own web origin, like CID.ipfs.localhost.
    gateway_hosts: Vec<String> = "localhost" => [Live, Gateway, For(Http)];
    /// Domains whose DNSLink content the gateway serves to every client.
    gateway_dnslink: Vec<String> = "", "DOMAIN" => [Live, Gateway, For(Http)];
    /// Whether the gateway is an HTTP index (Routing v1) for the content and names of this node: on or off. The index reveals
    /// the node's peer ID and addresses.
    gateway_routing: RoutingChoice = "off" => [Live, Gateway, For(Http)];
    /// Networks of reverse proxies whose X-Forwarded headers are trusted, like 127.0.0.1; none when empty.
    gateway_proxies: Vec<Network> = "" => [Live, Gateway, Clients, For(Http)];
    /// Whether the gateway fetches missing content: off, upstream (only from the upstream gateways), free (also from
    /// other nodes, if it costs nothing) or paid.
    gateway_fetch: FetchChoice = "off" => [Live, Gateway, For(Http)];
    /// Networks of trusted clients, like 192.168.0.0/16 or 127.0.0.1; none when empty. Only these clients can make the gateway
    /// fetch missing content, use mirrors without a login, and make zones revalidate with Cache-Control.
    gateway_fetch_for: Vec<Network> = "" => [Live, Gateway, Clients];
    /// Spending limit for each fetch by the gateway.
    gateway_fetch_spend: AttoFil = "0.1 FIL" => [Live, For(Http)];
    /// Timeout for each step when the gateway fetches content; a response begins within four times this timeout.
    gateway_timeout: HumanDuration = "30s" => [Live, Gateway, Seconds, For(Http)];
    /// File with CIDs and paths that the gateway never serves, and that are not shared with IPFS.
    gateway_deny_file: Option<PathBuf> = "" => [Live, Gateway, Copied, For(HttpOrSharing), RestartIf(SharesWithIpfs)];
    /// File with the only CIDs and paths that the gateway serves; no restriction when empty.
    gateway_allow_file: Option<PathBuf> = "" => [Live, Gateway, Copied, For(Http)];
    /// Sites that the node deploys from directories at the start and on each reload, each as NAME=DIRECTORY[;watch]. With watch,
    /// each request gets the current files.
    sites: Vec<SiteFolder> = "" => [Live, Host];
    /// Names that redirect to sites, each as ALIAS=SITE.
    site_aliases: Vec<DeclaredAlias> = "" => [Live, Host];
    /// HTTP servers that the gateway caches, each as NAME=ORIGIN[;path=/PREFIX/][;share]. `pop zone add` writes them as tables
    /// of hosts.
    zones: Vec<Zone> = "" => [Live, Host, For(HttpForZones)];
    /// Further origins, options and rules of zones, as JSON. In the file, they are in the tables of hosts.
    zone_policy: ZonePolicies = "" => [Live, Host, Dependent];
    /// Access entries by host, as JSON. In the file, they are in the tables of hosts.
    host_access: EntriesByHost = "" => [Live, Host];
    /// HTTP proxy through which zones reach other machines; env reads HTTPS_PROXY, HTTP_PROXY and NO_PROXY.
    origin_proxy: Option<OriginProxy> = "" => [Live];
    /// File with the keys for signed URLs, one per line; new URLs are signed with the first key.
    signing_key_file: Option<PathBuf> = "" => [Live, Secret, Admits, Dispensable];
    /// Whether zones obey stale-while-revalidate and stale-if-error in responses with s-maxage, although RFC 9111 forbids
    /// serving such responses stale.
    stale_with_s_maxage: Toggle = "off" => [Live];
    /// Whether sites, and zones with --compress, send returning browsers only the differences of their scripts and styles.
    differences: Toggle = "on" => [Live, Gateway];
    /// Maximum number of concurrent connections to the gateway.
    gateway_connections: NonZeroUsize = "4096" => [Live, Gateway, For(Http)];
    /// Maximum number of concurrent requests to the gateway.
    gateway_requests: NonZeroUsize = "2048" => [Live, Gateway, For(Http)];
    /// Maximum number of concurrent requests to the gateway from one IP address.
    gateway_requests_per_address: NonZeroUsize = "512" => [Live, Gateway, For(Http)];
    /// Maximum number of requests per second to the gateway from one IP address; unlimited when 0.
    gateway_rate: u32 = "0" => [Live, Gateway, For(Http)];
    /// File with tokens for uploads, deploys and purges, one per line; none are accepted when empty.
    upload_token_file: Option<PathBuf> = "" => [Live, Gateway, Secret, Admits, For(Http), Dispensable];
    /// Maximum size of an upload.
    upload_limit: ByteCount = "10GiB" => [Live, Gateway, For(Http)];
    /// Upload quota of each token for 24 hours; unlimited when empty.
    upload_quota: Option<ByteCount> = "" => [Live, Gateway, For(Http)];
    /// Access log file of the gateway, or - for standard output; off when empty.
    access_log: Option<PathBuf> = "", "FILE|-" => [Live, Gateway, Written, Dispensable];
    /// Format of the access log: combined or json.
    access_log_format: AccessLogFormat = "combined" => [Live, Gateway, For(AccessLog)];
    /// Whether lines in the combined format also have the host and the cache status.
    access_log_hosts: Toggle = "off" => [Live, Gateway, For(AccessLog)];
    /// Domain names and IP addresses of this node, for which it obtains TLS certificates automatically.
    domains: Vec<String> = "" => [Live, Gateway, RestartIf(HasBrowserApi), RestartIf(HasInterledger)];
    /// Whether sites and zones get TLS certificates automatically even if domains is empty.
    acme: Toggle = "off" => [Live, Gateway, RestartIf(HasInterledger)];
    /// ACME directory URL of the certificate authority.
    acme_directory: String = "https://acme-v02.api.letsencrypt.org/directory", "URL"
        => [Live, Gateway, For(Acme), RestartIf(OrdersCertificates), RestartIf(HasInterledger)];
    /// Contact address for the certificate authority, like mailto:me@example.org.
    acme_contact: Option<String> = "", "URL" => [Live, Gateway, For(Acme), RestartIf(HasInterledger)];
    /// File with root certificates to trust for the certificate authority; the system's trust store when empty.
    acme_roots_file: Option<PathBuf> = "" => [Live, Gateway, Copied, Pem, For(Acme), RestartIf(HasInterledger)];
    /// Profile of the certificate, like shortlived; the default of the certificate authority when empty.
    acme_profile: Option<String> = "", "NAME" => [Live, Gateway, For(Acme), RestartIf(HasInterledger)];
    /// Key ID for external account binding, which some certificate authorities require.
    acme_eab_id: Option<String> = "", "ID" => [Live, Gateway, For(Acme), RestartIf(HasInterledger)];
    /// File with the HMAC key for external account binding, in base64.
    acme_eab_key_file: Option<PathBuf> = "" => [Live, Gateway, Secret, For(Acme), RestartIf(HasInterledger), Dispensable];
    /// Folder through which all nodes with the same domains share one certificate; the repo's folder acme when empty.
    acme_storage: Option<PathBuf> = "", "FOLDER"
        => [Live, Gateway, Written, Folder, For(Acme), RestartIf(OrdersCertificates), RestartIf(HasInterledger), Dispensable];
    /// Sites and zones for which no certificate is ordered or reported as missing, like www.example.org or *.example.org.
    /// Their logins work over plain HTTP.
    acme_exclude: Vec<String> = "", "NAMES" => [Live, Gateway, RestartIf(HasInterledger)];
    /// Address for HTTPS; 0.0.0.0:443 when empty and domains, acme or a certificate are set.
    tls_listen: Option<SocketAddr> = "" => [Live, Gateway, Listener, RestartIf(HttpsOverlaps)];
    /// Public HTTPS port to which plain HTTP requests are redirected; the port of tls_listen when empty.
    https_redirect: Option<NonZeroU16> = "" => [Live, Gateway];
    /// Names that are redirected to HTTPS even without a certificate, as when a proxy ends TLS; * stands for all that wait for one.
    https_only: Vec<String> = "", "NAMES" => [Live, Gateway];
    /// File with a TLS certificate chain.
    tls_cert_file: Option<PathBuf> = "" => [Live, Gateway, Copied, Pem, RestartIf(HasInterledger)];
    /// File with the private key of the TLS certificate.
    tls_key_file: Option<PathBuf> = "" => [Live, Gateway, Copied, Secret, Pem, RestartIf(HasInterledger)];
    /// Address for /startupz, /livez, /readyz and /metrics, which need no authentication; off when empty.
    admin_listen: Option<SocketAddr> = "" => [Listener, Dispensable];
    /// URL that gets a message when a problem begins and when it ends: a topic of ntfy, or a webhook of Slack, Mattermost or
    /// Discord; off when empty.
    alert_url: Option<AlertUrl> = "" => [Live, Hidden];
    /// Address of the dashboard, like 127.0.0.1:41507; when empty, `pop dashboard` opens a free port on loopback. An address
    /// outside loopback needs dashboard_hosts.
    dashboard_listen: Option<SocketAddr> = "" => [Listener, Loopback, Dependent, Dispensable];
    /// Host names under which a reverse proxy serves the dashboard with HTTPS.
    dashboard_hosts: Vec<String> = "";
    /// How long paid transfers and HTTP responses can take to finish when the node stops.
    drain: HumanDuration = "30s" => [Live];
    /// How long the gateway still accepts connections before draining begins. Meanwhile /readyz fails, so that load balancers
    /// notice the shutdown.
    shutdown_delay: HumanDuration = "0s";
    /// Loopback address for the control API over TCP, with the token in rpc.token; off when empty.
    rpc_listen: Option<SocketAddr> = "" => [Listener, Loopback, Dispensable];
    /// System group whose members may control this node, by name or number; only the node's user and the superuser when
    /// empty.
    rpc_group: Option<String> = "", "GROUP" => [Dispensable];
    /// Address for the control API over WebSocket for web pages, with the token in rpc.token; off when empty.
    rpc_browser_listen: Option<SocketAddr> = "" => [Listener, Dispensable];
    /// Origins of web pages that may use the control API, like https://console.example.org.
    rpc_origins: Vec<String> = "";
    /// URL of the signed manifest of releases, for `pop update`; no updates when empty.
    update_url: Option<String> = "", "URL" => [Live];
    /// Minisign public keys that releases must be signed with: the current key, and the next key if it is known.
    update_key: Vec<String> = "", "KEY" => [Live];
    /// Log level: error, warn, info, debug or trace.
    log_level: LogLevel = "info" => [Live];
    /// Log format: text or json.
    log_format: LogFormat = "text";
}

impl SettingInfo {
    /// Checks that `text` is a valid value of this setting.
    ///
    /// # Errors
    /// The parser's error message.
    pub fn check(&self, text: &str) -> Result<(), String> {
        retired::check_value(self.key, text)?;
        let text = spelling::canonical_value(self.key, text);
        (self.check)(&entry_points::expand(self.key, &units::add_missing_unit(self.key, &text).0))
    }

    /// Returns a warning that says how `text` is read, if its unit is missing or ambiguous.
    pub fn warning(&self, text: &str) -> Option<String> {
        let (text, warning) = units::add_missing_unit(self.key, text);
        warning.or_else(|| (self.unit_warning)(&text))
    }

    /// Returns whether the setting is a list of values.
    pub const fn is_list(&self) -> bool {
        self.is_list
    }

    /// Returns whether the value is the path of a file.
    pub const fn is_path(&self) -> bool {
        self.is_path
    }

    /// Returns the name of a value in help texts, such as `SIZE`.
    pub const fn value_name(&self) -> &'static str {
        self.value_name
    }
}

impl Default for Config {
    fn default() -> Self {
        static DEFAULTS: std::sync::LazyLock<Config> =
            std::sync::LazyLock::new(|| Config::parse_defaults().expect("the defaults of the table parse"));
        DEFAULTS.clone()
    }
}

impl Config {
    /// Returns whether the configuration file, the environment or a flag sets `key`. Otherwise, the setting has its
    /// default value.
    pub fn is_set(&self, key: &str) -> bool {
        self.origin(key) != Origin::Default
    }

    /// Returns the source of the value of a setting.
    pub fn origin(&self, key: &str) -> Origin {
        self.origins.get(key).copied().unwrap_or(Origin::Default)
    }

    /// Gives a setting the value that it has in `other`. Its origin stays.
    pub fn copy_value(&mut self, other: &Self, key: &'static str) {
        let origin = self.origin(key);
        self.copy_setting(other, key);
        self.origins.insert(key, origin);
    }

    /// Returns whether the gateway serves only sites and zones.
    pub const fn serves_only_hosts(&self) -> bool {
        matches!(self.gateway_serve, ServeChoice::OnlyHosts)
    }

    /// Returns whether the node gets its certificates from an authority.
    pub fn orders_certificates(&self) -> bool {
        self.acme == Toggle::On || !self.domains.is_empty()
    }

    /// Returns the configured limit on open files and sockets; `None` for as many as the system allows.
    pub fn max_files(&self) -> Option<u64> {
        (self.max_open_files > 0).then(|| self.max_open_files.into())
    }

    /// Converts all values to their API type. The secret parts of `alert_url` and the hashes of passwords are hidden.
    pub fn show(&self) -> pop_rpc::EffectiveConfig {
        let values = self.entries().into_iter().map(|mut entry| {
            entry.value = self.redact(entry.key, entry.value);
            let origin = entry.origin.to_string();
            (entry.key.to_owned(), pop_rpc::ConfigValue { value: entry.json(), origin })
        });
        pop_rpc::EffectiveConfig(values.collect())
    }
}

/// Returns the line of `config.toml` that has a key. Blocks the thread.
pub fn line_of_key(repo: &Path, key: &str) -> Option<usize> {
    let parsed = document::parse(&document::read(&config_file(repo)).ok()??).ok()?;
    let span = parsed.key(key)?.span()?;
    Some(document::line_at(parsed.raw(), span.start))
}

#[cfg(test)]
mod tests;
