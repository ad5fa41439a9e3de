//! A reversible text encoding for file names, which can contain arbitrary bytes.
//!
//! UnixFS and Linux allow names that are not valid UTF-8, and old archives contain Latin-1 and Shift-JIS. JSON, paths
//! and tables need strings. Each byte that is not part of valid UTF-8 is therefore encoded as the private-use
//! character U+10FF00 plus the byte. If a name already contains such characters, their bytes are encoded in the same
//! way. Each name thus has exactly one encoding, from which its bytes can be restored.

use std::borrow::Cow;

/// The code point for byte 0. Only bytes from 0x80 are encoded.
const BASE: u32 = 0x10_ff00;
/// The first UTF-8 byte of all characters that encode a byte, and of some others. A string without it needs no
/// decoding.
const FIRST: u8 = 0xf4;

/// Encodes the bytes of a file name as a string. [`to_bytes`] is the inverse.
pub fn to_text(name: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(name) {
        Ok(text) if !name.contains(&FIRST) || !text.chars().any(|char| decode_char(char).is_some()) => {
            text.into()
        }
        _ => encode(name).into(),
    }
}

/// Decodes a string from [`to_text`] to the bytes of the file name.
pub fn to_bytes(text: &str) -> Cow<'_, [u8]> {
    if !text.as_bytes().contains(&FIRST) {
        return text.as_bytes().into();
    }
    let mut name = Vec::with_capacity(text.len());
    for char in text.chars() {
        match decode_char(char) {
            Some(byte) => name.push(byte),
            None => name.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    name.into()
}

/// Formats an encoded name for display. Bytes that are not valid UTF-8 are shown as `\xE9`.
pub fn to_display(text: &str) -> Cow<'_, str> {
    if !text.as_bytes().contains(&FIRST) {
        return text.into();
    }
    let mut display = String::with_capacity(text.len());
    for char in text.chars() {
        match decode_char(char) {
            Some(byte) => display.push_str(&format!("\\x{byte:02X}")),
            None => display.push(char),
        }
    }
    display.into()
}

/// Returns whether a character controls a terminal, ends a line, or changes the direction of text.
pub fn is_unprintable(char: char) -> bool {
    let changes_order = matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    char.is_control() || changes_order || char == '\u{feff}'
}

/// Formats a name or other untrusted text like [`to_display`], and escapes its unprintable characters, so that it is one line
/// of plain text.
pub fn to_printable(text: &str) -> String {
    escape_unprintable(&to_display(text), |char| char.escape_default().to_string())
}

/// Escapes the unprintable characters that JSON allows in strings. The document has the same value afterwards.
pub fn to_printable_json(json: &str) -> String {
    escape_unprintable(
        json,
        |char| if char < ' ' { char.into() } else { format!("\\u{:04x}", u32::from(char)) },
    )
}

/// Replaces each unprintable character by what `escape` returns for it.
fn escape_unprintable(text: &str, escape: impl Fn(char) -> String) -> String {
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        if is_unprintable(char) { escaped.push_str(&escape(char)) } else { escaped.push(char) }
    }
    escaped
}

/// Returns the byte that a character encodes, or `None` for an ordinary character.
pub fn decode_char(char: char) -> Option<u8> {
    let byte = u8::try_from(u32::from(char).checked_sub(BASE)?).ok()?;
    (!byte.is_ascii()).then_some(byte)
}

/// Encodes a name that is not valid UTF-8, or that already contains characters which encode bytes.
fn encode(name: &[u8]) -> String {
    let mut text = String::with_capacity(name.len());
    let char_of = |byte: &u8| char::from_u32(BASE + u32::from(*byte)).unwrap_or_default();
    for chunk in name.utf8_chunks() {
        for char in chunk.valid().chars() {
            match decode_char(char) {
                Some(_) => text.extend(char.encode_utf8(&mut [0; 4]).as_bytes().iter().map(char_of)),
                None => text.push(char),
            }
        }
        text.extend(chunk.invalid().iter().map(char_of));
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn invalid_utf8_becomes_private_use_characters() {
        let table: [(&[u8], &str, &str); 4] = [
            (b"caf\xe9.txt", "caf\u{10ffe9}.txt", "caf\\xE9.txt"),
            ("café 🚀".as_bytes(), "café 🚀", "café 🚀"),
            (b"\xff\xc3", "\u{10ffff}\u{10ffc3}", "\\xFF\\xC3"),
            ("\u{10ffe9}".as_bytes(), "\u{10fff4}\u{10ff8f}\u{10ffbf}\u{10ffa9}", "\\xF4\\x8F\\xBF\\xA9"),
        ];
        for (name, text, read) in table {
            assert_eq!(to_text(name), text);
            assert_eq!(to_bytes(text), name);
            assert_eq!(to_display(text), read);
        }
    }

    #[test]
    fn unprintable_characters_are_escaped() {
        assert_eq!(to_printable("\u{1b}[2Ja\n\u{202e}é日\u{10ffe9}"), "\\u{1b}[2Ja\\n\\u{202e}é日\\xE9");
        assert_eq!(to_printable_json("\"\u{9b}2J\u{7f}\u{202e}é\"\n"), "\"\\u009b2J\\u007f\\u202eé\"\n");
    }

    proptest! {
        #[test]
        fn every_name_round_trips(
            name in prop_oneof![
                prop::collection::vec(any::<u8>(), 0..20),
                prop::collection::vec(prop::sample::select(vec![0xf4, 0x8f, 0xbf, 0xbe, 0xa9, b'a']), 0..12),
            ]
        ) {
            let text = to_text(&name);
            prop_assert_eq!(to_bytes(&text), &name[..]);
            let again = to_bytes(&text);
            prop_assert_eq!(to_text(&again), &*text);
        }
    }
}
