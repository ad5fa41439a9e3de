//! The form of the host names that a zone can have.

/// What comes before the name of a site in the name whose access entries all its previews have.
pub const ALL_PREVIEWS: &str = "*.preview.";

/// The length of the longest DNS name, in bytes.
const MAX_NAME: usize = 253;

/// Returns whether a text could be a DNS name without a dot at its end. Labels may have underscores.
pub fn is_host_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_allowed);
    text.len() <= MAX_NAME && text.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_has_only_plain_labels_and_a_limited_length() {
        for name in ["a", "_a.b-1.Example", "a".repeat(MAX_NAME).as_str()] {
            assert!(is_host_name(name), "{name}");
        }
        for text in ["", "a.", "a..b", "*.a", "a:80", "a/b", "ä.example", "a".repeat(MAX_NAME + 1).as_str()]
        {
            assert!(!is_host_name(text), "{text}");
        }
    }
}
