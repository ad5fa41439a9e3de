//! How a request was answered: its member of `Cache-Status` (RFC 9211), and the cause of a miss.

use http::StatusCode;
use pop_server::{CacheStatus, Forward, ForwardReason, MissCause, Sender};

use crate::rules::freshness::Refusal;

/// How a request was answered.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Trace {
    /// Why the request was forwarded; `None` for a hit.
    pub(crate) forward: Option<ForwardReason>,
    pub(crate) forward_status: Option<StatusCode>,
    pub(crate) supplier: Supplier,
    pub(crate) storage: Storage,
    pub(crate) staleness: Staleness,
}

/// The fetch that has answered a forwarded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Supplier {
    /// The request's own one, from this sender.
    OwnFetch(Sender),
    /// That of another request.
    OtherFetch,
}

/// Whether a response is in the cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Storage {
    /// The cache has not tried to store it.
    #[default]
    Passed,
    Refused(Refusal),
    Stored,
}

/// Whether a response was sent after its lifetime.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Staleness {
    #[default]
    Fresh,
    /// It was sent while a validation was running, or could not begin.
    Stale,
    /// It was sent because the origin has failed.
    OriginFailed,
}

impl Trace {
    /// Returns the trace of a request that is forwarded, and has no response yet.
    pub(crate) fn forwarded(reason: ForwardReason) -> Self {
        Self { forward: Some(reason), ..Self::default() }
    }

    /// Returns whether the origin was spared the request: by this node's cache, another request's fetch or a member's cache.
    pub(crate) const fn has_spared_origin(&self) -> bool {
        self.forward.is_none()
            || matches!(self.supplier, Supplier::OtherFetch | Supplier::OwnFetch(Sender::MemberCache))
    }

    pub(crate) const fn is_stored(&self) -> bool {
        matches!(self.storage, Storage::Stored)
    }

    /// Returns whether the response is stored, or will be if a request without credentials confirms it.
    pub(crate) const fn storable(&self) -> Option<pop_server::Storable> {
        match self.storage {
            Storage::Stored => Some(pop_server::Storable::Stored),
            Storage::Refused(Refusal::Unconfirmed) => Some(pop_server::Storable::Unconfirmed),
            _ => None,
        }
    }

    /// Returns what clients and the figures learn of it.
    pub(crate) fn cache_status(&self) -> CacheStatus {
        let Some(reason) = self.forward else {
            return match self.staleness {
                Staleness::Fresh => CacheStatus::Hit,
                Staleness::Stale | Staleness::OriginFailed => CacheStatus::StaleHit,
            };
        };
        CacheStatus::Forwarded(Forward {
            reason,
            status: self.forward_status,
            is_stored: self.is_stored(),
            is_collapsed: self.supplier == Supplier::OtherFetch,
            sender: match self.supplier {
                Supplier::OwnFetch(sender) => sender,
                Supplier::OtherFetch => Sender::Origin,
            },
        })
    }

    /// Returns the cause of a miss, for the statistics.
    pub(crate) fn cause(&self, status: StatusCode, has_query: bool, has_cookie: bool) -> MissCause {
        match (self.forward, self.storage) {
            (Some(ForwardReason::Bypass), _) => MissCause::Bypass,
            (Some(ForwardReason::Method), _) => MissCause::Method,
            _ if status.as_u16() >= 400 && !self.is_stored() => MissCause::Error,
            (_, Storage::Refused(refusal)) => cause_of_refusal(refusal, has_cookie),
            (Some(ForwardReason::VaryMiss), _) => MissCause::Vary,
            (Some(ForwardReason::Stale), _) => MissCause::Expired,
            (Some(ForwardReason::UriMiss), Storage::Stored) if has_query => MissCause::Query,
            (Some(ForwardReason::UriMiss | ForwardReason::Partial), Storage::Stored) => MissCause::New,
            (Some(ForwardReason::UriMiss | ForwardReason::Partial | ForwardReason::Request) | None, _) => {
                MissCause::Other
            }
        }
    }
}

impl Default for Supplier {
    fn default() -> Self {
        Self::OwnFetch(Sender::Origin)
    }
}

/// Returns the path of a rule for the first folder of `path` below that of its zone, or else for this file.
pub(crate) fn rule_path(zone: &str, path: &str) -> String {
    match path.strip_prefix(zone).and_then(|rest| rest.split_once('/')) {
        Some((folder, _)) => [zone, folder, "/*"].concat(),
        None => path.to_owned(),
    }
}

const fn cause_of_refusal(refusal: Refusal, has_cookie: bool) -> MissCause {
    match refusal {
        Refusal::Cookie => MissCause::Cookie,
        Refusal::NoLifetime | Refusal::Unconfirmed if has_cookie => MissCause::Cookie,
        Refusal::NoLifetime | Refusal::Credential => MissCause::Lifetime,
        Refusal::SetCookie => MissCause::SetCookie,
        Refusal::NoStore | Refusal::Private | Refusal::NotPublic => MissCause::Private,
        Refusal::Authorization => MissCause::Authorization,
        Refusal::TooLarge | Refusal::NoSpace => MissCause::Space,
        Refusal::VaryStar => MissCause::Vary,
        Refusal::Request
        | Refusal::Unconfirmed
        | Refusal::Status(_)
        | Refusal::UnrequestedPart
        | Refusal::UnconfirmedEnd
        | Refusal::TimedOut
        | Refusal::Withheld => MissCause::Other,
    }
}
