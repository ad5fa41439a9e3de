//! Checks whether a request comes from a local program, a web page or a proxy.
//!
//! Any web page can make a browser send requests to this machine. Browsers report this in `Origin` and
//! `Sec-Fetch-Site`, and DNS rebinding is visible in `Host`. Requests through a proxy on this machine look local, but
//! have headers that proxies add. Requests that cost the operator money are allowed only if none of this applies.

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue, header};

use super::facts::RareField;

/// Returns whether a proxy has forwarded the request, according to its headers.
pub fn came_through_proxy(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| RareField::of(name) == Some(RareField::Forwarding))
}

/// Returns whether the traffic of a request leaves this machine: its client is on another one, or behind a proxy.
pub fn uses_network(client: IpAddr, headers: &HeaderMap) -> bool {
    !client.to_canonical().is_loopback() || came_through_proxy(headers)
}

/// Returns whether a browser reports that a page of another origin initiated the request, for example through a link or
/// an image.
pub fn is_cross_site(headers: &HeaderMap) -> bool {
    let sites = headers.get_all(HeaderName::from_static("sec-fetch-site"));
    sites.iter().any(|site| !matches!(site.as_bytes(), b"same-origin" | b"none"))
}

/// Returns whether the `Origin` of the request differs from this host and port. Returns true for the opaque origin
/// `null`, which pages have that a gateway serves by path.
pub fn is_cross_origin(headers: &HeaderMap, authority: &str) -> bool {
    headers.get_all(header::ORIGIN).iter().any(|origin| !matches_authority(origin, authority))
}

/// Returns whether a host is `localhost` or a loopback address. Returns false for subdomains of `localhost`, because
/// they serve content.
pub fn is_loopback_host(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || parse_address(host).is_some_and(|address| address.to_canonical().is_loopback())
}

/// Returns whether an `Origin` header has this host and port.
fn matches_authority(origin: &HeaderValue, authority: &str) -> bool {
    let Ok(origin) = origin.to_str() else { return false };
    let rest = ["http://", "https://"].iter().find_map(|scheme| origin.strip_prefix(scheme));
    rest.is_some_and(|rest| rest.eq_ignore_ascii_case(authority))
}

/// Returns whether a host name cannot result from DNS rebinding, because it is an IP address or a name of this gateway.
pub fn prevents_dns_rebinding(hosts: &[String], host: &str) -> bool {
    let mut own = hosts.iter().map(String::as_str).chain(["localhost"]);
    parse_address(host).is_some() || own.any(|own| is_same_or_subdomain(host, own))
}

/// Returns whether `host` equals `parent` or is a subdomain of it.
fn is_same_or_subdomain(host: &str, parent: &str) -> bool {
    let split = host.len().checked_sub(parent.len()).and_then(|at| Some((host.get(..at)?, host.get(at..)?)));
    split.is_some_and(|(front, back)| {
        back.eq_ignore_ascii_case(parent) && (front.is_empty() || front.ends_with('.'))
    })
}

/// Parses a host that is an IP address, with or without brackets.
pub(crate) fn parse_address(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[').trim_end_matches(']').parse().ok()
}
