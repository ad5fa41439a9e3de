//! The process with all simulated peers. The address that a client dials selects the peer, which speaks TLS, yamux, identify and
//! ping, and either the DHT or Bitswap.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use anyhow::{Result, bail};
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p::core::muxing::StreamMuxerExt;
use libp2p::core::upgrade::InboundConnectionUpgrade;
use libp2p::multiaddr::{Multiaddr, Protocol};
use multistream_select::{Version, dialer_select_proto, listener_select_proto};
use pop_net::{BITSWAP, IPFS_KAD};
use prost::Message;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc};
use tokio_util::compat::TokioAsyncReadCompatExt;
use tokio_util::either::Either;

use super::swarm::{self, PORT, SERVERS, SimulatedSwarm};

/// The file with the counts of the swarm, as JSON.
pub(super) const COUNTS_FILE: &str = "counts.json";
const YAMUX: &str = "/yamux/1.0.0";
const IDENTIFY: &str = "/ipfs/id/1.0.0";
const PING: &str = "/ipfs/ping/1.0.0";

#[derive(Message)]
struct IdentifyMessage {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    address: Vec<u8>,
    #[prost(string, repeated, tag = "3")]
    protocols: Vec<String>,
    #[prost(bytes = "vec", tag = "4")]
    observed: Vec<u8>,
}

#[derive(Message)]
struct BitswapMessage {
    #[prost(message, optional, tag = "1")]
    wants: Option<BitswapWants>,
    #[prost(message, repeated, tag = "3")]
    blocks: Vec<BitswapBlock>,
    #[prost(message, repeated, tag = "4")]
    presences: Vec<BitswapEntry>,
}

#[derive(Message)]
struct BitswapWants {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<BitswapEntry>,
}

/// A want, or a presence.
#[derive(Message)]
struct BitswapEntry {
    #[prost(bytes = "vec", tag = "1")]
    cid: Vec<u8>,
    /// For a want, its priority.
    #[prost(int32, tag = "2")]
    lacks: i32,
    #[prost(bool, tag = "3")]
    is_cancel: bool,
    #[prost(bool, tag = "5")]
    needs_answer: bool,
}

#[derive(Message)]
struct BitswapBlock {
    #[prost(bytes = "vec", tag = "1")]
    prefix: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    data: Vec<u8>,
}

/// A connection to one simulated peer.
#[derive(Clone)]
struct SimulatedPeer {
    number: u16,
    client: SocketAddrV4,
    swarm: Arc<Mutex<SimulatedSwarm>>,
    answers: mpsc::Sender<BitswapMessage>,
}

/// Serves until the process is ended.
pub(crate) fn serve() -> Result<bool> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let swarm = Arc::new(Mutex::new(SimulatedSwarm::new()));
    tokio::runtime::Runtime::new()?.block_on(async {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?;
        rustix::net::listen(&listener, 4096)?;
        let mut tick = tokio::time::interval(Duration::from_millis(100));
        loop {
            tokio::select! {
                accepted = listener.accept() => drop(tokio::spawn(accept(accepted?.0, Arc::clone(&swarm)))),
                _ = tick.tick() => {
                    std::fs::write("counts.new", serde_json::to_vec(&swarm.lock().await.counts)?)?;
                    std::fs::rename("counts.new", COUNTS_FILE)?;
                }
            }
        }
    })
}

async fn accept(socket: TcpStream, swarm: Arc<Mutex<SimulatedSwarm>>) -> Result<()> {
    let (SocketAddr::V4(own), SocketAddr::V4(client)) = (socket.local_addr()?, socket.peer_addr()?) else {
        bail!("not IPv4")
    };
    socket.set_nodelay(true)?;
    let (answers, mut unsent) = mpsc::channel(64);
    let peer = SimulatedPeer { number: swarm::number_at(*own.ip()), client, swarm, answers };
    let (_, socket) = listener_select_proto(socket.compat(), ["/tls/1.0.0"]).await?;
    let mut tls = libp2p::tls::make_server_config(&swarm::keypair(peer.number))?;
    // Kubo saves a round trip by choosing the multiplexer in the handshake.
    tls.alpn_protocols.insert(0, YAMUX.into());
    let mut socket = futures_rustls::TlsAcceptor::from(Arc::new(tls)).accept(socket).await?;
    if socket.get_ref().1.alpn_protocol() != Some(YAMUX.as_bytes()) {
        listener_select_proto(&mut socket, [YAMUX]).await?;
    }
    let mut muxer = libp2p::yamux::Config::default().upgrade_inbound(socket, YAMUX).await?;
    loop {
        let next = std::future::poll_fn(|context| match unsent.poll_recv(context) {
            Poll::Ready(Some(answer)) => Poll::Ready(Either::Left(answer)),
            Poll::Ready(None) | Poll::Pending => muxer.poll_inbound_unpin(context).map(Either::Right),
        });
        match next.await {
            Either::Left(answer) => {
                let stream = std::future::poll_fn(|context| muxer.poll_outbound_unpin(context)).await?;
                tokio::spawn(async move {
                    let (_, mut stream) = dialer_select_proto(stream, [BITSWAP], Version::V1Lazy).await?;
                    write(&mut stream, &answer).await?;
                    stream.close().await?;
                    anyhow::Ok(stream.read(&mut [0]).await?)
                });
            }
            Either::Right(stream) => drop(tokio::spawn(peer.clone().answer(stream?))),
        }
    }
}

impl SimulatedPeer {
    /// Answers the requests on a stream of the client.
    async fn answer(self, stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<()> {
        let protocols = [IDENTIFY, PING, if self.number < SERVERS { IPFS_KAD } else { BITSWAP }];
        let (protocol, mut stream) = listener_select_proto(stream, protocols).await?;
        match protocol {
            IDENTIFY => {
                let identity = IdentifyMessage {
                    key: swarm::keypair(self.number).public().encode_protobuf(),
                    address: swarm::address(self.number).to_vec(),
                    protocols: protocols.map(str::to_owned).into(),
                    observed: Multiaddr::from(*self.client.ip())
                        .with(Protocol::Tcp(self.client.port()))
                        .to_vec(),
                };
                write(&mut stream, &identity).await?;
            }
            PING => {
                let (reader, mut writer) = (&mut stream).split();
                futures::io::copy(reader, &mut writer).await?;
            }
            IPFS_KAD => {
                while let Ok(request) = read(&mut stream).await {
                    let response = self.swarm.lock().await.respond(self.number, *self.client.ip(), request);
                    if let Some(response) = response {
                        write(&mut stream, &response).await?;
                    }
                }
            }
            _ => {
                while let Ok(request) = read(&mut stream).await {
                    self.answer_wants(request).await?;
                }
            }
        }
        Ok(stream.close().await?)
    }

    /// Sends the own block for both kinds of wants, as Kubo does for a small one.
    async fn answer_wants(&self, request: BitswapMessage) -> Result<()> {
        let (own, mut answer) = (swarm::block(self.number - SERVERS), BitswapMessage::default());
        for want in request.wants.unwrap_or_default().entries.into_iter().filter(|want| !want.is_cancel) {
            if want.cid == own.cid().to_bytes() {
                answer
                    .blocks
                    .push(BitswapBlock { prefix: want.cid[..4].to_vec(), data: own.data().to_vec() });
            } else if want.needs_answer {
                answer.presences.push(BitswapEntry { lacks: 1, needs_answer: false, ..want });
            }
        }
        if answer.encoded_len() > 0 {
            self.answers.send(answer).await?;
        }
        Ok(())
    }
}

async fn read<M: Message + Default>(stream: &mut (impl AsyncRead + Unpin)) -> Result<M> {
    let (mut length, mut byte) = (Vec::new(), [0x80]);
    while byte[0] >= 0x80 {
        stream.read_exact(&mut byte).await?;
        length.extend(byte);
    }
    let mut bytes = vec![0; prost::decode_length_delimiter(&length[..])?];
    stream.read_exact(&mut bytes).await?;
    Ok(M::decode(&bytes[..])?)
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), message: &impl Message) -> Result<()> {
    stream.write_all(&message.encode_length_delimited_to_vec()).await?;
    Ok(stream.flush().await?)
}
