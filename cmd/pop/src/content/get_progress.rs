//! The progress of `get`. For a ticket, it says in one line that the sender is gone, instead of each failed attempt.

use pop_rpc::{Error, ErrorCode, GetParams, Progress, Watch};

use super::standalone::is_full_disk;
use crate::context::Context;
use crate::output::Output;
use crate::progress::ProgressDisplay;

const GONE: &str = "the sender is gone; waiting";

/// What the reports of a `get` have shown so far.
pub(super) struct GetProgress {
    output: Output,
    display: ProgressDisplay,
    /// Whether the reports are reduced to what the receiver of a ticket needs.
    is_brief: bool,
    /// Whether a path follows the ticket.
    has_path: bool,
    /// The number of bytes that have arrived, once the transfer has begun.
    received: Option<u64>,
    /// Whether the user knows why the transfer has stopped.
    is_explained: bool,
    /// The number of files in a written directory.
    files: Option<u64>,
}

impl GetProgress {
    pub(super) fn new(params: &GetParams, context: &Context) -> Self {
        let is_brief = params.ticket.is_some() && !context.output.json && context.verbose == 0;
        Self {
            output: context.output,
            display: ProgressDisplay::new(context.output),
            is_brief,
            has_path: params.ticket.as_ref().is_some_and(|ticket| *ticket.target() != params.cid),
            received: None,
            is_explained: false,
            files: None,
        }
    }

    /// Waits for the result, and displays the progress.
    pub(super) async fn finish<T>(&mut self, watch: Watch<T>) -> Result<T, Error> {
        watch
            .finish(|report| self.filter(report).into_iter().for_each(|shown| self.display.update(shown)))
            .await
            .map_err(|error| self.explain(error))
    }

    /// Ends the display, and returns the number of files in a written directory.
    pub(super) fn into_file_count(self) -> Option<u64> {
        self.files
    }

    fn explain(&self, error: Error) -> Error {
        if is_changed_file(&error) {
            error.with_hint("ask the sender to share it again")
        } else if self.has_path && error.code == ErrorCode::NotFound {
            error.with_hint("check the path after the ticket; `pop ls TICKET` lists the names")
        } else if self.is_explained && error.code == ErrorCode::TimedOut {
            Error::new(error.code, "the sender has stopped sharing, or is offline")
                .with_hint("if the sender shares again, use the new ticket")
        } else {
            error
        }
    }

    fn filter(&mut self, mut report: Progress) -> Option<Progress> {
        match (report.stage.as_str(), &report.note) {
            ("files", _) => self.files = Some(report.done),
            ("write", Some(note)) if !self.output.json && note.starts_with("replaced /") => {
                let path = crate::paths::to_display(note.trim_start_matches("replaced ").as_ref());
                return Some(Progress { note: Some(format!("replaced {path}")), ..report });
            }
            _ if !self.is_brief => return Some(report),
            ("transfer", None) => {
                self.is_explained &= self.received.replace(report.done) >= Some(report.done);
                return Some(report);
            }
            // The result has these reasons.
            ("transfer" | "route", Some(note))
                if note.contains("refused: ") || note.contains(": writing the ") || is_full_disk(note) => {}
            ("transfer" | "route", Some(note)) if self.received.is_some() && is_failure(note) => {
                let is_new = !std::mem::replace(&mut self.is_explained, true);
                report.stage = "transfer".to_owned();
                return is_new.then(|| Progress { note: Some(GONE.to_owned()), ..report });
            }
            ("connect" | "route", None) if self.received.is_some() => {}
            _ => return Some(report),
        }
        None
    }
}

/// Returns whether the sender has refused because one of its files has changed.
pub(super) fn is_changed_file(error: &Error) -> bool {
    error.message.contains("refused: the file ")
}

/// Returns whether a note is about a failed attempt, and not about a payment.
fn is_failure(note: &str) -> bool {
    !["paid", "pay"].iter().any(|word| note.split(' ').any(|found| found.starts_with(word)))
}
