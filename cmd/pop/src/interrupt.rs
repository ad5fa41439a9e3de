//! The cancellation of a command by a signal.

use pop_node::signals::Signals;
use pop_rpc::{Error, ErrorCode};

use crate::errors;

/// Runs a command until it completes or a signal arrives. Dropping its future cancels its request and deletes its
/// temporary files.
pub(crate) async fn until_interrupted<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let mut signals = Signals::new().map_err(|error| Error::of(ErrorCode::Internal, &error))?;
    tokio::select! {
        biased;
        () = signals.wait_first() => Err(errors::interrupted_error()),
        result = work => result,
    }
}
