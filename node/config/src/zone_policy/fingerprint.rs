//! The fingerprints of pinned certificates.

/// Returns the bytes of a SHA-256 fingerprint: 64 hexadecimal digits in any case, with or without colons and `sha256:`.
pub fn parse_fingerprint(text: &str) -> Option<[u8; 32]> {
    let text = text.to_ascii_lowercase();
    let digits = text.strip_prefix("sha256:").unwrap_or(&text).chars().filter(|digit| *digit != ':');
    let digits: Vec<u32> = digits.map(|digit| digit.to_digit(16)).collect::<Option<_>>()?;
    let bytes = digits.chunks(2).map(|pair| match pair {
        [high, low] => u8::try_from(high * 16 + low).ok(),
        _ => None,
    });
    bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_is_read_as_browsers_and_openssl_print_it() {
        let plain = "a5".repeat(32);
        let with_colons = ["A5"; 32].join(":");
        for text in [format!("sha256:{plain}"), format!("SHA256:{with_colons}"), plain, with_colons] {
            assert_eq!(parse_fingerprint(&text), Some([0xa5; 32]), "{text}");
        }
    }

    #[test]
    fn other_lengths_and_characters_are_refused() {
        let other_hash = format!("sha1:{}", "a".repeat(64));
        for text in
            ["a".repeat(40), "a".repeat(63), "a".repeat(65), "+a".repeat(32), "é".repeat(32), other_hash]
        {
            assert_eq!(parse_fingerprint(&text), None, "{text}");
        }
    }
}
