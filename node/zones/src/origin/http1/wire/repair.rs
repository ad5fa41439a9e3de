//! The repair of response heads that browsers and other proxies accept, and httparse refuses: a line that is no header, a control
//! character, a loose status line, and HTTP/1.0 with chunks.
//!
//! What was lost may have said `private`. So a repaired response gets `Vary: *`, which no other header overrides.
//! If a line was lost, the end of the body is in doubt, so the response is the last one on its connection.

const VERSION_PREFIX: &[u8] = b"HTTP/1.";
const OLD_VERSION: &[u8] = b"HTTP/1.0";
/// The headers without which a client would get other bytes than the origin has meant. Damage to them is not repaired.
const FRAMING_HEADERS: [&str; 4] =
    ["content-length", "content-encoding", "content-range", "transfer-encoding"];

/// Returns whether bytes that cannot be parsed begin like a response.
pub(super) fn may_apply(data: &[u8]) -> bool {
    data.starts_with(VERSION_PREFIX)
}

/// Returns the number of bytes up to the end of the first empty line.
pub(super) fn head_length(data: &[u8]) -> Option<usize> {
    let mut length = 0;
    lines(data).find(|line| {
        length += line.len();
        matches!(*line, b"\n" | b"\r\n")
    })?;
    Some(length)
}

/// Returns a complete head without its faults, unless one of them is in a header that frames the body.
pub(super) fn repair(head: &[u8]) -> Option<Vec<u8>> {
    let code = status(head)?;
    let is_final = !code.starts_with(b"1");
    let mut repaired = [b"HTTP/1.1 ", code, b" \r\n"].concat();
    let mut must_close = head.starts_with(OLD_VERSION);
    let mut is_kept = false;
    for line in lines(head).skip(1).map(without_ending).take_while(|line| !line.is_empty()) {
        if !is_continuation(line) {
            is_kept = has_name(line);
        }
        // It could have the added header removed.
        is_kept &=
            !(begins_with(line, "connection") && line.windows(4).any(|word| begins_with(word, "vary")));
        let is_framing = FRAMING_HEADERS.iter().any(|name| begins_with(line.trim_ascii_start(), name));
        if is_framing && (!is_kept || has_control(line)) {
            return None;
        }
        must_close |= !is_kept;
        if is_kept {
            repaired.extend(line.iter().map(|byte| if is_control(*byte) { b' ' } else { *byte }));
            repaired.extend(b"\r\n");
        }
    }
    if is_final {
        repaired.extend(b"vary: *\r\n");
    }
    if is_final && must_close {
        repaired.extend(b"connection: close\r\n");
    }
    repaired.extend(b"\r\n");
    Some(repaired)
}

/// Returns the three digits after the version.
fn status(head: &[u8]) -> Option<&[u8]> {
    let rest = lines(head).next()?.get(OLD_VERSION.len()..)?.strip_prefix(b" ")?.trim_ascii_start();
    rest.get(..3).filter(|_| rest.iter().take_while(|byte| byte.is_ascii_digit()).count() == 3)
}

fn lines(mut data: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || data.split_off(..=memchr::memchr(b'\n', data).or(data.len().checked_sub(1))?))
}

fn without_ending(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Returns whether a line begins with the name of a header and a colon.
fn has_name(line: &[u8]) -> bool {
    let is_in_token = |byte: &&u8| matches!(byte, b'^'..=b'z' | b'A'..=b'Z' | b'-' | b'0'..=b'9' | b'!' | b'#'..=b'\'' | b'*' | b'+' | b'.' | b'|' | b'~');
    let (name, rest) = line.split_at(line.iter().take_while(is_in_token).count());
    !name.is_empty() && rest.iter().find(|byte| !matches!(byte, b' ' | b'\t')) == Some(&b':')
}

fn begins_with(line: &[u8], name: &str) -> bool {
    line.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name.as_bytes()))
}

const fn is_continuation(line: &[u8]) -> bool {
    matches!(line, [b' ' | b'\t', ..])
}

fn has_control(line: &[u8]) -> bool {
    line.iter().copied().any(is_control)
}

const fn is_control(byte: u8) -> bool {
    byte.is_ascii_control() && byte != b'\t'
}
