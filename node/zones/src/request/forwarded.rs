//! The headers of a client that the origin gets in another form.

use std::borrow::Cow;

use http::{HeaderMap, HeaderValue, header};
use pop_server::Visitor;

use super::{FORWARDED_FOR, FORWARDED_PROTO};
use crate::rules::fields::{self, FORWARDED_HOST};
use crate::rules::{signature, vary};
use crate::zone::{ActiveZone, OriginHost};

/// The value of `X-Forwarded-Host`.
pub(crate) struct ForwardedHost<'a> {
    pub(crate) name: &'a str,
    port: Option<u16>,
}

impl<'a> ForwardedHost<'a> {
    /// Returns `None` for a zone that applies to every host.
    pub(crate) fn of(zone: &'a ActiveZone, visitor: &'a Visitor) -> Option<Self> {
        let name = zone.config.host()?;
        // The members refuse a host that the zone does not have.
        if zone.is_for_cluster() && zone.is_default_for(visitor.host_name()) {
            return Some(Self { name, port: None });
        }
        let alias = zone.alias(visitor.host_name());
        let name = if alias.is_empty() { name } else { zone.without_preview(alias) };
        let usual = if visitor.is_https() { 443 } else { 80 };
        Some(Self {
            name,
            port: visitor.port().filter(|port| *port != usual && zone.host != OriginHost::Own),
        })
    }

    pub(crate) fn to_text(&self) -> Cow<'a, str> {
        self.port.map_or(self.name.into(), |port| format!("{}:{port}", self.name).into())
    }
}

/// Sets the `X-Forwarded-` headers.
pub(super) fn describe_visitor(zone: &ActiveZone, visitor: &Visitor, headers: &mut HeaderMap) {
    headers.insert(FORWARDED_FOR, fields::value(visitor.client.to_string()));
    headers
        .insert(FORWARDED_PROTO, HeaderValue::from_static(if visitor.is_https() { "https" } else { "http" }));
    if let Some(host) = ForwardedHost::of(zone, visitor) {
        headers.insert(FORWARDED_HOST, fields::value(host.to_text().into_owned()));
    }
}

/// Gives a read the `Accept-Encoding` of the variant that can answer it.
pub(super) fn reduce_encodings(zone: &ActiveZone, headers: &mut HeaderMap, query: Option<&str>) {
    headers
        .insert(header::ACCEPT_ENCODING, HeaderValue::from_static(reduced_encodings(zone, headers, query)));
}

/// Returns that value.
pub(crate) fn reduced_encodings(zone: &ActiveZone, headers: &HeaderMap, query: Option<&str>) -> &'static str {
    // A part of a compressed body is of no use to a client, and such a body has no strong validator.
    let needs_validator = || [header::RANGE, header::IF_MATCH].iter().any(|name| headers.contains_key(name));
    // An S3 client takes an encoding for that of the object, and would save the compressed bytes.
    if zone.behaviour.compresses && (needs_validator() || signature::is_from_s3_client(headers, query)) {
        return "identity";
    }
    vary::reduced_encodings(headers)
}

/// Like [`is_replaced`]. Many servers read an underscore as a hyphen.
pub(super) fn is_replaced_in_any_spelling(name: &str) -> bool {
    is_replaced(&with_hyphens(name))
}

pub(super) fn with_hyphens(name: &str) -> Cow<'_, str> {
    if name.as_bytes().contains(&b'_') { name.replace('_', "-").into() } else { name.into() }
}

/// Returns whether a header of clients is not forwarded. Most could change a response, but not its key.
pub(crate) fn is_replaced(name: &str) -> bool {
    name.starts_with("x-forwarded-")
        || matches!(
            name,
            "cf-connecting-ip"
                | "cf-connecting-ipv6"
                | "client-ip"
                | "cloudfront-viewer-address"
                | "expect"
                | "fastly-client-ip"
                | "fly-client-ip"
                | "forwarded"
                | "forwarded-for"
                | "front-end-https"
                | "host"
                | "pop-pass"
                | "pop-zone"
                | "proxy"
                | "true-client-ip"
                | "x-azure-clientip"
                | "x-client-ip"
                | "x-cluster-client-ip"
                | "x-envoy-external-address"
                | "x-forwarded"
                | "x-host"
                | "x-http-method"
                | "x-http-method-override"
                | "x-method-override"
                | "x-original-forwarded-for"
                | "x-original-host"
                | "x-original-uri"
                | "x-original-url"
                | "x-originating-ip"
                | "x-real-ip"
                | "x-remote-addr"
                | "x-remote-ip"
                | "x-rewrite-url"
                | "x-scheme"
                | "x-url-scheme"
        )
}
