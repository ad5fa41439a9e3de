//! The error of a source, and that of a retrieval in which all sources have failed.

use std::fmt::Display;
use std::time::Duration;

use pop_api_error::{ApiError, store_cause};
use pop_dag::Cid;
use pop_rpc::{CONTINUE_HINT, ErrorCode, EventCause};
use pop_task::PoolClosed;
use pop_upstream::UpstreamError;
use pop_web_rules::RetrievalError;

/// The reason why a source has not delivered the content.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}", .api.0.message)]
pub struct SourceFailure {
    pub(crate) kind: FailureKind,
    /// The error for callers of the control API.
    api: ApiError,
    /// The error for HTTP requests, if it does not follow from the other one.
    http: Option<Box<RetrievalError>>,
    /// The cause for clients of the control API, if the source names one.
    cause: Option<EventCause>,
    /// The reason for an HTTP response with status 404, if it is shorter than the message.
    tried: Option<String>,
    /// The entry of the deny list, if the store has refused a block for it.
    denial: Option<Box<Cid>>,
}

/// What a failure of a source means for the retrieval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The source does not have the content.
    NotFound,
    /// The source fails, so it may have the content.
    Unavailable,
    /// The source wants to be asked again after this time.
    Busy(Duration),
    /// The source is of no use to this retrieval, because of its price, or its invalid or lost data.
    Refused,
    /// No source can help.
    Final,
}

impl SourceFailure {
    /// Creates the error of a source that does not have the content. An empty reason is not shown.
    pub fn not_found(why: impl Display) -> Self {
        Self::new(
            FailureKind::NotFound,
            ApiError::new(ErrorCode::NotFound, why.to_string()).with_hint("check the CID"),
        )
    }

    /// Creates the error of a source that fails.
    pub fn unavailable(why: impl Display) -> Self {
        let error = ApiError::new(ErrorCode::TimedOut, why.to_string());
        Self::new(
            FailureKind::Unavailable,
            error.with_hint(format!("received blocks are kept; {CONTINUE_HINT}")),
        )
        .with_cause(EventCause::Stalled)
    }

    /// Creates an error with this code, message and hint for callers of the control API.
    pub fn new(kind: FailureKind, error: impl Into<ApiError>) -> Self {
        Self { kind, api: error.into(), http: None, cause: None, tried: None, denial: None }
    }

    /// Sets the error for HTTP requests.
    #[must_use]
    pub fn with_http(self, error: RetrievalError) -> Self {
        Self { http: Some(Box::new(error)), ..self }
    }

    /// Sets the cause for clients of the control API.
    #[must_use]
    pub fn with_cause(self, cause: EventCause) -> Self {
        Self { cause: Some(cause), ..self }
    }

    /// Sets the reason for an HTTP response with status 404, which says by itself that the content was not found.
    #[must_use]
    pub fn with_tried(self, tried: String) -> Self {
        Self { tried: Some(tried), ..self }
    }

    /// Returns the cause for clients of the control API, if the source names one.
    pub const fn event_cause(&self) -> Option<EventCause> {
        self.cause
    }

    /// Returns the entry of the deny list, if the store has refused a block for it.
    pub fn denial(&self) -> Option<Cid> {
        self.denial.as_deref().copied()
    }

    fn tried(&self) -> &str {
        self.tried.as_deref().unwrap_or(&self.api.0.message)
    }

    /// Returns whether the message of this error is one of several in `list`.
    fn is_part_of(&self, list: &str) -> bool {
        list != self.api.0.message && list.split("; ").any(|part| part == self.api.0.message)
    }

    /// Returns whether this error says nothing, because the source did not apply.
    pub(crate) fn is_empty(&self) -> bool {
        self.api.0.message.is_empty()
    }

    /// Returns whether verified blocks prove that the path does not exist.
    pub(crate) fn is_missing_path(&self) -> bool {
        matches!(self.http.as_deref(), Some(RetrievalError::PathNotFound { .. }))
    }

    /// Returns the error of a retrieval from those of its sources. The content counts as not found only if all of them say so.
    pub(crate) fn combine(mut errors: Vec<Self>) -> Self {
        errors.retain(|error| !error.is_empty());
        if let Some(refused) = errors.iter().rposition(|error| error.kind == FailureKind::Refused) {
            return errors.swap_remove(refused);
        }
        // The search in IPFS asks the indexes too, and lists their failures among its own.
        let listed: Vec<_> = errors.iter().map(|error| (error.kind, error.to_string())).collect();
        errors
            .retain(|error| !listed.iter().any(|(kind, list)| *kind == error.kind && error.is_part_of(list)));
        errors.sort_by_key(|error| error.kind == FailureKind::NotFound);
        let message = errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
        let tried = errors.iter().map(Self::tried).collect::<Vec<_>>().join("; ");
        let unreachable =
            errors.iter().filter_map(Self::event_cause).find(|cause| *cause == EventCause::Unreachable);
        let Some(mut first) = errors.into_iter().next() else {
            return Self::not_found("no source has the content");
        };
        first.api.0.message = message;
        first.tried = Some(tried);
        first.cause = unreachable.or(first.cause);
        first
    }
}

impl From<SourceFailure> for ApiError {
    fn from(error: SourceFailure) -> Self {
        error.api
    }
}

impl From<SourceFailure> for RetrievalError {
    fn from(error: SourceFailure) -> Self {
        let why = error.api.0.message;
        match (error.http, error.api.0.code) {
            (Some(http), _) => *http,
            (None, ErrorCode::NotFound) => Self::NotFound { tried: error.tried.unwrap_or(why) },
            (None, ErrorCode::TimedOut) => Self::TimedOut { tried: why },
            (None, ErrorCode::Storage) => Self::StoreFull { why },
            (None, ErrorCode::Interrupted) => Self::Stopped,
            (None, _) => Self::Rejected { why },
        }
    }
}

impl From<pop_store::Error> for SourceFailure {
    fn from(error: pop_store::Error) -> Self {
        let cause = store_cause(&error);
        Self { denial: denial_of(&error), ..Self::new(FailureKind::Final, error).with_cause(cause) }
    }
}

impl From<PoolClosed> for SourceFailure {
    fn from(error: PoolClosed) -> Self {
        Self::new(FailureKind::Final, error)
    }
}

impl From<UpstreamError> for SourceFailure {
    fn from(error: UpstreamError) -> Self {
        let cause = match &error {
            UpstreamError::Write(error) => error.0.downcast_ref().map(store_cause),
            UpstreamError::TooLarge { .. } => Some(EventCause::Capacity),
            _ => None,
        };
        let denial = match &error {
            UpstreamError::Write(error) => error.0.downcast_ref().and_then(denial_of),
            _ => None,
        };
        let api = match error {
            UpstreamError::Gateways { .. } | UpstreamError::Client(_) => {
                return Self::unavailable(pop_task::error_chain(&error));
            }
            UpstreamError::Walk(walk) => {
                let http = RetrievalError::PathNotFound { why: pop_task::error_chain(&walk) };
                return Self::new(FailureKind::Final, *walk).with_http(http);
            }
            UpstreamError::Read(error) => error.into(),
            UpstreamError::Write(error) => error.into(),
            UpstreamError::TooLarge { .. } => ApiError::of(ErrorCode::Storage, &error)
                .with_hint("raise --capacity, or fetch only a part of it"),
            UpstreamError::Unverifiable(_) => ApiError::of(ErrorCode::BadInput, &error),
            UpstreamError::Stopped => ApiError::of(ErrorCode::Interrupted, &error),
            _ => ApiError::of(ErrorCode::Internal, &error),
        };
        Self { cause, denial, ..Self::new(FailureKind::Final, api) }
    }
}

fn denial_of(error: &pop_store::Error) -> Option<Box<Cid>> {
    if let pop_store::Error::Denied { cid } = error { Some(Box::new(*cid)) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_and_the_reasons_for_http_survive_the_combination() {
        let peers = SourceFailure::not_found("not found: 2 peers").with_tried("2 peers".to_owned());
        let combined = SourceFailure::combine(vec![SourceFailure::not_found("a"), peers]);
        assert_eq!(combined.to_string(), "a; not found: 2 peers");
        let http = RetrievalError::from(combined);
        assert!(matches!(&http, RetrievalError::NotFound { tried } if tried == "a; 2 peers"), "{http:?}");
        let unreachable = SourceFailure::unavailable("b").with_cause(EventCause::Unreachable);
        let combined = SourceFailure::combine(vec![SourceFailure::unavailable("a"), unreachable]);
        assert_eq!(combined.event_cause(), Some(EventCause::Unreachable));
    }

    #[test]
    fn a_full_store_names_the_limit_that_it_has_reached() {
        use pop_store::{Error, SpaceLimit};
        let size = pop_units::ByteCount::ZERO;
        for (error, cause) in [
            (Error::Full { required: size, free: size, limit: SpaceLimit::Capacity }, EventCause::Capacity),
            (Error::Full { required: size, free: size, limit: SpaceLimit::Disk }, EventCause::DiskFull),
            (Error::TooLarge { size, capacity: size }, EventCause::Capacity),
            (Error::Closed, EventCause::Storage),
        ] {
            assert_eq!(SourceFailure::from(error).event_cause(), Some(cause));
        }
    }

    #[test]
    fn content_is_not_found_only_if_all_sources_say_so() {
        let (missing, failing) = (SourceFailure::not_found, SourceFailure::unavailable);
        let refused =
            SourceFailure::new(FailureKind::Refused, ApiError::new(ErrorCode::Refused, "too expensive"));
        for (errors, code, message) in [
            (vec![], ErrorCode::NotFound, "no source has the content"),
            (vec![missing(""), missing("a"), missing("b")], ErrorCode::NotFound, "a; b"),
            (vec![missing("a"), failing("b"), failing("c")], ErrorCode::TimedOut, "b; c; a"),
            (vec![failing("a"), failing("a; b")], ErrorCode::TimedOut, "a; b"),
            (vec![failing("a"), refused, missing("b")], ErrorCode::Refused, "too expensive"),
        ] {
            let error = ApiError::from(SourceFailure::combine(errors)).0;
            assert_eq!((error.code, error.message.as_str()), (code, message));
        }
    }
}
