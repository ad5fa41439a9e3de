//! The kinds of origins. A new kind is a variant here, and its way to send a request in `origin`.

use std::borrow::Cow;

use http::{Method, StatusCode, Uri};
use pop_config::{Zone, ZonePolicy, socket_path};

use crate::key::without_query;
use crate::mirror::Mirror;
use crate::rules::segments::Ambiguity;
use crate::rules::{bucket, location, segments};

/// The kind of the origins of a zone.
#[derive(Debug)]
pub(crate) enum Source {
    /// Web servers, which get the requests of clients.
    Http,
    /// Private S3 buckets, which get signed requests for objects.
    Bucket,
    /// Registries, hubs or indexes, whose protocol the zone knows.
    Mirror(Mirror),
}

impl Source {
    pub(crate) fn new(zone: &Zone, policy: &ZonePolicy) -> Self {
        match Mirror::new(zone, policy) {
            Some(mirror) => Self::Mirror(mirror),
            None if policy.s3 => Self::Bucket,
            None => Self::Http,
        }
    }

    pub(crate) const fn as_mirror(&self) -> Option<&Mirror> {
        match self {
            Self::Mirror(mirror) => Some(mirror),
            Self::Http | Self::Bucket => None,
        }
    }

    /// Returns whether the origin gets requests with this method.
    pub(crate) fn allows(&self, method: &Method) -> bool {
        match self {
            Self::Http => true,
            Self::Bucket => matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS),
            Self::Mirror(_) => matches!(*method, Method::GET | Method::HEAD | Method::POST),
        }
    }

    /// Returns whether a header of a client is kept from the origin. A mirror builds its requests itself.
    pub(crate) fn drops_header(&self, name: &str) -> bool {
        match self {
            Self::Bucket => !bucket::is_forwarded(name),
            Self::Http | Self::Mirror(_) => false,
        }
    }

    pub(crate) const fn is_http(&self) -> bool {
        matches!(self, Self::Http)
    }

    /// Returns whether a status says that the origin limits this node. A web server may limit only one client.
    pub(crate) fn is_limited_by(&self, status: StatusCode) -> bool {
        status == StatusCode::TOO_MANY_REQUESTS && matches!(self, Self::Mirror(_))
    }

    /// Returns what replaces a target in its key, if other targets name the same content.
    pub(crate) fn shared_key(&self, target: &str, separates_repositories: bool) -> Option<String> {
        self.as_mirror()?.key(target, separates_repositories)
    }

    /// Returns whether the response for a target is stored although the origin gives it only to the node's login.
    pub(crate) fn is_private(&self, target: &str) -> bool {
        self.as_mirror().is_some_and(|mirror| mirror.is_private(target))
    }

    /// Returns the URL at an origin for a path with its query, unless the origin could resolve it to one outside of `base`,
    /// the path of the zone.
    pub(crate) fn url_at(&self, origin: &str, base: &str, target: &str) -> Option<Uri> {
        let rest = target.strip_prefix(base)?;
        match self {
            Self::Http => {
                let origin = web_url(origin);
                let folder = location::split_origin(origin).path;
                [origin.strip_suffix(folder)?, &target_in(folder, base, target)?].concat().try_into().ok()
            }
            Self::Bucket => bucket::object_url(origin, rest),
            Self::Mirror(mirror) => mirror.url_at(origin, target)?.parse().ok(),
        }
    }
}

/// Moves a target from `base`, the path of its zone, to the folder of a web server, unless it could leave that.
pub(super) fn target_in<'a>(folder: &str, base: &str, target: &'a str) -> Option<Cow<'a, str>> {
    let rest = target.strip_prefix(base)?;
    if folder.is_empty() && base == "/" {
        return Some(target.into());
    }
    let may_leave = !folder.is_empty() && segments::ambiguity(without_query(rest)) == Ambiguity::Parent;
    (!may_leave).then(|| [folder, "/", rest].concat().into())
}

/// Returns the URL by which an origin knows itself. One behind a Unix socket is `localhost`.
pub(crate) fn web_url(origin: &str) -> &str {
    if socket_path(origin).is_some() { "http://localhost" } else { origin }
}
