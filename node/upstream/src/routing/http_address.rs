//! Conversion of the addresses in provider records to URLs.

use percent_encoding::percent_decode_str;

use crate::BaseUrl;

/// Returns the URL of a gateway from an address in a provider record: a URL, or a multiaddr such as
/// `/dns/gateway.example/tcp/443/https`, which can end in `/p2p/PEER` and `/http-path/PATH`. Returns `None` for all
/// other addresses.
pub fn parse_gateway_address(address: &str) -> Option<BaseUrl> {
    if !address.starts_with('/') {
        return address.parse().ok();
    }
    let parts: Vec<&str> = address.split('/').skip(1).collect();
    let (host, rest) = match parts.as_slice() {
        ["dns" | "dns4" | "dns6" | "ip4", host, rest @ ..] => ((*host).to_owned(), rest),
        ["ip6", host, rest @ ..] => (format!("[{host}]"), rest),
        _ => return None,
    };
    let (port, rest) = match rest {
        ["tcp", port, rest @ ..] => (format!(":{port}"), rest),
        rest => (String::new(), rest),
    };
    let (scheme, rest) = match rest {
        ["https", rest @ ..] | ["tls", "http", rest @ ..] | ["tls", "sni", _, "http", rest @ ..] => {
            ("https", rest)
        }
        ["http", rest @ ..] => ("http", rest),
        _ => return None,
    };
    // The peer ID is not needed, because blocks are verified. The specification of `http-path` puts the path after it, and
    // programs that append a peer ID put it last.
    let path = match rest {
        [] | ["p2p", _] => "",
        ["http-path", path] | ["p2p", _, "http-path", path] | ["http-path", path, "p2p", _] => path,
        _ => return None,
    };
    let path = percent_decode_str(path).decode_utf8().ok()?;
    format!("{scheme}://{host}{port}/{}", path.trim_start_matches('/')).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_addresses_are_converted_and_others_skipped() {
        for (address, url) in [
            ("https://gateway.example/", Some("https://gateway.example")),
            ("/dns4/gateway.example/tcp/443/https", Some("https://gateway.example")),
            ("/dns/gateway.example/tcp/8443/tls/http", Some("https://gateway.example:8443")),
            ("/dns/gateway.example/https", Some("https://gateway.example")),
            ("/ip4/192.0.2.1/tcp/8080/http", Some("http://192.0.2.1:8080")),
            ("/ip6/2001:db8::1/tcp/80/http", Some("http://[2001:db8::1]")),
            ("/ip4/192.0.2.1/tcp/4001", None),
            ("/ip4/192.0.2.1/udp/4001/quic-v1", None),
            ("/dns/a b/tcp/1/http", None),
            ("ftp://gateway.example", None),
        ] {
            assert_eq!(
                parse_gateway_address(address).map(|url| url.to_string()).as_deref(),
                url,
                "{address}"
            );
        }
    }

    #[test]
    fn a_path_is_kept_and_a_peer_id_is_ignored() {
        let peer = "/p2p/12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA";
        for (end, path) in [
            ("PEER", Some("")),
            ("/http-path/cache", Some("/cache")),
            ("/http-path/%2Fa%2Fb%2F", Some("/a/b")),
            ("/http-path/a%2520b%252Fc", Some("/a%20b%2Fc")),
            ("PEER/http-path/a%2Fb", Some("/a/b")),
            ("/http-path/a%2FbPEER", Some("/a/b")),
            ("/http-path/%2F%2F10.0.0.1", Some("/10.0.0.1")),
            ("/http-path/%4010.0.0.1", Some("/@10.0.0.1")),
            ("/http-path/a%3Fquery", None),
            ("/http-path/a%23fragment", None),
            ("/http-path/%FF", None),
            ("/http-path", None),
            ("PEER/p2p-circuit", None),
        ] {
            let address = format!("/dns/gateway.example/tcp/443/tls/http{}", end.replace("PEER", peer));
            let expected = path.map(|path| format!("https://gateway.example{path}"));
            assert_eq!(parse_gateway_address(&address).map(|url| url.to_string()), expected, "{address}");
        }
    }
}
