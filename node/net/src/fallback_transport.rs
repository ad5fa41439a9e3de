//! The transport that falls back to the further addresses of a peer after a delay, to Noise if the clocks differ, and to
//! another attempt if the peer limits new connections.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, OptionFuture};
use libp2p::core::transport::{
    Boxed, DialOpts, ListenerId, PortUse, Transport, TransportError, TransportEvent,
};
use libp2p::core::upgrade::NegotiationError;
use libp2p::{Multiaddr, swarm};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::tls::TlsError;

/// The head start of the first address, as in RFC 8305.
const HEAD_START: Duration = Duration::from_millis(250);
/// How long a peer that closes new connections is dialled. After a burst, Kubo accepts one from an address in five seconds.
const REDIAL_TIME: Duration = Duration::from_secs(6);
/// The pause between these dials. Kubo does not count those that it rejects.
const REDIAL_PAUSE: Duration = Duration::from_millis(500);

/// The terms for the next address while a staggered dial is being started. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct DialStagger(Arc<Mutex<Option<DialTerms>>>);

#[derive(Clone, Copy, Default)]
struct DialTerms {
    delay: Option<Duration>,
    may_redial: bool,
}

/// A reset that has arrived before the result of `connect`.
#[derive(Debug, thiserror::Error)]
#[error("the peer has closed the connection")]
struct EarlyReset(#[source] io::Error);

/// A transport with these fallbacks.
pub(crate) struct FallbackTransport<O> {
    inner: Arc<Mutex<Boxed<O>>>,
    /// A transport that proposes Noise first, and only dials.
    noise: Arc<Mutex<Boxed<O>>>,
    stagger: DialStagger,
}

impl DialStagger {
    /// Gives a head start to the first address that `start_dial` passes to the transport. The swarm has no option for that.
    /// With `may_redial`, an address is dialled again if the peer closes the connection at once.
    pub(crate) fn apply<T>(&self, may_redial: bool, start_dial: impl FnOnce() -> T) -> T {
        *self.0.lock() = Some(DialTerms { delay: None, may_redial });
        let result = start_dial();
        *self.0.lock() = None;
        result
    }

    fn next_terms(&self) -> DialTerms {
        let next = |terms: &mut DialTerms| DialTerms { delay: terms.delay.replace(HEAD_START), ..*terms };
        self.0.lock().as_mut().map(next).unwrap_or_default()
    }
}

impl<O> FallbackTransport<O> {
    pub(crate) fn new(inner: Boxed<O>, noise: Boxed<O>, stagger: DialStagger) -> Self {
        Self { inner: Arc::new(Mutex::new(inner)), noise: Arc::new(Mutex::new(noise)), stagger }
    }
}

impl<O: Send + 'static> Transport for FallbackTransport<O> {
    type Output = O;
    type Error = io::Error;
    type ListenerUpgrade = <Boxed<O> as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<O>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.inner.lock().listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.lock().remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        // Sends nothing until it is polled.
        let first = self.inner.lock().dial(address.clone(), options)?;
        let terms = self.stagger.next_terms();
        let delay = OptionFuture::from(terms.delay.map(sleep));
        let inner = Arc::clone(&self.inner);
        let noise = Arc::clone(&self.noise);
        let options = DialOpts { port_use: PortUse::New, ..options };
        Ok(async move {
            delay.await;
            let deadline = Instant::now() + REDIAL_TIME;
            let mut result = first.await;
            while terms.may_redial
                && Instant::now() < deadline
                && result.as_ref().is_err_and(is_closed_by_peer)
            {
                sleep(REDIAL_PAUSE).await;
                let Ok(next) = inner.lock().dial(address.clone(), options) else { break };
                result = next.await;
            }
            match result {
                Err(error) if is_invalid_certificate(&error) => {
                    let second = noise.lock().dial(address, options);
                    OptionFuture::from(second.ok()).await.and_then(Result::ok).ok_or(error)
                }
                result => result,
            }
        }
        .boxed())
    }

    fn poll(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut *self.inner.lock()).poll(context)
    }
}

/// Makes a reset the source of an error of TCP. The errors of libp2p expose only the sources of those that they contain.
pub(crate) fn expose_reset(error: io::Error) -> io::Error {
    if is_reset(&error) { io::Error::new(error.kind(), EarlyReset(error)) } else { error }
}

fn is_reset(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe)
}

/// Returns the sources of an error that have this type.
fn causes<T: Error + 'static>(error: &io::Error) -> impl Iterator<Item = &T> {
    std::iter::successors(error.source(), |&cause| cause.source()).filter_map(|cause| cause.downcast_ref())
}

/// Returns whether the peer has accepted a connection, and closed it before the handshake.
fn is_closed_by_peer(error: &io::Error) -> bool {
    causes(error).any(is_reset) || causes(error).any(|cause| matches!(cause, &NegotiationError::Failed))
}

/// Returns whether the peer has closed a connection of a failed dial before the handshake.
pub(crate) fn is_rejection(failure: &swarm::DialError) -> bool {
    let swarm::DialError::Transport(tried) = failure else { return false };
    tried.iter().any(|(_, error)| matches!(error, TransportError::Other(error) if is_closed_by_peer(error)))
}

/// Returns whether this node has rejected the peer's certificate. Kubo's begins an hour before its start, so a slow clock is
/// enough for that. Noise proves the same identity without a clock.
fn is_invalid_certificate(error: &io::Error) -> bool {
    causes::<TlsError>(error).any(|cause| {
        let TlsError::Handshake(error) = cause else { return false };
        let rejection = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        matches!(rejection, Some(rustls::Error::InvalidCertificate(_)))
    })
}

/// Returns whether the message of a failed dial names a certificate that is not valid now. It serves only for a hint, because
/// QUIC reports this cause only as text.
pub fn is_clock_error(reason: &str) -> bool {
    reason.contains("InvalidCertValidity")
}

#[cfg(test)]
mod tests {
    use libp2p::core::Endpoint;
    use libp2p::core::transport::MemoryTransport;

    use super::*;

    const OPTIONS: DialOpts = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };

    #[derive(Debug, thiserror::Error)]
    #[error("handshake")]
    struct HandshakeFailure(#[source] TlsError);

    /// Returns a transport whose first handshakes have this result, and the address at which it listens.
    async fn listening(
        first: Result<&'static str, rustls::Error>,
    ) -> (FallbackTransport<&'static str>, Multiaddr) {
        let [mut inner, noise] = [first, Ok("noise")].map(|result| {
            let wrap = |error| HandshakeFailure(io::Error::other(error).into());
            MemoryTransport::new().and_then(move |_, _| std::future::ready(result.map_err(wrap))).boxed()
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
        assert!(
            is_clock_error(&error.to_string()) && matches!(error, rustls::Error::InvalidCertificate(_)),
            "{error}"
        );
    }

    #[tokio::test]
    async fn only_a_rejected_certificate_leads_to_noise() {
        for (first, expected) in [
            (Ok("tls"), Some("tls")),
            (Err(rustls::CertificateError::NotValidYet.into()), Some("noise")),
            (Err(rustls::Error::General("InvalidCertValidity".to_owned())), None),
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
        let [first, second] = stagger.apply(false, || [dial(), dial()]);
        for (dialling, is_delayed) in [(first, false), (dial(), false), (second, true)] {
            dialling.await.unwrap();
            assert_eq!(start.elapsed() >= HEAD_START, is_delayed);
        }
    }
}
