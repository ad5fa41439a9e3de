//! The URL that a follower offers to the publisher of a site, and which of these URLs the publisher accepts.

use std::net::IpAddr;

use pop_net::{PeerId, ip_address};
use pop_task::limiter::is_loopback_host;
use pop_upstream::BaseUrl;
use url::{Host, Url};

use crate::node::NodeState;

/// The reason why browsers are not sent to a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum AddressError {
    #[error("its URL is not a public HTTPS name")]
    NotPublic,
    #[error("its name is in the domain of the site, whose cookies it could set")]
    SameDomain,
}

/// Returns the URL at which the visitors of a site reach this node's blocks. A site below `localhost` has visitors only on its own
/// machine, and gets the plain gateway.
pub(crate) fn own_gateway(node: &NodeState, site: &str) -> Option<String> {
    let urls = node.gateway.get().filter(|_| !node.settings.borrow().serves_only_hosts())?;
    if is_loopback_host(site) {
        // At `localhost`, the gateway redirects to subdomains.
        return Some(urls.http.replace("localhost", "127.0.0.1"));
    }
    let mut url = Url::parse(urls.https.as_ref()?).ok()?;
    let domains = node.settings.borrow().domains.clone();
    let is_usable = |name: &String| {
        let is_name =
            name.parse::<IpAddr>().is_err() && !name.contains(['*', '[']) && !is_loopback_host(name);
        is_name && !node.host_names.borrow().contains(name)
    };
    let name = url.host_str().map(str::to_owned).into_iter().chain(domains).find(is_usable)?;
    url.set_host(Some(&name)).ok()?;
    origin(url.as_str())
}

/// Returns the origin of a URL, as a browser writes it.
fn origin(url: &str) -> Option<String> {
    Some(Url::parse(url).ok()?.origin().ascii_serialization())
}

/// Returns whether a peer is connected directly through loopback.
pub(super) async fn is_on_this_machine(node: &NodeState, peer: &PeerId) -> bool {
    let peers = node.net.peers().await.unwrap_or_default();
    let mut direct = peers.iter().filter(|known| known.peer == *peer && !known.is_relayed);
    direct.any(|known| known.addresses.iter().filter_map(ip_address).any(|address| address.is_loopback()))
}

/// Checks the URL that a follower of a site has sent. The addresses of a name are checked at each request.
pub(super) fn check(site: &str, text: &str, is_on_this_machine: bool) -> Result<BaseUrl, AddressError> {
    let url = Url::parse(text).ok().filter(|_| origin(text).as_deref() == Some(text));
    let url = url.ok_or(AddressError::NotPublic)?;
    match url.host() {
        Some(Host::Ipv4(address))
            if address.is_loopback() && is_loopback_host(site) && is_on_this_machine => {}
        Some(Host::Domain(name))
            if url.scheme() == "https" && !name.ends_with('.') && !is_loopback_host(name) =>
        {
            let domain = site.strip_prefix("www.").unwrap_or(site);
            let is_below =
                |name: &str, parent: &str| name.strip_suffix(parent).is_some_and(|rest| rest.ends_with('.'));
            if name == domain || is_below(name, domain) || is_below(site, name) {
                return Err(AddressError::SameDomain);
            }
        }
        Some(_) | None => return Err(AddressError::NotPublic),
    }
    text.parse().map_err(|_| AddressError::NotPublic)
}

#[cfg(test)]
mod tests {
    use super::AddressError::{NotPublic, SameDomain};
    use super::*;

    #[test]
    fn only_a_public_https_name_outside_the_site_is_accepted() {
        let cases = [
            ("https://cache.alice.example", None),
            ("https://cache.alice.example:8443", None),
            ("https://myfilms.example", None),
            ("http://cache.alice.example", Some(NotPublic)),
            ("https://cache.alice.example/path", Some(NotPublic)),
            ("https://user@cache.alice.example", Some(NotPublic)),
            ("https://11.0.0.1", Some(NotPublic)),
            ("https://[::1]", Some(NotPublic)),
            ("http://127.0.0.1:8080", Some(NotPublic)),
            ("https://a.localhost", Some(NotPublic)),
            ("https://cdn.films.example.", Some(NotPublic)),
            ("https://films.example", Some(SameDomain)),
            ("https://www.films.example:8443", Some(SameDomain)),
            ("https://cdn.films.example", Some(SameDomain)),
        ];
        for (url, expected) in cases {
            assert_eq!(check("www.films.example", url, true).err(), expected, "{url}");
        }
        let local = |is_near| check("films.localhost", "http://127.0.0.1:8080", is_near).err();
        assert_eq!([local(true), local(false)], [None, Some(NotPublic)]);
    }
}
