//! The report of panics inside sled, which has them for some damaged files and errors of the disk.

/// The number of characters of a panic's message that are logged. The rest can list rows.
const MAX_CAUSE: usize = 120;

/// Makes each panic inside sled a line of the log, instead of a backtrace on stderr. The store catches it, and either
/// rebuilds the database or returns an error that names the file.
pub fn log_sled_panics() {
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| match panic.location() {
        Some(location) if location.file().contains("sled-0.34.7/") => {
            let cause: String = panic.payload_as_str().unwrap_or_default().chars().take(MAX_CAUSE).collect();
            tracing::warn!(%cause, "a database of the store has failed");
        }
        Some(_) | None => default(panic),
    }));
}
