//! The choice of the transport and of the encryption.

use pop_units::ByteCount;

use super::*;

#[tokio::test]
async fn large_transfers_use_tcp_if_the_peer_listens_on_it() {
    for (listen, expected) in [(&[QUIC, TCP][..], TransportKind::Tcp), (&[QUIC, WS], TransportKind::Quic)] {
        let provider =
            Node::start(|config| config.listen = listen.iter().map(|text| text.parse().unwrap()).collect());
        let client = Node::on(QUIC);
        let mut addresses = within(provider.net.listeners()).await.unwrap().into_iter();
        let quic = addresses.find(|address| address.to_string().contains("quic")).unwrap();
        within(client.net.dial(quic)).await.unwrap();
        // The addresses of the provider are known when it has identified itself.
        within(async {
            while client.net.peers().await.unwrap()[0].agent.is_none() {
                tokio::task::yield_now().await;
            }
        })
        .await;
        let transport = async |size| {
            within(client.net.open_transfer(provider.id(), TRANSFER, size))
                .await
                .unwrap()
                .transport()
                .unwrap()
        };
        assert_eq!(transport(ByteCount::MIB).await, TransportKind::Quic);
        // On a busy machine, the connection can take longer than the first transfer waits for it.
        within(async { while transport(ByteCount::GIB).await != expected {} }).await;
    }
}

#[tokio::test]
async fn nodes_that_prefer_different_encryptions_exchange_data() {
    for (dialler, listener) in [(Encryption::Noise, Encryption::Tls), (Encryption::Tls, Encryption::Noise)] {
        let client = Node::start(|config| config.encryption = dialler);
        let mut provider = Node::start(|config| config.encryption = listener);
        client.dial(&mut provider).await;
        let mut sending = within(client.net.open_stream(provider.id(), TRANSFER)).await.unwrap();
        let (sent, mut received) = (pattern(1, 1 << 20), Vec::new());
        let send = async {
            sending.write_all(&sent).await.unwrap();
            sending.close().await.unwrap();
        };
        let receive = async { provider.inbound().await.read_to_end(&mut received).await.unwrap() };
        within(async { tokio::join!(send, receive) }).await;
        assert!(received == sent);
    }
}
