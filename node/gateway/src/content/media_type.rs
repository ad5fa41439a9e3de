//! Detection of media types from a file's name or, failing that, from its first bytes.

use std::borrow::Cow;

use pop_units::ByteCount;

/// The number of bytes that detection reads, as in browsers (WHATWG, MIME Sniffing).
pub(crate) const HEAD: ByteCount = ByteCount::new(512);
/// The type of content that no rule matches.
pub(crate) const UNKNOWN: &str = "application/octet-stream";

/// The byte order mark of UTF-8.
const UTF8_BOM: &[u8] = &[0xef, 0xbb, 0xbf];

const TEXT: &str = "text/plain";
pub(crate) const HTML: &str = "text/html";
const SVG: &str = "image/svg+xml";

/// Extensions that `mime_guess` does not know, or maps to an unusual type.
const OVERRIDES: &[(&str, &str)] = &[
    ("avif", "image/avif"),
    ("car", "application/vnd.ipld.car"),
    ("cbor", "application/cbor"),
    ("cjs", "text/javascript"),
    ("js", "text/javascript"),
    ("jxl", "image/jxl"),
    ("m3u8", "application/vnd.apple.mpegurl"),
    ("m4s", "video/iso.segment"),
    ("mjs", "text/javascript"),
    ("mpd", "application/dash+xml"),
    ("ts", "video/mp2t"),
    ("webmanifest", "application/manifest+json"),
];

/// Types whose signatures are so short that plain text may start with them.
const SHORT_SIGNATURES: &[&str] = &[
    "image/bmp",
    "application/vnd.microsoft.portable-executable",
    "application/postscript",
    "application/x-bzip2",
    "application/x-shockwave-flash",
    "audio/mpeg",
    "image/gif",
];

/// The media type and the character encoding that were detected from the first bytes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DetectedType {
    /// The media type, without parameters.
    kind: &'static str,
    charset: Charset,
}

/// The character encoding, detected from the beginning of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Charset {
    /// Only ASCII so far, which is valid in most encodings.
    Ascii,
    /// UTF-8 with characters beyond ASCII, or with a byte order mark.
    Utf8,
    /// UTF-16 with a big-endian byte order mark.
    Utf16Be,
    /// UTF-16 with a little-endian byte order mark.
    Utf16Le,
    /// Another encoding, or not text.
    Other,
}

/// Returns the media type for a file name's extension, without parameters; `None` if the extension is unknown.
pub(crate) fn from_name(name: &str) -> Option<&'static str> {
    let (stem, extension) = name.rsplit_once('.')?;
    if stem.is_empty() || extension.is_empty() || extension.len() > 32 {
        return None;
    }
    let extension = extension.to_ascii_lowercase();
    match OVERRIDES.iter().find(|(known, _)| *known == extension) {
        Some((_, known)) => Some(known),
        None => mime_guess::from_ext(&extension).first_raw(),
    }
}

/// Detects the media type and the encoding from the first bytes of a file. `is_all` is true if they are the whole file.
pub(crate) fn from_content(head: &[u8], is_all: bool) -> DetectedType {
    let (head, is_all) = match head.get(..HEAD.as_usize()) {
        Some(first) => (first, is_all && head.len() == first.len()),
        None => (head, is_all),
    };
    let charset = Charset::detect(head, is_all);
    let is_marked = head.starts_with(UTF8_BOM) || matches!(charset, Charset::Utf16Be | Charset::Utf16Le);
    let inferred = infer::get(head).map(|known| known.mime_type());
    let kind = match inferred {
        _ if is_marked => TEXT,
        inferred if has_binary_bytes(head) => {
            return DetectedType { kind: inferred.unwrap_or(UNKNOWN), charset: Charset::Other };
        }
        inferred => text_type(inferred, &String::from_utf8_lossy(head), charset, is_all),
    };
    DetectedType { kind, charset }
}

impl DetectedType {
    /// Returns the value of `Content-Type`. `named` is the type that was derived from the file's name, and takes
    /// precedence.
    pub(crate) fn content_type(self, named: Option<&'static str>) -> Cow<'static, str> {
        content_type(named.unwrap_or(self.kind), self.charset)
    }
}

/// Returns the value of `Content-Type` for a media type and a character encoding.
pub(crate) fn content_type(kind: &'static str, charset: Charset) -> Cow<'static, str> {
    let charset = match charset {
        // An HTML page may declare its encoding itself, and the header would override that.
        Charset::Ascii if kind == HTML => return kind.into(),
        Charset::Ascii | Charset::Utf8 => "utf-8",
        Charset::Utf16Be => "utf-16be",
        Charset::Utf16Le => "utf-16le",
        Charset::Other => return kind.into(),
    };
    if needs_charset(kind) { format!("{kind}; charset={charset}").into() } else { kind.into() }
}

/// Returns the `Content-Type` for a page of a site from its first bytes: UTF-8, unless the page has or declares another encoding.
pub(crate) fn page_type(head: &[u8], is_all: bool) -> Cow<'static, str> {
    let text = String::from_utf8_lossy(head).to_ascii_lowercase();
    let mut declared =
        text.split("<meta").skip(1).filter_map(|tag| tag.split('>').next()?.split_once("charset"));
    let declares_other =
        declared.any(|(_, value)| !value.trim_start_matches(['=', ' ', '"', '\'']).starts_with("utf"));
    match Charset::detect(head, is_all) {
        Charset::Ascii if declares_other => HTML.into(),
        Charset::Ascii => content_type(HTML, Charset::Utf8),
        charset => content_type(HTML, charset),
    }
}

/// Returns whether `Content-Type` needs a charset for this type. XML declares its own, and JSON is always UTF-8.
pub(crate) fn needs_charset(kind: &str) -> bool {
    kind.starts_with("text/") && !kind.ends_with("xml") && kind != "text/xsl"
}

impl Charset {
    /// Detects the encoding from the first bytes of a file. If `is_all` is false, the last character may be incomplete.
    fn detect(head: &[u8], is_all: bool) -> Self {
        match head {
            [0xfe, 0xff, ..] => return Self::Utf16Be,
            [0xff, 0xfe, ..] => return Self::Utf16Le,
            _ if head.is_ascii() => return Self::Ascii,
            _ => {}
        }
        match std::str::from_utf8(head) {
            Ok(_) => Self::Utf8,
            Err(error) if error.error_len().is_none() && !is_all => match head.get(..error.valid_up_to()) {
                Some(whole) if whole.is_ascii() => Self::Ascii,
                _ => Self::Utf8,
            },
            Err(_) => Self::Other,
        }
    }
}

/// Returns whether `head` contains a byte that cannot occur in text (WHATWG, MIME Sniffing, section 3).
fn has_binary_bytes(head: &[u8]) -> bool {
    head.iter().any(|byte| matches!(byte, 0..=8 | 0x0b | 0x0e..=0x1a | 0x1c..=0x1f))
}

/// Returns the media type of a file that starts with `text`. `inferred` is the type that its signature indicates, if
/// any.
fn text_type(inferred: Option<&'static str>, text: &str, charset: Charset, is_all: bool) -> &'static str {
    match inferred {
        _ if is_svg(text) => SVG,
        Some("text/x-shellscript") => TEXT,
        Some(inferred) if !SHORT_SIGNATURES.contains(&inferred) => inferred,
        _ if charset != Charset::Other && is_json(text, is_all) => "application/json",
        _ => TEXT,
    }
}

/// Returns whether `text` starts with an SVG element, ignoring leading declarations and comments.
fn is_svg(text: &str) -> bool {
    let mut rest = text.trim_start();
    loop {
        let end = match rest {
            rest if rest.starts_with("<?") => "?>",
            rest if rest.starts_with("<!--") => "-->",
            rest if starts_with_ignoring_case(rest, "<!doctype svg") => ">",
            rest => {
                let after = rest.strip_prefix("<svg").and_then(|rest| rest.chars().next());
                return after.is_some_and(|c| c.is_ascii_whitespace() || matches!(c, '>' | '/'));
            }
        };
        match rest.split_once(end) {
            Some((_, after)) => rest = after.trim_start(),
            None => return false,
        }
    }
}

/// Returns whether `text` starts with `lower`, ignoring the case of ASCII letters.
fn starts_with_ignoring_case(text: &str, lower: &str) -> bool {
    text.get(..lower.len()).is_some_and(|start| start.eq_ignore_ascii_case(lower))
}

/// Returns whether `text` is a JSON object or array, or the beginning of one.
fn is_json(text: &str, is_all: bool) -> bool {
    if !text.trim_start().starts_with(['{', '[']) {
        return false;
    }
    match serde_json::from_str::<serde::de::IgnoredAny>(text) {
        Ok(_) => true,
        Err(error) => error.is_eof() && !is_all,
    }
}

#[cfg(test)]
mod tests;
