//! Shortens long lists for messages.

/// The maximum number of files or lines that a message names.
pub(crate) const MAX_NAMED: usize = 10;

/// Returns the first warnings about entries that are left out, and one that counts the rest.
pub(crate) fn first_warnings(mut warnings: impl Iterator<Item = String>, what: &str) -> Vec<String> {
    let mut first: Vec<_> = warnings.by_ref().take(MAX_NAMED).collect();
    first.extend(
        Some(warnings.count()).filter(|more| *more > 0).map(|more| format!("left out {more} more {what}")),
    );
    first
}

/// Joins the first texts, and counts the rest.
pub(crate) fn summarize(mut texts: impl Iterator<Item = String>) -> String {
    let first = texts.by_ref().take(MAX_NAMED).collect::<Vec<_>>().join(", ");
    match texts.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
