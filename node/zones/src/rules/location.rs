//! `Location`, `Content-Location` and the paths of cookies: URLs of the origin become those of the zone.
//!
//! Clients may be unable to reach the origin, and would bypass the cache.

use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use pop_config::Zone;

/// The parts of an origin's URL.
pub(crate) struct OriginUrl<'a> {
    is_https: bool,
    /// The host, with a port unless that is the default.
    authority: &'a str,
    /// The path without a slash at its end.
    pub(crate) path: &'a str,
}

/// The request whose response is rewritten.
#[derive(Clone, Copy)]
pub(crate) struct Visit<'a> {
    pub(crate) zone: &'a Zone,
    /// The host that the client has asked for, unless the zone applies to every host.
    pub(crate) name: Option<&'a str>,
    /// The URL of the origin that has answered.
    pub(crate) origin: &'a str,
    /// The name that it has got in `Host`, if that is neither its own nor the client's.
    pub(crate) host: Option<&'a str>,
    pub(crate) method: &'a Method,
    pub(crate) target: &'a str,
    pub(crate) is_https: bool,
    /// Whether the origin is an application, which usually knows its public URL.
    pub(crate) is_app: bool,
}

/// Splits the URL of an origin, which is normalized.
pub(crate) fn split_origin(origin: &str) -> OriginUrl<'_> {
    let (scheme, rest) = origin.split_once("://").unwrap_or_default();
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    OriginUrl { is_https: scheme == "https", authority, path }
}

/// Rewrites the headers of a response that point into the origin.
pub(crate) fn rewrite(visit: Visit<'_>, status: StatusCode, headers: &mut HeaderMap) {
    // An application can send a client to the same URL after a form, or with a cookie.
    let is_final = match status.as_u16() {
        301 | 308 => true,
        302 | 303 | 307 => {
            (visit.method.is_safe() || status == StatusCode::TEMPORARY_REDIRECT)
                && !headers.contains_key(header::SET_COOKIE)
        }
        _ => false,
    };
    for (name, is_final) in [(header::LOCATION, is_final), (header::CONTENT_LOCATION, false)] {
        let url = headers.get(&name).and_then(|url| to_zone(visit, url.as_bytes(), is_final));
        if let Some(url) = url.and_then(|url| HeaderValue::try_from(url).ok()) {
            headers.insert(name, url);
        }
    }
    if let header::Entry::Occupied(mut cookies) = headers.entry(header::SET_COOKIE) {
        for cookie in cookies.iter_mut() {
            if let Some(Ok(moved)) = move_cookie(visit, cookie.as_bytes()).map(HeaderValue::try_from) {
                *cookie = moved;
            }
        }
    }
}

/// Returns a cookie with a path of the zone, if its path lies below that of the origin's URL. No client would send it back.
fn move_cookie(visit: Visit<'_>, cookie: &[u8]) -> Option<Vec<u8>> {
    let folder = split_origin(visit.origin).path;
    let own = visit.zone.path().trim_end_matches('/');
    if folder == own {
        return None;
    }
    let mut attributes: Vec<&[u8]> = cookie.split(|byte| *byte == b';').collect();
    let paths = attributes.iter().enumerate().skip(1);
    let mut paths = paths.filter_map(|(at, attribute)| Some((at, strip(attribute.trim_ascii(), "path=")?)));
    let (at, path) = paths.next_back()?;
    let rest =
        path.strip_prefix(folder.as_bytes()).filter(|rest| matches!(rest.first(), None | Some(b'/')))?;
    // The origin knows the zone's path, which lies below its own.
    if own.starts_with(folder) && path.starts_with(own.as_bytes()) {
        return None;
    }
    if folder.is_empty() && !is_near_request(visit, path) {
        return None;
    }
    let root = if own.is_empty() && rest.is_empty() { "/" } else { "" };
    let moved = [b" Path=", own.as_bytes(), rest, root.as_bytes()].concat();
    attributes[at] = &moved;
    Some(attributes.join(&b';'))
}

/// Returns whether a path begins with the same segment as the request that the origin has got, and not as the zone's path. Any
/// other may be meant for another application of the host.
fn is_near_request(visit: Visit<'_>, path: &[u8]) -> bool {
    fn first_segment(path: &[u8]) -> Option<&[u8]> {
        path.split(|byte| matches!(byte, b'/' | b'?')).find(|segment| !segment.is_empty())
    }
    let asked = visit.target.strip_prefix(visit.zone.path()).unwrap_or_default();
    let first = first_segment(path);
    first.is_some()
        && first == first_segment(asked.as_bytes())
        && first != first_segment(visit.zone.path().as_bytes())
}

/// Returns whether a path from an origin without a folder is one of the zone already. `rest` lacks its first slash.
fn lies_in_zone(visit: Visit<'_>, rest: &[u8]) -> bool {
    let own = visit.zone.path().trim_matches('/');
    let begins_with_own = |path: &[u8]| {
        path.strip_prefix(own.as_bytes())
            .is_some_and(|after| matches!(after.first(), None | Some(b'/' | b'?' | b'#')))
    };
    // A server of files can have a folder with the name of the zone's path.
    let asked = visit.target.strip_prefix(visit.zone.path()).unwrap_or_default();
    !own.is_empty() && begins_with_own(rest) && (visit.is_app || !begins_with_own(asked.as_bytes()))
}

/// Returns the URL in the zone, or `None` if a URL stays. `is_final` says that the same request would be redirected again.
fn to_zone(visit: Visit<'_>, url: &[u8], is_final: bool) -> Option<Vec<u8>> {
    let origin = split_origin(visit.origin);
    let schemes = [("https://", Some(true), ":443"), ("http://", Some(false), ":80"), ("//", None, "")];
    let absolute =
        schemes.into_iter().find_map(|(scheme, is_https, port)| Some((strip(url, scheme)?, is_https, port)));
    let (rest, is_https) = match absolute {
        Some((rest, is_https, port)) => {
            // nginx puts the name in `Host` before the port on which it listens.
            let with_own_port = || {
                let port = origin.authority.rsplit_once(':')?.1;
                strip(strip(strip(rest, visit.host.or(visit.name)?)?, ":")?, port)
            };
            let rest =
                strip(rest, origin.authority).or_else(with_own_port).or_else(|| strip(rest, visit.host?))?;
            (strip(rest, port).unwrap_or(rest), is_https)
        }
        None => (url, None),
    };
    let is_bare = absolute.is_some() && matches!(rest.first(), None | Some(b'?' | b'#'));
    let rest = if is_bare && origin.path.is_empty() {
        rest
    } else {
        rest.strip_prefix(origin.path.as_bytes())?.strip_prefix(b"/")?
    };
    // Browsers take a path that begins with two slashes for a host.
    if matches!(rest.first(), Some(b'/' | b'\\' | b'\t')) {
        return None;
    }
    let base = if origin.path.is_empty() && lies_in_zone(visit, rest) { "/" } else { visit.zone.path() };
    let target = [base.as_bytes(), rest].concat();
    if !is_final || target != visit.target.as_bytes() {
        return Some(target);
    }
    // A redirect to itself can only be meant to change the scheme, and as a path it would never end.
    match is_https {
        Some(true) if !visit.is_https => Some([b"https://", visit.name?.as_bytes(), &target].concat()),
        Some(is_https) if is_https != origin.is_https => None,
        Some(_) | None => Some(target),
    }
}

/// Removes a prefix in upper or lower case.
fn strip<'a>(text: &'a [u8], prefix: &str) -> Option<&'a [u8]> {
    let (start, rest) = text.split_at_checked(prefix.len())?;
    start.eq_ignore_ascii_case(prefix.as_bytes()).then_some(rest)
}
