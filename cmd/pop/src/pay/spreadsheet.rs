//! CSV files for spreadsheets, which guess the encoding of a file and the type of each cell.

use std::io;

use pop_units::{AssetAmount, AttoUnits};

use crate::output::printable;

/// The number of significant digits that spreadsheets keep.
const DIGITS: u32 = 15;
/// The characters with which a formula can begin.
const FORMULA: [char; 4] = ['=', '+', '-', '@'];
/// The beginnings of the words that can be part of a date or a time.
const DATE_WORDS: [&str; 14] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec", "am", "pm"];

/// The conventions of the spreadsheet that reads a CSV file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spreadsheet {
    has_decimal_comma: bool,
}

impl Spreadsheet {
    pub(super) const fn new(has_decimal_comma: bool) -> Self {
        Self { has_decimal_comma }
    }

    /// Returns the file as in RFC 4180. It begins with a byte order mark, without which Excel does not read it as UTF-8.
    pub(super) fn write(self, head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> io::Result<String> {
        let mut writer = csv::WriterBuilder::new()
            .delimiter(if self.has_decimal_comma { b';' } else { b',' })
            .terminator(csv::Terminator::CRLF)
            .from_writer("\u{feff}".as_bytes().to_vec());
        writer.write_record(head)?;
        for row in rows {
            writer.write_record(row)?;
        }
        let bytes = writer.into_inner().map_err(csv::IntoInnerError::into_error)?;
        String::from_utf8(bytes).map_err(io::Error::other)
    }

    /// Returns the cell for an amount in whole units, rounded to the digits that a spreadsheet keeps.
    pub(super) fn number(self, amount: AttoUnits) -> String {
        let excess = (amount.get().checked_ilog10().unwrap_or(0) + 1).saturating_sub(DIGITS);
        let step = 10_u128.pow(excess);
        let rounded = AttoUnits::new(amount.get().saturating_add(step / 2) / step * step);
        let number = rounded.of(None).to_string().replace(" FIL", "");
        if self.has_decimal_comma { number.replace('.', ",") } else { number }
    }

    /// Returns the cell for an amount with all its digits. It is text, because a spreadsheet would round a number, also one
    /// that is followed only by the code of its own currency.
    pub(super) fn exact(amount: &AssetAmount) -> String {
        format!("{} atto{}", amount.atto.get(), pop_units::Currency::code_or_fil(amount.currency.as_ref()))
    }

    /// Returns the cell for a name. It gets an apostrophe wherever a spreadsheet could take it for a formula, a number, a date or
    /// a truth value.
    pub(super) fn text(name: &str) -> String {
        let (mut cell, mut is_after_separator) = (String::new(), false);
        for char in printable(name).chars() {
            // A spreadsheet that expects the other separator begins a new cell there.
            if is_after_separator && FORMULA.contains(&char) {
                cell.push('\'');
            }
            is_after_separator =
                [',', ';'].contains(&char) || (is_after_separator && [' ', '"'].contains(&char));
            cell.push(char);
        }
        if cell.is_empty() || is_plain_text(&cell) { cell } else { format!("'{cell}") }
    }
}

/// Returns whether spreadsheets read a cell as text.
fn is_plain_text(cell: &str) -> bool {
    let lower = cell.to_lowercase();
    let is_word =
        |word: &str| word.chars().count() > 1 && !DATE_WORDS.iter().any(|date| word.starts_with(date));
    let has_word = lower.split(|char: char| !char.is_alphabetic()).any(is_word);
    let can_be_value =
        ["true", "false"].contains(&lower.trim()) || (lower.contains(char::is_numeric) && !has_word);
    cell.starts_with(char::is_alphanumeric) && !can_be_value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text() {
        for name in ["", "film.mp4", "2024.mp4", "Übersicht 名前", "x", "may", "12D3KooWAb", "a-b=c", "a, b"]
        {
            assert_eq!(Spreadsheet::text(name), name);
        }
        let formulas = ["=1+1", "+cmd|' /C calc'!A0", "-2+3", "@SUM(A1)", " =A1", "＝A1", "#N/A", "'quoted"];
        let values = ["007", "1e5", "1/2", "50%", "2026-12-31", "MARCH1", "1 dec 26", "9 pm", "TRUE"];
        for name in formulas.into_iter().chain(values) {
            assert_eq!(Spreadsheet::text(name), format!("'{name}"));
        }
        assert_eq!(Spreadsheet::text("\t=A1\r\n"), "'\\t=A1\\r\\n");
        assert_eq!(Spreadsheet::text("ab;=A1, \"@b"), "ab;'=A1, \"'@b");
    }

    #[test]
    fn numbers_have_only_the_digits_that_a_spreadsheet_keeps() {
        for (atto, expected) in [
            (0, "0"),
            (1, "0.000000000000000001"),
            (999_999_999_999_999, "0.000999999999999999"),
            (78_129_321_336_746_217, "0.0781293213367462"),
            (1_999_999_999_999_999_999, "2"),
            (123_456_000_000_001_000_000_000, "123456.000000001"),
        ] {
            let amount = AttoUnits::new(atto);
            assert_eq!(Spreadsheet::new(false).number(amount), expected);
            assert_eq!(Spreadsheet::exact(&amount.of(None)).parse(), Ok(amount.of(None)));
        }
    }

    #[test]
    fn cells_are_quoted_for_the_separator_of_the_file() {
        for (has_decimal_comma, expected) in [
            (false, "\u{feff}name,sum\r\n\"a, \"\"b\"\"\",0.5\r\nc;d,0.5\r\n"),
            (true, "\u{feff}name;sum\r\n\"a, \"\"b\"\"\";0,5\r\n\"c;d\";0,5\r\n"),
        ] {
            let sheet = Spreadsheet::new(has_decimal_comma);
            let row =
                |name| vec![Spreadsheet::text(name), sheet.number(AttoUnits::new(500_000_000_000_000_000))];
            assert_eq!(
                sheet.write(&["name", "sum"], ["a, \"b\"", "c;d"].into_iter().map(row)).unwrap(),
                expected
            );
        }
    }
}
