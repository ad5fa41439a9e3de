//! DNS resolution with the current configuration of the system.
//!
//! Each network has its own DNS servers, but libp2p's transport reads their addresses only when it is created. So it is
//! created again when the configuration has changed.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::SystemTime;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use hickory_resolver::Resolver;
use hickory_resolver::config::ResolveHosts;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::rr::{Name, RData, Record};
use libp2p::core::transport::{Boxed, DialOpts, ListenerId, Transport, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, dns};

use crate::address::is_web_socket;

/// The file with the addresses of the DNS servers. On systems without it, the configuration is read once.
const SYSTEM_CONFIG: &str = "/etc/resolv.conf";

/// A libp2p transport that resolves the host names in addresses.
pub(super) struct DnsTransport<O> {
    inner: SharedTransport<O>,
    /// `None` until the first address with a host name is dialled.
    resolving: Option<dns::tokio::Transport<SharedTransport<O>>>,
    /// When [`SYSTEM_CONFIG`] was last modified before it was read.
    modified: Option<SystemTime>,
}

impl<O: 'static> DnsTransport<O> {
    pub(super) fn new(inner: Boxed<O>) -> Self {
        Self { inner: SharedTransport(Arc::new(Mutex::new(inner))), resolving: None, modified: None }
    }

    /// Reads the DNS configuration of the system again if it has changed. If that fails, the earlier one remains in
    /// use.
    fn update(&mut self) {
        let modified = std::fs::metadata(SYSTEM_CONFIG).and_then(|file| file.modified()).ok();
        if self.resolving.is_some() && self.modified == modified {
            return;
        }
        match dns::tokio::Transport::system(self.inner.clone()) {
            Ok(resolving) => (self.resolving, self.modified) = (Some(resolving), modified),
            Err(error) => tracing::warn!(%error, "cannot read the DNS configuration of the system"),
        }
    }
}

/// Asks the DNS servers of the system for TXT records. Their addresses are read each time, because they change with the
/// network. Cancel safe.
///
/// # Errors
/// No server answers. A host without records is no error.
pub async fn query_txt(host: &str) -> Result<Vec<Record>, NetError> {
    let mut builder = Resolver::builder_tokio()?;
    builder.options_mut().use_hosts_file = ResolveHosts::Never;
    builder.options_mut().cache_size = 0;
    // With the final dot, the search domains of the local network are not tried.
    match builder.build()?.txt_lookup(Name::from_ascii(format!("{host}."))?).await {
        Err(NetError::Dns(DnsError::NoRecordsFound(_))) => Ok(Vec::new()),
        lookup => Ok(lookup?.answers().to_vec()),
    }
}

/// Returns the TXT records among these, each with its strings joined.
pub fn texts(records: &[Record]) -> Vec<Vec<u8>> {
    let text = |record: &Record| {
        if let RData::TXT(text) = &record.data { Some(text.txt_data.concat()) } else { None }
    };
    records.iter().filter_map(text).collect()
}

/// Puts the name of a WebSocket server in front of its resolved address. The WebSocket transport takes the first host for TLS
/// and for the header `Host`, and [`DnsTransport`] connects to the second one.
pub(super) fn pin_host(address: Multiaddr, host: Option<String>) -> Multiaddr {
    let sni = address
        .iter()
        .find_map(|part| if let Protocol::Sni(name) = part { Some(name.into_owned()) } else { None });
    let Some(name) = sni.or(host).filter(|_| is_web_socket(&address)) else { return address };
    [Protocol::Dns(name.into())].into_iter().chain(address.iter().nth(1)).chain(&address).collect()
}

/// Returns whether an address contains a host name.
fn has_host_name(address: &Multiaddr) -> bool {
    address.iter().any(|part| {
        matches!(part, Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) | Protocol::Dnsaddr(_))
    })
}

impl<O: 'static> Transport for DnsTransport<O> {
    type Output = O;
    type Error = io::Error;
    type ListenerUpgrade = <Boxed<O> as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<O>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.inner.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        if let ["dns", "tcp", "ip4" | "ip6", ..] = address.protocol_stack().collect::<Vec<_>>()[..] {
            return self.inner.dial(address.iter().skip(2).collect(), options);
        }
        if !has_host_name(&address) {
            return self.inner.dial(address, options);
        }
        self.update();
        let Some(resolving) = &mut self.resolving else {
            return Err(TransportError::Other(io::Error::other("no DNS server is known")));
        };
        let dialling = resolving.dial(address, options).map_err(|error| error.map(io::Error::other))?;
        Ok(dialling.map_err(io::Error::other).boxed())
    }

    fn poll(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut self.inner).poll(context)
    }
}

/// A libp2p transport that several other transports use.
struct SharedTransport<O>(Arc<Mutex<Boxed<O>>>);

impl<O> Clone for SharedTransport<O> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<O> SharedTransport<O> {
    /// Locks the transport.
    fn lock(&self) -> MutexGuard<'_, Boxed<O>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<O> Transport for SharedTransport<O> {
    type Output = O;
    type Error = io::Error;
    type ListenerUpgrade = <Boxed<O> as Transport>::ListenerUpgrade;
    type Dial = <Boxed<O> as Transport>::Dial;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.lock().listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.lock().remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        self.lock().dial(address, options)
    }

    fn poll(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut *self.lock()).poll(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_with_host_names_are_resolved() {
        for (address, expected) in [
            ("/dns4/pop.example/tcp/1", true),
            ("/dnsaddr/pop.example", true),
            ("/ip4/1.2.3.4/tcp/443/tls/sni/pop.example/ws", false),
            ("/ip6/::1/udp/1/quic-v1", false),
        ] {
            assert_eq!(has_host_name(&address.parse().unwrap()), expected, "{address}");
        }
    }
}
