//! The TLS options of a connection string, which `tokio-postgres` does not know.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

/// The names of the TLS options. The variable of each is `PG` and the name in upper case.
pub(crate) const TLS_OPTIONS: [&str; 4] = ["sslmode", "sslrootcert", "sslcert", "sslkey"];

/// A connection string of libpq, divided into its TLS options and the rest.
#[derive(Default)]
pub(crate) struct ConnectionString {
    /// The last value of each TLS option.
    pub(crate) tls: BTreeMap<&'static str, String>,
    /// The string without these options. It also has all malformed parts, so that its parser reports them.
    pub(crate) rest: String,
}

impl ConnectionString {
    /// Divides a URL, or a list like `host=db sslmode='require'`.
    pub(crate) fn new(text: &str) -> Self {
        let mut divided = Self::default();
        if text.starts_with("postgres://") || text.starts_with("postgresql://") {
            divided.add_url(text);
        } else {
            divided.add_list(text);
        }
        divided
    }

    fn add_url(&mut self, url: &str) {
        // A password can contain a question mark.
        let host = url.find('@').unwrap_or_default();
        let query = url.match_indices('?').map(|(index, _)| index).find(|index| *index > host);
        let (start, query) = url.split_at(query.map_or(url.len(), |index| index + 1));
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let is_other = |option: &&str| {
            !option.split_once('=').is_some_and(|(name, value)| self.take(&decode(name), decode(value)))
        };
        let others: Vec<&str> = query.split('&').filter(is_other).collect();
        self.rest = format!("{start}{}", others.join("&"));
    }

    fn add_list(&mut self, mut list: &str) {
        while let Some((name, after)) = list.split_once('=')
            && let Some((value, next)) = split_value(after.trim_start())
        {
            if !self.take(name.trim(), value) {
                self.rest.push_str(list.strip_suffix(next).unwrap_or_default());
                self.rest.push(' ');
            }
            list = next;
        }
        self.rest.push_str(list);
    }

    /// Keeps an option if it is one for TLS, and returns whether it is.
    fn take(&mut self, name: &str, value: String) -> bool {
        let name = TLS_OPTIONS.into_iter().find(|known| *known == name);
        name.map(|name| self.tls.insert(name, value)).is_some()
    }
}

/// Returns the value at the start of a text, without quotes and escapes, and the text after it. Returns `None` if a quote
/// is not closed.
fn split_value(text: &str) -> Option<(String, &str)> {
    let is_quoted = text.starts_with('\'');
    let (mut letters, mut value) = (text.strip_prefix('\'').unwrap_or(text).chars(), String::new());
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => value.extend(letters.next()),
            '\'' if is_quoted => return Some((value, letters.as_str())),
            _ if letter.is_whitespace() && !is_quoted => return Some((value, letters.as_str())),
            _ => value.push(letter),
        }
    }
    (!is_quoted).then_some((value, ""))
}

#[cfg(test)]
mod tests {
    use tokio_postgres::Config;

    use super::*;

    #[test]
    fn tls_options_are_taken_from_lists_and_urls() {
        let rows = [
            (r"host=db sslmode = verify-ca user=u sslrootcert='/a b\'c'", "host=db user=u"),
            (r"sslmode=allow sslrootcert=/a\ b'c host=db sslmode='verify-ca'", "host=db"),
            (
                r"password='x sslmode=disable' sslmode=verify-ca sslrootcert=/a\ b'c",
                "password='x sslmode=disable'",
            ),
            (
                "postgres://u:p?w@db/pop?sslmode=verify-ca&port=7&sslrootcert=%2Fa%20b'c",
                "postgres://u:p?w@db/pop?port=7",
            ),
            ("postgresql://db?sslrootcert=/a%20b'c&sslmode=verify-ca", "postgresql://db"),
        ];
        for (text, rest) in rows {
            let divided = ConnectionString::new(text);
            let expected = [("sslmode", "verify-ca".to_owned()), ("sslrootcert", "/a b'c".to_owned())];
            assert_eq!(divided.tls, expected.into(), "{text}");
            assert_eq!(divided.rest.parse::<Config>().unwrap(), rest.parse::<Config>().unwrap(), "{text}");
        }
    }

    #[test]
    fn malformed_and_unknown_options_stay_errors() {
        for text in ["host=db sslmode='require", "host db sslmode=require", "sslcrl=a", "postgres://db?ssl"] {
            assert!(ConnectionString::new(text).rest.parse::<Config>().is_err(), "{text}");
        }
    }
}
