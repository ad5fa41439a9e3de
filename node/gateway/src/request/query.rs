//! Parsing of URL queries.

use crate::request::content_request::QueryParameters;

/// Parses the known parameters of a query. If a parameter is repeated, the first value applies.
pub(crate) fn parse_query(raw: Option<&str>) -> QueryParameters {
    let mut query = QueryParameters { raw: raw.map(str::to_owned), ..QueryParameters::default() };
    let mut seen = Vec::new();
    for (name, value) in form_urlencoded::parse(raw.unwrap_or_default().as_bytes()) {
        if seen.contains(&name) {
            continue;
        }
        set_parameter(&mut query, &name, &value);
        // Unknown names are not recorded, so that a client cannot exhaust the memory.
        if NAMES.contains(&name.as_ref()) {
            seen.push(name);
        }
    }
    query
}

/// The names of the known parameters.
const NAMES: [&str; 12] = [
    "format",
    "filename",
    "download",
    "page",
    "dag-scope",
    "entity-bytes",
    "car-version",
    "car-order",
    "car-dups",
    "uri",
    "go-get",
    "root",
];

/// Sets a query parameter. Unknown names are ignored.
fn set_parameter(query: &mut QueryParameters, name: &str, value: &str) {
    let text = || (!value.is_empty()).then(|| value.to_owned());
    match name {
        "format" => query.format = text(),
        "filename" => query.filename = text().as_deref().map(decode_file_name),
        "download" => query.download = value == "true" || value == "1",
        "page" => query.page = value.parse().ok(),
        "dag-scope" => query.dag_scope = Some(value.to_owned()),
        "entity-bytes" => query.entity_bytes = Some(value.to_owned()),
        "car-version" => query.car_version = Some(value.to_owned()),
        "car-order" => query.car_order = Some(value.to_owned()),
        "car-dups" => query.car_dups = Some(value.to_owned()),
        "uri" => query.uri = text(),
        "go-get" => query.go_get = value == "1",
        "root" => query.root = value.parse().ok(),
        _ => {}
    }
}

/// Decodes a `filename` parameter that has already been decoded once. Only escapes of non-ASCII characters are decoded,
/// because others may be part of the file's name.
pub(crate) fn decode_file_name(value: &str) -> String {
    let mut name = String::new();
    let mut rest = value;
    while let Some(at) = rest.find('%') {
        let run = rest.as_bytes()[at..].chunks(3).map_while(escaped_byte).collect::<Vec<_>>();
        let len = 3 * run.len();
        name.push_str(&rest[..at]);
        match std::str::from_utf8(&run) {
            Ok(text) if len > 0 => name.push_str(text),
            _ => name.push_str(&rest[at..at + len.max(1)]),
        }
        rest = &rest[at + len.max(1)..];
    }
    name + rest
}

/// Returns the byte that an escape such as `%C5` encodes; `None` if it is an ASCII character.
fn escaped_byte(escape: &[u8]) -> Option<u8> {
    let [b'%', high, low] = escape else { return None };
    let digit = |digit: u8| char::from(digit).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    let byte = digit(*high)? * 16 + digit(*low)?;
    (!byte.is_ascii()).then_some(byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_repeated_parameters_counts() {
        let query = parse_query(Some("format=raw&format=car&filename=a&filename=b&page=2&page=3"));
        assert_eq!(query.format.as_deref(), Some("raw"));
        assert_eq!(query.filename.as_deref(), Some("a"));
        assert_eq!(query.page, Some(2));
        assert_eq!(parse_query(Some("format=&format=car")).format, None);
    }

    #[test]
    fn parameters_are_decoded_once() {
        let query = parse_query(Some("filename=a%2520b+c%26&%66ormat=raw&x=%zz&&=&dag-scope="));
        assert_eq!(query.filename.as_deref(), Some("a%20b c&"));
        assert_eq!(query.format.as_deref(), Some("raw"));
        assert_eq!(query.dag_scope.as_deref(), Some(""));
    }

    #[test]
    fn flags_and_numbers_are_parsed_strictly() {
        let cases =
            [("download=true", true), ("download=1", true), ("download=false", false), ("download", false)];
        for (sent, expected) in cases {
            assert_eq!(parse_query(Some(sent)).download, expected, "{sent}");
        }
        assert!(parse_query(Some("go-get=1")).go_get);
        assert!(!parse_query(Some("go-get=0")).go_get);
        assert_eq!(parse_query(Some("page=-1")).page, None);
        assert_eq!(parse_query(None), QueryParameters::default());
    }
}
