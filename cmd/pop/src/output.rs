//! Output on stdout and stderr: one JSON document for programs, or aligned text for users.
//!
//! Results and errors contain text from peers, servers and file names. So all text is escaped where it is written, and a line
//! break in a value cannot begin a line that looks like one of the program.

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

use pop_units::name::to_printable_json;
pub(crate) use pop_units::name::{is_unprintable, to_printable as printable};
use serde::Serialize;
use serde_json::json;
use unicode_width::UnicodeWidthStr;

/// The first error of a write to stdout.
static STDOUT_ERROR: OnceLock<io::Error> = OnceLock::new();

/// The output format, selected by the global flags.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    /// Whether to print the result as one JSON document on stdout.
    pub(crate) json: bool,
    /// Whether to suppress progress and notes.
    pub(crate) quiet: bool,
}

impl Output {
    /// Prints the result of a command as JSON, or as text formatted by `to_text`.
    pub(crate) fn show<T: Serialize>(self, result: &T, to_text: impl FnOnce(&T) -> String) {
        if self.json {
            print_json(result);
        } else {
            print(&to_text(result));
        }
    }

    /// Prints text to stderr, unless notes are suppressed or the output is JSON.
    pub(crate) fn note(self, text: &str) {
        if !self.json && !self.quiet {
            print_note(text);
        }
    }
}

/// Prints one JSON document on stdout.
pub(crate) fn print_json<T: Serialize>(value: &T) {
    match serde_json::to_string(value) {
        Ok(line) => record_stdout_error(write_line(io::stdout().lock(), &to_printable_json(&line))),
        Err(error) => print_note(&format!("error: cannot write the result as JSON: {error}")),
    }
}

/// Prints one JSON document as a line on stderr. Ignores errors.
pub(crate) fn print_json_note<T: Serialize>(value: &T) {
    if let Ok(line) = serde_json::to_string(value) {
        let _ = write_line(io::stderr().lock(), &to_printable_json(&line));
    }
}

/// Prints text to stdout, with a trailing newline. [`stdout_error`] returns the first error.
pub(crate) fn print(text: &str) {
    record_stdout_error(write_text(io::stdout().lock(), text));
}

/// Clears the screen, if stdout is a terminal.
pub(crate) fn clear_screen() {
    if io::stdout().is_terminal() {
        record_stdout_error(io::stdout().write_all(b"\x1b[2J\x1b[H"));
    }
}

/// Remembers the first error of a write to stdout.
pub(crate) fn record_stdout_error(written: io::Result<()>) {
    if let Err(error) = written {
        // Later errors have the same cause.
        let _ = STDOUT_ERROR.set(error);
    }
}

/// Returns the error that prevented text from being printed to stdout, such as a full disk. A closed pipe is not an
/// error, as in `pop list | head -1`.
pub(crate) fn stdout_error() -> Option<&'static io::Error> {
    STDOUT_ERROR.get().filter(|error| error.kind() != ErrorKind::BrokenPipe)
}

/// Prints text to stderr, with a trailing newline. Ignores errors.
pub(crate) fn print_note(text: &str) {
    let _ = write_text(io::stderr().lock(), text);
}

/// Prints on stderr how a doubtful input was read. With `--json`, it is a JSON line, like the progress.
pub(crate) fn print_warning(warning: &str, output: Output) {
    let line =
        if output.json { json!({ "warning": warning }).to_string() } else { format!("warning: {warning}") };
    print_note(&line);
}

/// Writes lines of text with their unprintable characters escaped.
fn write_text(to: impl Write, text: &str) -> io::Result<()> {
    write_line(to, &text.split('\n').map(printable).collect::<Vec<_>>().join("\n"))
}

/// Writes text unchanged, and adds a trailing newline if it is missing.
pub(crate) fn write_line(mut to: impl Write, text: &str) -> io::Result<()> {
    let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    write!(to, "{text}{end}")?;
    to.flush()
}

/// Returns the system time as a Unix timestamp in seconds, to show ages.
pub(crate) fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Formats a ratio like `12.3 %`.
pub(crate) fn percent(ratio: f64) -> String {
    format!("{:.1} %", ratio * 100.0)
}

/// Formats rows as aligned columns. If the terminal is too narrow, each row becomes a block with one line per field, so
/// that addresses are not wrapped and can be copied.
pub(crate) fn table(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let rows: Vec<Vec<String>> =
        rows.into_iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let is_terminal = io::stdout().is_terminal();
    let width = is_terminal.then(|| terminal_size::terminal_size_of(io::stdout())).flatten();
    table_within(width.map(|(terminal_size::Width(columns), _)| usize::from(columns)), head, &rows)
}

/// Formats rows as columns, or as blocks if the columns are wider than `width` cells of the terminal.
fn table_within(width: Option<usize>, head: &[&str], rows: &[Vec<String>]) -> String {
    let text = format_columns(head, rows);
    let widest = text.lines().map(UnicodeWidthStr::width).max().unwrap_or(0);
    if rows.is_empty() || width.is_none_or(|width| widest <= width) {
        return text;
    }
    let block = |row: &Vec<String>| {
        let cells = head.iter().zip(row).filter(|(_, cell)| !cell.is_empty());
        fields(&cells.map(|(name, cell)| (*name, cell.clone())).collect::<Vec<_>>())
    };
    rows.iter().map(block).collect::<Vec<_>>().join("\n")
}

/// Formats rows as aligned columns, separated by two spaces.
fn format_columns(head: &[&str], rows: &[Vec<String>]) -> String {
    let head: Vec<String> = head.iter().map(|cell| (*cell).to_owned()).collect();
    let lines: Vec<&Vec<String>> = std::iter::once(&head).chain(rows).collect();
    let width =
        |column: usize| lines.iter().filter_map(|line| line.get(column)).map(|cell| cell.width()).max();
    let widths: Vec<usize> = (0..head.len()).map(|column| width(column).unwrap_or(0)).collect();
    let pad = |(cell, width): (&String, &usize)| format!("{cell}{}", " ".repeat(width - cell.width()));
    let mut text = String::new();
    for line in lines {
        let cells: Vec<String> = line.iter().zip(&widths).map(pad).collect();
        text.push_str(cells.join("  ").trim_end());
        text.push('\n');
    }
    text
}

/// Formats each name and value as one line, with the values aligned. Further lines of a value are indented too.
pub(crate) fn fields(rows: &[(&str, String)]) -> String {
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    rows.iter().map(|(name, value)| labelled(&format!("{name:width$}  "), value) + "\n").collect()
}

/// Formats text behind a label, and aligns its further lines with the first.
pub(crate) fn labelled(label: &str, text: &str) -> String {
    format!("{label}{}", text.replace('\n', &format!("\n{:1$}", "", label.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_line_ends_are_written_unescaped() {
        let mut written = Vec::new();
        write_text(&mut written, "\u{1b}]0;a\u{7}\r\nb\u{202e}").unwrap();
        assert_eq!(String::from_utf8(written).unwrap(), "\\u{1b}]0;a\\u{7}\\r\nb\\u{202e}\n");
        assert_eq!(table(&["key"], [vec!["a\nb".to_owned()]]), "key\na\\nb\n");
        assert_eq!(fields(&[("key", "a\nroot  b".to_owned())]), "key  a\n     root  b\n");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [vec!["a".to_owned(), "1".to_owned()], vec!["long".to_owned(), "2".to_owned()]];
        assert_eq!(table(&["key", "size"], rows), "key   size\na     1\nlong  2\n");
        assert_eq!(fields(&[("a", "x".to_owned()), ("bc", "y".to_owned())]), "a   x\nbc  y\n");
    }

    #[test]
    fn wide_and_combining_characters_keep_columns_aligned() {
        let rows = ["写真", "e\u{301}"].map(|key| vec![key.to_owned(), "1".to_owned()]);
        assert_eq!(table_within(None, &["key", "n"], &rows), "key   n\n写真  1\ne\u{301}     1\n");
    }

    #[test]
    fn table_wider_than_the_terminal_becomes_blocks() {
        let rows = [vec!["a".to_owned(), "1".to_owned()], vec!["long".to_owned(), String::new()]];
        let table = |width| table_within(width, &["key", "size"], &rows);
        assert_eq!(table(Some(10)), "key   size\na     1\nlong\n");
        assert_eq!(table(None), table(Some(10)));
        assert_eq!(table(Some(9)), "key   a\nsize  1\n\nkey  long\n");
    }
}
