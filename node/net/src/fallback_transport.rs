//! The transport that falls back to the further addresses of a peer after a delay, and to Noise if the clocks differ.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, OptionFuture};
use libp2p::Multiaddr;
use libp2p::core::transport::{
    Boxed, DialOpts, ListenerId, PortUse, Transport, TransportError, TransportEvent,
};
use parking_lot::Mutex;

/// The head start of the first address, as in RFC 8305.
const HEAD_START: Duration = Duration::from_millis(250);

/// The delay of the next address while a staggered dial is being started. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct DialStagger(Arc<Mutex<Option<Duration>>>);

/// A transport with these fallbacks.
pub(crate) struct FallbackTransport<O> {
    inner: Boxed<O>,
    /// A transport that proposes Noise first, and only dials.
    noise: Arc<Mutex<Boxed<O>>>,
    stagger: DialStagger,
}

impl DialStagger {
    /// Gives a head start to the first address that `start_dial` passes to the transport. The swarm has no option for that.
    pub(crate) fn apply<T>(&self, start_dial: impl FnOnce() -> T) -> T {
        *self.0.lock() = Some(Duration::ZERO);
        let result = start_dial();
        *self.0.lock() = None;
        result
    }

    fn next_delay(&self) -> Option<Duration> {
        Some(std::mem::replace(self.0.lock().as_mut()?, HEAD_START)).filter(|delay| !delay.is_zero())
    }
}

impl<O> FallbackTransport<O> {
    pub(crate) fn new(inner: Boxed<O>, noise: Boxed<O>, stagger: DialStagger) -> Self {
        Self { inner, noise: Arc::new(Mutex::new(noise)), stagger }
    }
}

impl<O: Send + 'static> Transport for FallbackTransport<O> {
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
        // Sends nothing until it is polled.
        let first = self.inner.dial(address.clone(), options)?;
        let delay = OptionFuture::from(self.stagger.next_delay().map(tokio::time::sleep));
        let noise = Arc::clone(&self.noise);
        Ok(async move {
            delay.await;
            match first.await {
                Err(error) if is_clock_error(&format!("{error:?}")) => {
                    let second = noise.lock().dial(address, DialOpts { port_use: PortUse::New, ..options });
                    OptionFuture::from(second.ok()).await.and_then(Result::ok).ok_or(error)
                }
                result => result,
            }
        }
        .boxed())
    }

    fn poll(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut self.inner).poll(context)
    }
}

/// Returns whether a dial has failed because the peer's certificate is not valid now. Kubo's begins an hour before its start.
/// Noise proves the same identity without a clock. libp2p does not export the type of the cause.
pub fn is_clock_error(reason: &str) -> bool {
    reason.contains("InvalidCertValidity")
}

#[cfg(test)]
mod tests {
    use libp2p::core::Endpoint;
    use libp2p::core::transport::MemoryTransport;
    use tokio::time::Instant;

    use super::*;

    const OPTIONS: DialOpts = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };

    /// Returns a transport whose first handshakes have this result, and the address at which it listens.
    async fn listening(
        first: Result<&'static str, &'static str>,
    ) -> (FallbackTransport<&'static str>, Multiaddr) {
        let [mut inner, noise] = [first, Ok("noise")].map(|result| {
            MemoryTransport::new()
                .and_then(move |_, _| std::future::ready(result.map_err(io::Error::other)))
                .boxed()
        });
        inner.listen_on(ListenerId::next(), "/memory/0".parse().unwrap()).unwrap();
        let address = futures::StreamExt::next(&mut inner).await.unwrap().into_new_address().unwrap();
        (FallbackTransport::new(inner, noise, DialStagger::default()), address)
    }

    #[test]
    fn the_error_of_libp2p_for_a_future_certificate_is_recognized() {
        use libp2p::tls::certificate::{generate, parse};

        let mut bytes = generate(&libp2p::identity::Keypair::generate_ed25519()).unwrap().0.to_vec();
        // Moves the start of the validity from 1975 to 2049.
        let year = bytes.windows(13).position(|time| time == b"750101000000Z").unwrap();
        bytes[year..year + 2].copy_from_slice(b"49");
        let error = rustls::Error::from(parse(&bytes.into()).map(drop).unwrap_err());
        assert!(is_clock_error(&error.to_string()) && is_clock_error(&format!("{error:?}")), "{error}");
    }

    #[tokio::test]
    async fn only_a_wrong_clock_leads_to_noise() {
        for (first, expected) in [
            (Ok("tls"), Some("tls")),
            (Err("InvalidCertValidity"), Some("noise")),
            (Err("BadSignature"), None),
        ] {
            let (mut transport, address) = listening(first).await;
            assert_eq!(transport.dial(address, OPTIONS).unwrap().await.ok(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_further_addresses_of_a_staggered_dial_wait() {
        let (mut transport, address) = listening(Ok("tls")).await;
        let stagger = transport.stagger.clone();
        let mut dial = || transport.dial(address.clone(), OPTIONS).unwrap();
        let start = Instant::now();
        let [first, second] = stagger.apply(|| [dial(), dial()]);
        for (dialling, is_delayed) in [(first, false), (dial(), false), (second, true)] {
            dialling.await.unwrap();
            assert_eq!(start.elapsed() >= HEAD_START, is_delayed);
        }
    }
}
