//! The cause that the daemon has named for the last call that has failed.
//!
//! Commands return the frozen `Error`, which has no field for it. A process runs one command, which ends with that failure.

use std::sync::{Mutex, PoisonError};

use pop_rpc::EventCause;

static CAUSE: Mutex<Option<EventCause>> = Mutex::new(None);

/// Records the cause of a failed call, or that it has none.
pub(crate) fn record(cause: Option<EventCause>) {
    *CAUSE.lock().unwrap_or_else(PoisonError::into_inner) = cause;
}

/// Returns what was last recorded.
pub(crate) fn cause() -> Option<EventCause> {
    *CAUSE.lock().unwrap_or_else(PoisonError::into_inner)
}
