//! The causes of notes and errors that arrive without one, read from the fixed texts of released daemons.
//!
//! No other file of the program reads the words of a daemon.

use pop_rpc::{Error, ErrorCode, EventCause, Explained, Progress};

/// Adds the cause to a note of `get` that has none.
pub(crate) fn explain_note(mut report: Explained<Progress>) -> Explained<Progress> {
    let Some(note) = report.event.note.as_ref().filter(|_| report.cause.is_none()) else { return report };
    let is_payment = |word: &str| word.starts_with("paid") || word.starts_with("pay");
    let cause = if let Some(path) = note.strip_prefix("replaced ").filter(|path| path.starts_with('/')) {
        report.subject = Some(path.to_owned());
        EventCause::Replaced
    } else if note.contains("refused: ") {
        EventCause::Refused
    } else if note.contains(": writing the ") || names_full_disk(note) {
        EventCause::Storage
    } else if note.split(' ').any(is_payment) {
        EventCause::Payment
    } else {
        EventCause::Other
    };
    report.cause = Some(cause);
    report
}

/// Adds the cause to an error of `get` that has none, if its text shows it.
pub(crate) fn explain_error(mut error: Explained<Error>) -> Explained<Error> {
    let Error { code, message, .. } = &error.event;
    if error.cause.is_some() {
        return error;
    }
    if message.contains("refused: the file ") {
        error.cause = Some(EventCause::FileChanged);
    } else if *code == ErrorCode::TimedOut && message.contains("cannot reach ") {
        error.cause = Some(EventCause::Unreachable);
    }
    error
}

/// Returns whether the daemon does not know a method or a parameter of this program.
pub(crate) fn is_unknown_call(error: &Error) -> bool {
    error.message.starts_with("invalid parameters: unknown field") || error.message == "Method not found"
}

fn names_full_disk(message: &str) -> bool {
    ["the store is full", "No space left", "no storage space"].iter().any(|text| message.contains(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(text: &str, cause: Option<EventCause>) -> Explained<Progress> {
        explain_note(Explained::new(Progress { note: Some(text.to_owned()), ..Progress::default() }, cause))
    }

    #[test]
    fn notes_of_released_daemons_get_their_causes() {
        for (text, cause) in [
            ("replaced /tmp/a b", EventCause::Replaced),
            ("replaced 3 more files", EventCause::Other),
            ("12D3: refused: too many deals", EventCause::Refused),
            ("12D3: writing the state", EventCause::Storage),
            ("12D3: the store is full: 2 B needed", EventCause::Storage),
            ("paying 12D3 through hub", EventCause::Payment),
            ("12D3: connection closed in the middle of the deal", EventCause::Other),
        ] {
            assert_eq!(note(text, None).cause, Some(cause), "{text}");
        }
        assert_eq!(note("replaced /tmp/a b", None).subject.as_deref(), Some("/tmp/a b"));
    }

    #[test]
    fn a_changed_file_is_read_from_the_words_only_without_a_cause() {
        let error = Error::new(ErrorCode::TimedOut, "12D3 stopped: refused: the file \"film\" has changed");
        let cause = |sent| explain_error(Explained::new(error.clone(), sent)).cause;
        assert_eq!(cause(None), Some(EventCause::FileChanged));
        assert_eq!(cause(Some(EventCause::Refused)), Some(EventCause::Refused));
    }

    #[test]
    fn a_cause_of_the_daemon_counts_instead_of_the_words() {
        assert_eq!(note("connection refused: no", Some(EventCause::Other)).cause, Some(EventCause::Other));
        let error = Error::new(ErrorCode::TimedOut, "cannot reach 12D3: no answer in time");
        let cause = |sent| explain_error(Explained::new(error.clone(), sent)).cause;
        assert_eq!(cause(None), Some(EventCause::Unreachable));
        assert_eq!(cause(Some(EventCause::Other)), Some(EventCause::Other));
    }
}
