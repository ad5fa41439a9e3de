//! Questions to the person at the terminal. They block the thread.

use std::io::{BufRead, Write};

/// Asks a question whose default answer is no.
pub(crate) fn confirm(question: &str) -> std::io::Result<bool> {
    let check =
        |text: &str| ["y", "n"].contains(&text).then_some(()).ok_or_else(|| "answer y or n".to_owned());
    Ok(prompt(&format!("{question} y or n"), "n", check)? == "y")
}

/// Asks the user for a value on the terminal until `check` accepts the answer. An empty answer or the end of the input
/// selects the default, and "none" an empty value.
pub(crate) fn prompt(
    text: &str,
    default: &str,
    check: impl Fn(&str) -> Result<(), String>,
) -> std::io::Result<String> {
    // Not locked, so that an interrupted command can print its error.
    let mut to = std::io::stderr();
    loop {
        write!(to, "{text} [{}] ", if default.is_empty() { "none" } else { default })?;
        to.flush()?;
        let mut answer = String::new();
        if std::io::stdin().lock().read_line(&mut answer)? == 0 {
            return Ok(default.to_owned());
        }
        let answer = match answer.trim() {
            "" => default,
            "none" => "",
            answer => answer,
        };
        match check(answer) {
            Ok(()) => return Ok(answer.to_owned()),
            Err(why) => writeln!(to, "{why}")?,
        }
    }
}
