//! Handshakes with this implementation, with that of `libp2p-tls`, and with invalid certificates.

use futures::future;
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
use libp2p::tls;
use rustls::CipherSuite::{
    self, TLS13_AES_128_GCM_SHA256 as AES, TLS13_CHACHA20_POLY1305_SHA256 as CHACHA20,
};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt};

use super::*;

type Pipe = Compat<tokio::io::DuplexStream>;

/// One side of a test connection.
#[derive(Clone, Copy, Debug)]
enum Side {
    /// This implementation on a processor with fast AES.
    FastAes,
    /// This implementation on a processor without AES instructions.
    SlowAes,
    /// `libp2p-tls`.
    Libp2p,
}

fn pipe() -> (Pipe, Pipe) {
    let (client, server) = tokio::io::duplex(64 * 1024);
    (client.compat(), server.compat())
}

/// Returns the peer's identity and the cipher.
fn summary((peer, stream): &(PeerId, TlsStream<Pipe>)) -> (PeerId, CipherSuite) {
    (*peer, stream.get_ref().1.negotiated_cipher_suite().unwrap().suite())
}

impl Side {
    async fn connect(self, key: &Keypair, socket: Pipe) -> (PeerId, TlsStream<Pipe>) {
        match self {
            Self::Libp2p => {
                tls::Config::new(key).unwrap().upgrade_outbound(socket, "/tls/1.0.0").await.unwrap()
            }
            _ => self.handshake(key).connect(socket).await.unwrap(),
        }
    }

    async fn accept(self, key: &Keypair, socket: Pipe) -> (PeerId, TlsStream<Pipe>) {
        match self {
            Self::Libp2p => {
                tls::Config::new(key).unwrap().upgrade_inbound(socket, "/tls/1.0.0").await.unwrap()
            }
            _ => self.handshake(key).accept(socket).await.unwrap(),
        }
    }

    fn handshake(self, key: &Keypair) -> TlsHandshake {
        TlsHandshake::with_preference(key, matches!(self, Self::FastAes)).unwrap()
    }
}

#[tokio::test]
async fn both_sides_agree_on_the_fastest_cipher_and_learn_the_identity() {
    let (client_key, server_key) = (Keypair::generate_ed25519(), Keypair::generate_ed25519());
    let table = [
        (Side::FastAes, Side::FastAes, AES),
        (Side::FastAes, Side::Libp2p, AES),
        (Side::Libp2p, Side::FastAes, AES),
        (Side::SlowAes, Side::FastAes, CHACHA20),
        (Side::FastAes, Side::SlowAes, CHACHA20),
        (Side::SlowAes, Side::Libp2p, CHACHA20),
        (Side::Libp2p, Side::SlowAes, CHACHA20),
    ];
    for (client, server, suite) in table {
        let (left, right) = pipe();
        let (at_client, at_server) =
            future::join(client.connect(&client_key, left), server.accept(&server_key, right)).await;
        assert_eq!(
            summary(&at_client),
            (server_key.public().to_peer_id(), suite),
            "{client:?} to {server:?}"
        );
        assert_eq!(
            summary(&at_server),
            (client_key.public().to_peer_id(), suite),
            "{client:?} to {server:?}"
        );
    }
}

/// Sends these certificates, with a signature by this key.
#[derive(Debug)]
struct FixedCertificates(Arc<CertifiedKey>);

impl ResolvesServerCert for FixedCertificates {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0))
    }
}

#[tokio::test]
async fn invalid_certificates_are_rejected() {
    let key = Keypair::generate_ed25519();
    let generate = || certificate::generate(&key).unwrap();
    let ((good, good_key), (_, other_key)) = (generate(), generate());
    let plain = rcgen::generate_simple_self_signed(["node.example".to_owned()]).unwrap();
    let plain_key = PrivateKeyDer::try_from(plain.signing_key.serialize_der()).unwrap();
    let table = [
        ("valid", vec![good.clone()], good_key.clone_key(), true),
        ("two certificates", vec![good.clone(), good.clone()], good_key, false),
        ("signed with another key", vec![good], other_key, false),
        ("without an identity", vec![plain.cert.der().clone()], plain_key, false),
    ];
    for (name, certificates, key, is_valid) in table {
        let resolver =
            FixedCertificates(Arc::new(CertifiedKey::new(certificates, any_supported_type(&key).unwrap())));
        let mut server = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(resolver));
        server.alpn_protocols = vec![ALPN.to_vec()];
        let (left, right) = pipe();
        let client = TlsHandshake::new(&Keypair::generate_ed25519()).unwrap();
        let (connected, _) =
            future::join(client.connect(left), TlsAcceptor::from(Arc::new(server)).accept(right)).await;
        assert_eq!(connected.is_ok(), is_valid, "{name}: {:?}", connected.err());
    }
}

#[tokio::test]
async fn handshakes_finish_on_buffered_sockets_that_are_often_full() {
    let (client, server) = tokio::io::duplex(100);
    let [client, server] =
        [client, server].map(|socket| crate::buffered_socket::BufferedSocket::new(socket.compat()));
    let handshake = || TlsHandshake::new(&Keypair::generate_ed25519()).unwrap();
    // The muxer reads after the handshake, which sends the rest of its last message.
    let exchange = async |(_, stream): (PeerId, TlsStream<_>)| {
        let (mut reader, mut writer) = futures::AsyncReadExt::split(stream);
        let write = async { writer.write_all(b"a").await.and(writer.flush().await) };
        future::try_join(futures::AsyncReadExt::read_exact(&mut reader, &mut [0]), write).await.unwrap();
        (reader, writer)
    };
    let connect = async { exchange(handshake().connect(client).await.unwrap()).await };
    let accept = async { exchange(handshake().accept(server).await.unwrap()).await };
    let both = tokio::time::timeout(std::time::Duration::from_secs(60), future::join(connect, accept));
    assert!(both.await.is_ok());
}
