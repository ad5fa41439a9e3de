//! Arguments in the commands that messages and pages suggest.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use pop_units::name::is_unprintable;

/// Returns a path quoted for a shell, if it needs quotes.
pub fn shell_quote(path: &Path) -> String {
    let Some(text) = path.to_str().filter(|text| !text.contains(is_unprintable)) else {
        // These quotes are for names that a terminal cannot show, such as those that are not UTF-8.
        return format!("$'{}'", path.as_os_str().as_bytes().escape_ascii());
    };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@%,=".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
