//! The choice of the proxy for a server.

use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use pop_config::OriginProxy;
use pop_task::limiter::is_loopback_host;

/// The proxies of the setting `origin_proxy`.
#[derive(Default)]
pub(crate) struct Proxies {
    pub(crate) setting: Option<OriginProxy>,
    matcher: Option<Matcher>,
}

impl Proxies {
    pub(crate) fn new(setting: Option<OriginProxy>) -> Self {
        let matcher = match &setting {
            Some(OriginProxy::Url(url)) => Some(Matcher::builder().all(url).build_lossy()),
            Some(OriginProxy::Environment) => Some(from_variables(|name| std::env::var(name).ok())),
            _ => None,
        };
        Self { setting, matcher }
    }

    pub(super) const fn has_any(&self) -> bool {
        self.matcher.is_some()
    }

    /// Returns the proxy for a URL. That of this machine has none, because a proxy would take it for its own.
    pub(crate) fn find(&self, url: &Uri) -> Option<Intercept> {
        self.matcher.as_ref()?.intercept(url).filter(|_| !url.host().is_some_and(is_loopback_host))
    }
}

fn from_variables(read: impl Fn(&str) -> Option<String>) -> Matcher {
    let get = |name: &str| {
        let value = read(name).filter(|value| !value.is_empty()).or_else(|| read(&name.to_lowercase()));
        value.unwrap_or_default().trim().to_owned()
    };
    // Other programs also accept wildcards, ports and spaces in this list.
    let exceptions = get("NO_PROXY").replace("*.", ".");
    let hosts = exceptions.split([',', ' ']).map(|host| match host.split_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    });
    let hosts = hosts.collect::<Vec<_>>().join(",");
    Matcher::builder()
        .all(get("ALL_PROXY"))
        .http(get("HTTP_PROXY"))
        .https(get("HTTPS_PROXY"))
        .no(hosts)
        .build_lossy()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variables_choose_by_scheme_and_host() {
        let matcher = from_variables(|name| match name {
            "https_proxy" => Some("me:secret@proxy.example:3128\n".to_owned()),
            "NO_PROXY" => Some("*.a.example, b.example:5000 10.0.0.0/8".to_owned()),
            _ => None,
        });
        let proxies = Proxies { setting: None, matcher: Some(matcher) };
        assert_eq!(
            proxies.find(&"https://c.example".parse().unwrap()).unwrap().uri(),
            "http://proxy.example:3128/"
        );
        for url in [
            "http://c.example",
            "https://x.a.example",
            "https://b.example:5000",
            "https://10.1.1.1",
            "https://localhost",
        ] {
            assert!(proxies.find(&url.parse().unwrap()).is_none(), "{url}");
        }
    }
}
