//! The web server of a node: connections and their limits, TLS and certificates, routes, filters, counters and the access log.
//!
//! It reads no content. A [`Server`] passes each request to a [`RequestHandler`], which `pop-gateway` implements. That finds the
//! [`Route`], runs its filters, and answers for its [`Target`]. Sites and zones describe their routes with the types of this crate,
//! so they do not depend on the gateway.
//!
//! # Modules
//!
//! - `server`, `accept_gate`, `eviction`: listeners and their generations, connections and their limits, the access log.
//! - `tls`: handshakes, ACME, the state of each name, certificates that members share.
//! - `route`, `hosts`: routes, their targets, the way to a handler, and the table of hosts.
//! - `filters`: one file for each check of requests or change of responses.
//! - `access`: the guard of a host, the login page, and the end of responses whose visitor has lost the access.
//! - `request`, `media_ranges`: what a request's head says about its visitor, host, ranges and media types.
//! - `screen`: holds back the bytes of a response until they have passed the deny list.
//! - `error`, `page`, `headers`: error responses, the layout of HTML pages, and common headers.
//! - `memory`, `file_spans`: the limits for data that waits to be sent, and bodies that `sendfile` sends.
//! - `counters`, `metrics`, `tail`, `admin`: figures of sites and zones, Prometheus metrics, the latest requests, and the listener
//!   that serves health and metrics.

mod accept_gate;
mod access;
pub mod admin;
mod cache_status;
mod compression;
mod compression_memory;
mod counters;
pub mod dictionary;
mod error;
mod eviction;
mod extensions;
mod file_spans;
mod filters;
pub mod headers;
pub mod hosts;
pub mod media_ranges;
mod memory;
mod metrics;
pub mod page;
mod peer;
mod per_thread;
mod proxy_faults;
pub mod request;
mod route;
mod screen;
mod secret_file;
mod server;
pub mod settings;
mod tail;
#[cfg(test)]
mod testing;
mod tls;
mod whole_body;

pub use crate::access::guard::{AccessGuard, LoginScheme, Realm};
pub use crate::access::mirror_login::{REGISTRY_TOKEN_PATH, sent_secret};
pub use crate::access::revocation::{AdmittedRequest, until_revoked};
pub use crate::access::users::{AccessSources, AccessUser, LOGIN_PATH, TOKEN_HEADER, UserDirectory};
pub use crate::cache_status::{CacheStatus, Forward, ForwardReason, Sender};
pub use crate::compression::Encoding;
pub use crate::compression_memory::{COMPRESSION_MIB, CompressionMemory, CompressionPermit};
pub use crate::counters::{
    CacheResult, Comparison, Declined, FailedResponse, FailureKind, Frequent, FrequentText, HostCounters,
    MissCause, Outcomes, RefusedAtLimit, TopLists, Visit, Wait, watch_head,
};
pub use crate::error::response::text_error;
pub use crate::error::{ErrorCaching, ErrorDetails, HttpError, RETRY_SOON};
pub use crate::eviction::{OpenConnections, SharedLimit};
pub use crate::extensions::{
    Archive, ClientConnection, HealthCheck, LINK_PATH, LoginChallenge, NoTimeLimit, OriginSocket, OutagePage,
    Relayed, RequestTransport, ServedRoot, Storable, Upgrade, UpgradeOffer, UpgradedStream, WebSocketRequest,
};
pub use crate::file_spans::{FileSpans, MIN_SPAN};
pub use crate::filters::access::signature::SigningKeySource;
pub use crate::filters::https::HttpsRedirect;
pub use crate::filters::private_caching::{CDN_CACHE_HEADERS, make_private};
pub use crate::filters::private_name::PrivateName;
pub use crate::filters::{FilterSettings, FilterState, Filters};
pub use crate::headers::{is_endless, is_event_stream};
pub use crate::hosts::service::{HiddenPaths, SiteTerms};
pub use crate::hosts::{ContentGuard, VariantSearch};
pub use crate::memory::send_budget::{FIRST_BATCH, SLOW, SendBudget};
pub use crate::memory::send_buffer::SendBuffer;
pub use crate::memory::{GatewayMemory, MemoryBudget, MemoryReservation};
pub use crate::metrics::{FetchOutcome, GatewayMetrics};
pub use crate::peer::Peer;
pub use crate::per_thread::PerThread;
pub use crate::proxy_faults::{ProxyFault, ProxyFaults};
pub use crate::request::facts::{LOGIN_COOKIE, RareField, RequestFacts};
pub use crate::request::host_command::HostCommand;
pub use crate::request::range::RangeSpec;
pub use crate::request::visitor::Visitor;
pub use crate::route::forward::forward;
pub use crate::route::handler::{
    FileSource, HandlerContext, Hit, HitAttempt, HitBody, HitSource, HostHandler,
};
pub use crate::route::host_table::{Claim, ClaimSource, HostTable, Owner, is_local_host};
pub use crate::route::{Route, Target};
pub use crate::screen::{DenialScreen, DeniedFile, HeldBytes, ScreenedFile};
pub use crate::secret_file::SecretFile;
pub use crate::server::{
    Generations, OnServed, OtherRequests, RequestHandler, ServeError, Server, begin_hand_over,
    cancel_hand_over, hand_over,
};
pub use crate::tail::Tail;
pub use crate::tls::sharing::{CertificatePeers, CertificateSharing};
pub use crate::tls::{
    CertificateState, CertificateStatus, Certificates, TlsError, check_certificate_files,
    check_certificate_source, seed_tls_in_background,
};
pub use crate::whole_body::WholeBody;
