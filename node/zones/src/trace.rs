//! How a request was answered: its member of `Cache-Status` (RFC 9211), and the cause of a miss.

use std::fmt::Write;

use http::{HeaderValue, StatusCode};

use crate::rules::fields;
use crate::rules::freshness::Refusal;

/// How a request was answered.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Trace {
    /// Why the request was forwarded; `None` for a hit.
    pub(crate) forward: Option<&'static str>,
    pub(crate) forward_status: Option<StatusCode>,
    /// Whether the response is in the cache.
    pub(crate) is_stored: bool,
    /// Why it is not.
    pub(crate) refusal: Option<Refusal>,
    /// Whether the fetch of another request has answered it.
    pub(crate) is_collapsed: bool,
    pub(crate) is_stale: bool,
    /// Whether a stale response is sent because the origin has failed.
    pub(crate) has_origin_failed: bool,
    pub(crate) is_from_member: bool,
    /// Whether that member needed no fetch from the origin.
    pub(crate) is_member_hit: bool,
}

impl Trace {
    pub(crate) const fn is_hit(&self) -> bool {
        self.forward.is_none() || self.is_collapsed
    }

    /// Returns this cache's member of `Cache-Status`.
    pub(crate) fn cache_status(&self) -> HeaderValue {
        let Some(reason) = self.forward else {
            return HeaderValue::from_static(if self.is_stale {
                "pop; hit; detail=stale"
            } else {
                "pop; hit"
            });
        };
        let mut text = format!("pop; fwd={reason}");
        if let Some(status) = self.forward_status {
            let _ = write!(text, "; fwd-status={}", status.as_u16());
        }
        let flags = [
            (self.is_stored, "; stored"),
            (self.is_collapsed, "; collapsed"),
            (self.is_from_member, "; detail=member"),
        ];
        text.extend(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag));
        fields::value(text)
    }

    /// Returns the name under which the statistics count the cause of a miss.
    pub(crate) fn cause(&self, status: StatusCode, has_query: bool, has_cookie: bool) -> &'static str {
        match (self.forward, self.refusal) {
            (Some(reason @ ("bypass" | "method")), _) => reason,
            _ if status.as_u16() >= 400 && !self.is_stored => "error",
            (_, Some(Refusal::Cookie)) => "cookie",
            (_, Some(Refusal::NoLifetime)) if has_cookie => "cookie",
            (_, Some(Refusal::SetCookie)) => "set-cookie",
            (_, Some(Refusal::NoStore | Refusal::Private | Refusal::NotPublic | Refusal::OnlySMaxage)) => {
                "private"
            }
            (_, Some(Refusal::Authorization)) => "authorization",
            (_, Some(Refusal::NoLifetime | Refusal::Credential)) => "lifetime",
            (_, Some(Refusal::TooLarge | Refusal::NoSpace)) => "space",
            (_, Some(Refusal::VaryStar)) | (Some("vary-miss"), None) => "vary",
            (_, Some(Refusal::Request | Refusal::Status(_) | Refusal::TimedOut | Refusal::Withheld)) => {
                "other"
            }
            (Some("stale"), None) => "expired",
            (Some("uri-miss"), None) if self.is_stored && has_query => "query",
            (Some("uri-miss" | "partial"), None) if self.is_stored => "new",
            (_, None) => "other",
        }
    }
}

/// Returns the path of a rule for the first folder of `path` below that of its zone, or else for this file.
pub(crate) fn rule_path(zone: &str, path: &str) -> String {
    match path.strip_prefix(zone).and_then(|rest| rest.split_once('/')) {
        Some((folder, _)) => format!("{zone}{folder}/*"),
        None => path.to_owned(),
    }
}
