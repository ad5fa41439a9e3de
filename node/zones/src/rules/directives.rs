//! The directives of `Cache-Control` (§5.2) and `CDN-Cache-Control` (RFC 9213).

use std::borrow::Cow;
use std::time::Duration;

use http::{HeaderMap, HeaderName, header};
use sfv::{BareItem, Dictionary, ListEntry};

use super::fields;

/// The value of all larger numbers of seconds (§1.2.2).
const MAX_SECONDS: u64 = 1 << 31;

/// The directives that this cache knows. Those with a list of fields apply to the whole response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Directives {
    pub(crate) no_store: bool,
    pub(crate) no_cache: bool,
    pub(crate) private: bool,
    pub(crate) public: bool,
    pub(crate) must_revalidate: bool,
    pub(crate) proxy_revalidate: bool,
    pub(crate) must_understand: bool,
    pub(crate) max_age: Option<Duration>,
    pub(crate) s_maxage: Option<Duration>,
    pub(crate) stale_while_revalidate: Option<Duration>,
    pub(crate) stale_if_error: Option<Duration>,
}

impl Directives {
    /// Parses `Cache-Control`. Of repeated directives the first counts, and an invalid number counts as zero (§4.2.1).
    pub(crate) fn parse(headers: &HeaderMap) -> Self {
        let mut directives = Self::default();
        let mut is_plain = true;
        for item in fields::items(headers, header::CACHE_CONTROL) {
            is_plain &= item.iter().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'='));
            let mut words = item.splitn(2, |byte| *byte == b'=');
            let name = words.next().unwrap_or_default();
            let name =
                if is_plain { Cow::Borrowed(name) } else { name.trim_ascii().to_ascii_lowercase().into() };
            let value = words.next().unwrap_or_default();
            let value = value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(value);
            if let Some(duration) = directives.duration(&name) {
                duration.get_or_insert(seconds(fields::number(value).unwrap_or(0)));
            } else if let Some(flag) = directives.flag(&name) {
                *flag = true;
            }
        }
        if is_plain { directives } else { directives.with_restrictions(headers, header::CACHE_CONTROL) }
    }

    /// Adds the restrictions in a field with wrong separators, such as `private; max-age=60`. Such a field permits nothing more.
    pub(super) fn with_restrictions(mut self, headers: &HeaderMap, field: HeaderName) -> Self {
        for word in fields::items(headers, field).flat_map(fields::words) {
            self.no_store |= word.eq_ignore_ascii_case(b"no-store");
            self.no_cache |= word.eq_ignore_ascii_case(b"no-cache");
            self.private |= word.eq_ignore_ascii_case(b"private");
            if word.eq_ignore_ascii_case(b"max-age=0") {
                self.max_age.get_or_insert_default();
            }
        }
        self
    }

    /// Parses `CDN-Cache-Control`. Returns `None` if it is missing, empty or invalid.
    pub(crate) fn parse_targeted(headers: &HeaderMap) -> Option<Self> {
        headers.get(header::CDN_CACHE_CONTROL)?;
        let text = fields::joined(headers, header::CDN_CACHE_CONTROL, b",");
        let (members, mut directives) =
            (sfv::Parser::new(&text).parse::<Dictionary>().ok()?, Self::default());
        for (name, member) in &members {
            let (name, ListEntry::Item(item)) = (name.as_str().as_bytes(), member) else { continue };
            if let Some(duration) = directives.duration(name) {
                *duration = Some(seconds(i64::from(item.bare_item.as_integer()?).try_into().unwrap_or(0)));
            } else if let Some(flag) = directives.flag(name) {
                *flag = !matches!(item.bare_item, BareItem::Boolean(false));
            }
        }
        (!members.is_empty()).then_some(directives)
    }

    fn duration(&mut self, name: &[u8]) -> Option<&mut Option<Duration>> {
        match name {
            b"max-age" => Some(&mut self.max_age),
            b"s-maxage" => Some(&mut self.s_maxage),
            b"stale-while-revalidate" => Some(&mut self.stale_while_revalidate),
            b"stale-if-error" => Some(&mut self.stale_if_error),
            _ => None,
        }
    }

    fn flag(&mut self, name: &[u8]) -> Option<&mut bool> {
        match name {
            b"no-store" => Some(&mut self.no_store),
            b"no-cache" => Some(&mut self.no_cache),
            b"private" => Some(&mut self.private),
            b"public" => Some(&mut self.public),
            b"must-revalidate" => Some(&mut self.must_revalidate),
            b"proxy-revalidate" => Some(&mut self.proxy_revalidate),
            b"must-understand" => Some(&mut self.must_understand),
            _ => None,
        }
    }
}

/// Converts a number of seconds in a field.
pub(crate) fn seconds(number: u64) -> Duration {
    Duration::from_secs(number.min(MAX_SECONDS))
}
