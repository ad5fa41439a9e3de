//! The error of a command together with its cause, for which the frozen [`Error`] has no field.

use pop_rpc::{Error, ErrorCode, EventCause, Explained};

/// An error whose advice the command can still adapt.
#[derive(Debug)]
pub(crate) struct CommandFailure {
    pub(crate) error: Error,
    /// The cause, if the daemon has named one.
    pub(crate) cause: Option<EventCause>,
    /// Whether the hint says only that the same command continues the transfer.
    pub(crate) only_advises_retry: bool,
}

impl CommandFailure {
    /// Replaces the hint.
    pub(crate) fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { error: self.error.with_hint(hint), cause: self.cause, only_advises_retry: false }
    }
}

impl From<Error> for CommandFailure {
    fn from(error: Error) -> Self {
        Self { error, cause: None, only_advises_retry: false }
    }
}

impl From<Explained<Error>> for CommandFailure {
    fn from(sent: Explained<Error>) -> Self {
        let only_advises_retry = sent.event.code == ErrorCode::TimedOut
            && matches!(
                sent.cause,
                Some(EventCause::Stalled | EventCause::Refused | EventCause::FileChanged)
            );
        Self { error: sent.event, cause: sent.cause, only_advises_retry }
    }
}

/// Runs `work` for a caller that does not adapt its error. The future is boxed, because that of a command is large.
pub(crate) fn without_cause<T>(
    work: impl Future<Output = Result<T, CommandFailure>>,
) -> impl Future<Output = Result<T, Error>> {
    let work = Box::pin(work);
    async move { work.await.map_err(|failure| failure.error) }
}
