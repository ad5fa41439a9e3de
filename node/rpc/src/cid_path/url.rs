//! Parsing of content URLs: `ipfs://CID/path` and URLs of any gateway.

use percent_encoding::percent_decode_str;
use pop_units::name;

use super::{CidPath, ParseCidError, parse_cid, truncate_for_error};

/// Parses the URL of content on a gateway. A missing scheme means `https`; query and fragment are ignored.
pub(super) fn parse(text: &str) -> Result<CidPath, ParseCidError> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("https", text));
    let rest = rest.split(['?', '#']).next().unwrap_or_default();
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    match scheme.to_ascii_lowercase().as_str() {
        "ipfs" => parse_content_path(host, path),
        "ipns" => Err(ParseCidError::Ipns(truncate_for_error(text))),
        "http" | "https" => parse_gateway_url(text, host, path),
        _ => Err(ParseCidError::NoContent(truncate_for_error(text))),
    }
}

/// Parses `https://CID.ipfs.HOST/path` or `https://HOST/ipfs/CID/path`.
fn parse_gateway_url(text: &str, host: &str, path: &str) -> Result<CidPath, ParseCidError> {
    let host = host.rsplit('@').next().unwrap_or_default();
    let mut labels = host.split('.');
    let (kind, cid, rest) = match (labels.next(), labels.next()) {
        (Some(cid), Some(kind @ ("ipfs" | "ipns"))) => (kind, cid, path),
        _ => {
            let (kind, rest) = path.split_once('/').unwrap_or((path, ""));
            let (cid, rest) = rest.split_once('/').unwrap_or((rest, ""));
            (kind, cid, rest)
        }
    };
    match kind {
        "ipfs" => parse_content_path(cid, rest),
        "ipns" => Err(ParseCidError::Ipns(truncate_for_error(text))),
        _ => Err(ParseCidError::NoContent(truncate_for_error(text))),
    }
}

/// Returns the path `/ipns/NAME/…` for a text that [`CidPath`] has recognized as a path or a URL with an IPNS name.
pub(crate) fn ipns_path(text: &str) -> Option<String> {
    let text = text.trim_start().trim_end_matches(['\r', '\n']);
    if text.starts_with("/ipns/") {
        return Some(text.to_owned());
    }
    let (scheme, rest) = text.split_once("://")?;
    let rest = rest.split(['?', '#']).next()?;
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let path = match host.rsplit('@').next()?.split_once(".ipns.") {
        _ if scheme.eq_ignore_ascii_case("ipns") => rest.to_owned(),
        // In one label, a domain has `-` for a dot and `--` for a dash.
        Some((label, _)) if !label.contains('.') => {
            let parts: Vec<String> = label.split("--").map(|part| part.replace('-', ".")).collect();
            format!("{}/{path}", parts.join("-"))
        }
        Some(_) | None => path.strip_prefix("ipns/")?.to_owned(),
    };
    Some(format!("/ipns/{}", name::to_text(&percent_decode_str(&path).collect::<Vec<u8>>())))
}

/// Parses a CID and a percent-encoded path below it.
fn parse_content_path(cid: &str, path: &str) -> Result<CidPath, ParseCidError> {
    let cid = parse_cid(cid)?;
    let path = path.strip_suffix('/').unwrap_or(path);
    if path.is_empty() {
        return Ok(cid.into());
    }
    let decoded = |segment: &str| {
        let bytes: Vec<u8> = percent_decode_str(segment).collect();
        name::to_text(&bytes).into_owned()
    };
    CidPath::new(cid, path.split('/').map(decoded).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi";

    #[test]
    fn pasted_urls_parse_as_content_paths() {
        let cases = [
            ("https://dweb.link/ipfs/ROOT", ""),
            ("https://ipfs.io/ipfs/ROOT/a/b%20c.txt?filename=x&download=true#top", "a/b c.txt"),
            ("https://ROOT.ipfs.dweb.link/", ""),
            ("HTTPS://ROOT.ipfs.dweb.link/a/%C3%A9", "a/é"),
            ("http://ROOT.ipfs.localhost:8080/a?format=car", "a"),
            ("http://me:secret@127.0.0.1:8080/ipfs/ROOT/a/", "a"),
            ("http://[::1]:8080/ipfs/ROOT", ""),
            ("ipfs://ROOT/100%25", "100%"),
            ("dweb.link/ipfs/ROOT/a", "a"),
            ("dweb.link/ipfs/ROOT/caf%E9", "caf\u{10ffe9}"),
            ("ROOT.ipfs.localhost:8080/a", "a"),
            ("/ipfs/ROOT/100%25", "100%25"),
            ("  ROOT/a\n", "a"),
        ];
        for (text, path) in cases {
            let read: CidPath = text.replace("ROOT", ROOT).parse().unwrap_or_else(|e| panic!("{text}: {e}"));
            assert_eq!((read.cid.to_string().as_str(), read.path.join("/").as_str()), (ROOT, path), "{text}");
        }
    }

    #[test]
    fn unsupported_urls_have_distinct_errors() {
        let read = |text: &str| text.replace("ROOT", ROOT).parse::<CidPath>();
        for text in ["ipns://en.wikipedia-on-ipfs.org", "/ipns/x.org/a", "https://dweb.link/ipns/x.org"] {
            assert!(matches!(read(text), Err(ParseCidError::Ipns(_))), "{text}");
        }
        for text in ["https://example.org/a", "ftp://host/ipfs/ROOT", "https://", "magnet://x"] {
            assert!(matches!(read(text), Err(ParseCidError::NoContent(_))), "{text}");
        }
        for text in ["https://h/ipfs/hello", "ipfs://hello/a", "https://hello.ipfs.dweb.link"] {
            assert!(matches!(read(text), Err(ParseCidError::NoCid { .. })), "{text}");
        }
        for text in ["ipfs://ROOT/%2e%2e/a", "ipfs://ROOT/a%2Fb", "ipfs://ROOT/%00"] {
            assert!(matches!(read(text), Err(ParseCidError::BadSegment(_))), "{text}");
        }
    }
}
