//! Tests of the muxer alone: with the muxers of libp2p as the peer, on a pipe that is always full, and with hostile peers.

use std::task::Poll;
use std::time::Duration;

use futures::io::{AsyncRead, AsyncWrite};
use futures::{AsyncReadExt, AsyncWriteExt, FutureExt};
use libp2p::core::muxing::{StreamMuxer, StreamMuxerExt};
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
use tokio::task::JoinSet;
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt};

use super::{pattern, within};
use crate::muxer;

type Pipe = Compat<tokio::io::DuplexStream>;

fn pipe(size: usize) -> (Pipe, Pipe) {
    let (left, right) = tokio::io::duplex(size);
    (left.compat(), right.compat())
}

/// Drives a muxer: opens `count` streams and accepts as many, and sends and receives on each.
///
/// The streams have data to send before the connection is first polled. So the first frame of libp2p's muxer, a ping,
/// arrives while the other side is writing.
async fn drive<M>(mut muxer: M, count: usize, length: usize)
where
    M: StreamMuxer + Unpin + Send + 'static,
    M::Substream: Unpin + Send + 'static,
    M::Error: Send,
{
    let mut work = JoinSet::new();
    for _ in 0..count {
        let stream = std::future::poll_fn(|context| muxer.poll_outbound_unpin(context)).await.unwrap();
        work.spawn(exchange(stream, length));
    }
    tokio::task::yield_now().await;
    let (mut accepted, mut over) = (0, false);
    std::future::poll_fn(|context| {
        loop {
            // The peer may have received everything and closed the connection while buffered data is still unread.
            over |= muxer.poll_unpin(context).is_ready();
            if !over && let Poll::Ready(Ok(stream)) = muxer.poll_inbound_unpin(context) {
                work.spawn(exchange(stream, length));
                accepted += 1;
                continue;
            }
            match work.poll_join_next(context) {
                Poll::Ready(Some(done)) => done.unwrap(),
                Poll::Ready(None) if accepted == count => return Poll::Ready(()),
                Poll::Ready(None) | Poll::Pending => return Poll::Pending,
            }
        }
    })
    .await;
    let _ = muxer.close().await;
}

async fn exchange(stream: impl AsyncRead + AsyncWrite, length: usize) {
    let (reader, mut writer) = stream.split();
    let sent = pattern(0, length);
    let write = async {
        writer.write_all(&sent).await.unwrap();
        writer.close().await.unwrap();
    };
    let mut received = Vec::new();
    // Without optimization, `read_to_end` spends most of its time zeroing the buffer.
    let (_, read) = tokio::join!(write, futures::io::copy(reader, &mut received));
    read.unwrap();
    assert!(received == sent, "all bytes arrive in order");
}

async fn client(socket: Pipe) -> impl StreamMuxer<Substream: Unpin + Send, Error: Send> + Unpin + Send {
    muxer::MuxerConfig::direct().upgrade_outbound(socket, "/yamux/1.0.0").await.unwrap()
}

async fn server(socket: Pipe) -> impl StreamMuxer<Substream: Unpin + Send, Error: Send> + Unpin + Send {
    muxer::MuxerConfig::direct().upgrade_inbound(socket, "/yamux/1.0.0").await.unwrap()
}

const MIB: usize = 1024 * 1024;

#[tokio::test]
async fn two_slices_share_a_frame_also_if_the_socket_or_the_window_cuts_them() {
    for (capacity, length) in [(MIB, 1000), (5, 1000), (20, 1000), (500, 1000), (MIB, MIB)] {
        let (left, mut right) = pipe(capacity);
        let mut sender = client(left).await;
        let mut stream = std::future::poll_fn(|context| sender.poll_outbound_unpin(context)).await.unwrap();
        let sent = pattern(0, length);
        let slices = [&sent[..256], &sent[256..]].map(std::io::IoSlice::new);
        let count = stream.write_vectored(&slices).await.unwrap();
        assert_eq!(count, length.min(muxer::FRAME_SIZE));
        let mut frame = vec![0; 12 + count];
        tokio::select! {
            read = within(right.read_exact(&mut frame)) => read.unwrap(),
            _ = std::future::poll_fn(|context| sender.poll_unpin(context)) => panic!("the connection has ended"),
        }
        assert!(frame[12..] == sent[..count], "{capacity}");
    }
}

#[tokio::test]
async fn server_interoperates_with_the_libp2p_muxer() {
    let (left, right) = pipe(64 * 1024);
    let stock = libp2p::yamux::Config::default().upgrade_outbound(left, "/yamux/1.0.0").await.unwrap();
    within(async { tokio::join!(drive(stock, 8, MIB), drive(server(right).await, 8, MIB)) }).await;
}

#[tokio::test]
async fn client_interoperates_with_the_libp2p_muxer() {
    let (left, right) = pipe(64 * 1024);
    let stock = libp2p::yamux::Config::default().upgrade_inbound(right, "/yamux/1.0.0").await.unwrap();
    within(async { tokio::join!(drive(client(left).await, 8, MIB), drive(stock, 8, MIB)) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go"]
async fn bulk_data_crosses_go_yamux_in_both_directions() {
    for is_go_server in [false, true] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut go = tokio::process::Command::new("go")
            .args(["run", ".", "-streams=8", &format!("-server={is_go_server}")])
            .arg(format!("-address={}", listener.local_addr().unwrap()))
            .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/go_yamux"))
            .kill_on_drop(true)
            .spawn()
            .expect("Go is installed");
        let socket = tokio::select! {
            accepted = within(listener.accept()) => accepted.unwrap().0.compat(),
            status = go.wait() => panic!("the Go program has ended: {status:?}"),
        };
        let config = muxer::MuxerConfig::direct();
        let muxer = if is_go_server {
            config.upgrade_outbound(socket, "/yamux/1.0.0").await
        } else {
            config.upgrade_inbound(socket, "/yamux/1.0.0").await
        };
        // More than the largest window of both sides.
        within(drive(muxer.unwrap(), 8, 20 * MIB)).await;
        assert!(within(go.wait()).await.unwrap().success());
    }
}

#[tokio::test]
async fn two_busy_peers_do_not_deadlock_on_a_full_pipe() {
    let (left, right) = pipe(1024);
    within(async { tokio::join!(drive(client(left).await, 8, MIB), drive(server(right).await, 8, MIB)) })
        .await;
}

/// Shows that the test above is effective.
#[tokio::test]
async fn two_libp2p_muxers_deadlock_on_a_full_pipe() {
    let (left, right) = pipe(1024);
    let left = libp2p::yamux::Config::default().upgrade_outbound(left, "/yamux/1.0.0").await.unwrap();
    let right = libp2p::yamux::Config::default().upgrade_inbound(right, "/yamux/1.0.0").await.unwrap();
    let both = async { tokio::join!(drive(left, 8, MIB), drive(right, 8, MIB)) };
    assert!(tokio::time::timeout(Duration::from_secs(2), both).await.is_err());
}

#[tokio::test]
async fn opening_waits_at_the_limit_until_a_stream_is_dropped() {
    let (left, right) = pipe(64 * 1024);
    let (mut ours, _theirs) = (client(left).await, server(right).await);
    let mut streams = Vec::new();
    std::future::poll_fn(|context| {
        while let Poll::Ready(stream) = ours.poll_outbound_unpin(context) {
            streams.push(stream.unwrap());
        }
        Poll::Ready(())
    })
    .await;
    assert_eq!(streams.len(), muxer::MAX_OUTBOUND);
    let opening = tokio::spawn(async move {
        std::future::poll_fn(|context| ours.poll_outbound_unpin(context)).await.map(drop).map_err(drop)
    });
    tokio::task::yield_now().await;
    assert!(!opening.is_finished());
    streams.pop();
    assert_eq!(within(opening).await.unwrap(), Ok(()));
}

#[tokio::test]
async fn closing_a_connection_ends_its_streams_even_if_the_peer_reads_nothing() {
    let (left, _right) = pipe(1024);
    let mut muxer = client(left).await;
    let open = std::future::poll_fn(|context| muxer.poll_outbound_unpin(context)).await;
    let (mut reader, mut writer) = open.unwrap().split();
    // More than the pipe and the window of the stream take.
    let writing = tokio::spawn(async move { writer.write_all(&pattern(0, MIB)).await });
    let reading = tokio::spawn(async move { reader.read_to_end(&mut Vec::new()).await });
    let pending = std::future::poll_fn(|context| Poll::Ready(muxer.poll_unpin(context).is_pending()));
    tokio::task::yield_now().await;
    assert!(pending.await && !writing.is_finished() && !reading.is_finished());
    within(muxer.close()).await.unwrap();
    assert!(within(writing).await.unwrap().is_err());
    assert!(within(reading).await.unwrap().is_err());
}

/// Returns the bytes of a yamux frame. The types are 0 for data, 1 for a window update, 2 for a ping and 3 for the end of the
/// connection. The flags are 1 for SYN, 2 for ACK, 4 for FIN and 8 for RST.
fn frame(kind: u8, flags: u8, stream: u32, length: u32, payload: &[u8]) -> Vec<u8> {
    [&[0, kind, 0, flags][..], &stream.to_be_bytes(), &length.to_be_bytes(), payload].concat()
}

/// Polls a muxer until it has nothing to do. Returns false if the connection has ended.
async fn poll_until_idle(muxer: &mut (impl StreamMuxer + Unpin)) -> bool {
    // With a paused clock, the timeout ends when no task can make progress.
    let ended = std::future::poll_fn(|context| muxer.poll_unpin(context).map(drop));
    tokio::time::timeout(Duration::from_secs(1), ended).await.is_err()
}

/// Returns the bytes that can be read without waiting.
fn available(reader: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let mut bytes = Vec::new();
    let _ = tokio::task::unconstrained(reader.read_to_end(&mut bytes)).now_or_never();
    bytes
}

#[tokio::test(start_paused = true)]
async fn violations_of_the_protocol_end_the_connection() {
    let open = frame(1, 1, 1, 0, &[]);
    let table = [
        ("an unknown stream", frame(0, 0, 7, 2, b"ab"), true),
        ("an unexpected pong", frame(2, 2, 0, 9, &[]), true),
        ("a huge window", [open.clone(), frame(1, 0, 1, u32::MAX, &[]).repeat(3)].concat(), true),
        ("a whole window", frame(0, 1, 1, 256 << 10, &[7; 256 << 10]), true),
        ("more than the window", [frame(0, 1, 1, 1, &[7]), frame(0, 0, 1, 256 << 10, &[])].concat(), false),
        ("a huge frame for an unknown stream", frame(0, 0, 7, u32::MAX, &[]), false),
        ("a stream that is open", open.repeat(2), false),
        ("an ID of the listener", frame(1, 1, 2, 0, &[]), false),
        ("the ID zero", frame(1, 1, 0, 0, &[]), false),
        ("an unknown type", frame(4, 0, 1, 0, &[]), false),
        ("an unknown version", vec![1; 12], false),
        ("the end of the connection", frame(3, 0, 0, 0, &[]), false),
    ];
    for (name, bytes, stays_open) in table {
        let (mut peer, socket) = pipe(MIB);
        peer.write_all(&bytes).await.unwrap();
        assert_eq!(poll_until_idle(&mut server(socket).await).await, stays_open, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_bytes_of_a_slow_frame_can_be_read_while_it_arrives() {
    let (mut peer, socket) = pipe(MIB);
    peer.write_all(&frame(0, 1, 1, 256 << 10, &[])).await.unwrap();
    let mut muxer = server(socket).await;
    assert!(poll_until_idle(&mut muxer).await);
    let mut stream =
        std::future::poll_fn(|context| muxer.poll_inbound_unpin(context)).await.map_err(drop).unwrap();
    for piece in pattern(0, 256 << 10).chunks(10_000) {
        peer.write_all(piece).await.unwrap();
        assert!(poll_until_idle(&mut muxer).await);
        assert!(available(&mut stream) == piece);
    }
}

#[tokio::test(start_paused = true)]
async fn streams_above_the_limit_are_reset() {
    let (mut peer, socket) = pipe(MIB);
    let opened: Vec<u8> = (0..322).flat_map(|number| frame(1, 1, 2 * number + 1, 0, &[])).collect();
    peer.write_all(&opened).await.unwrap();
    let mut muxer = server(socket).await;
    assert!(poll_until_idle(&mut muxer).await);
    assert_eq!(available(&mut peer), [frame(0, 8, 641, 0, &[]), frame(0, 8, 643, 0, &[])].concat());
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_reads_no_pongs_cannot_send_more_pings() {
    let ((mut reader, mut writer), mut muxer) = {
        let (peer, socket) = pipe(1024);
        (peer.split(), server(socket).await)
    };
    let sending = tokio::spawn(async move {
        writer.write_all(&frame(2, 1, 0, 9, &[]).repeat(20_000)).await.unwrap();
        writer
    });
    assert!(poll_until_idle(&mut muxer).await && !sending.is_finished());
    let mut pongs = vec![0; 12 * 20_000];
    let (is_open, read) = tokio::join!(poll_until_idle(&mut muxer), within(reader.read_exact(&mut pongs)));
    assert!(is_open && read.is_ok() && pongs == frame(2, 2, 0, 9, &[]).repeat(20_000));
}

#[tokio::test(start_paused = true)]
async fn dropped_streams_are_reset_unless_a_half_was_closed() {
    // The flags of the peer's only frame, whether this side closes the stream, and the flags that it sends.
    for (received, closes, sent) in
        [(1, false, Some(2 | 8)), (1, true, Some(2 | 4)), (1 | 4, false, Some(2 | 4)), (1 | 8, false, None)]
    {
        let (mut peer, socket) = pipe(MIB);
        peer.write_all(&[frame(0, 1, 1, 2, b"ab"), frame(0, received & !1, 1, 1, b"c")].concat())
            .await
            .unwrap();
        let mut muxer = server(socket).await;
        assert!(poll_until_idle(&mut muxer).await);
        let mut stream =
            std::future::poll_fn(|context| muxer.poll_inbound_unpin(context)).await.map_err(drop).unwrap();
        assert_eq!(available(&mut stream), b"abc");
        if closes {
            stream.close().await.unwrap();
        }
        drop(stream);
        assert!(poll_until_idle(&mut muxer).await);
        assert_eq!(
            available(&mut peer),
            sent.map(|flags| frame(0, flags, 1, 0, &[])).unwrap_or_default(),
            "{received}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn streams_take_turns_on_a_slow_socket() {
    let (mut peer, socket) = pipe(1024);
    let (mut muxer, mut tasks) = (client(socket).await, JoinSet::new());
    for id in [1, 3, 5] {
        let mut stream =
            std::future::poll_fn(|context| muxer.poll_outbound_unpin(context)).await.map_err(drop).unwrap();
        peer.write_all(&frame(1, 2, id, u32::MAX, &[])).await.unwrap();
        tasks.spawn(async move { stream.write_all(&vec![0; 8 * MIB]).await });
    }
    let read = async {
        let (mut bytes, mut streams) = (vec![0; 12 + muxer::FRAME_SIZE], Vec::new());
        for _ in 0..12 {
            within(peer.read_exact(&mut bytes)).await.unwrap();
            streams.push(bytes[7]);
        }
        streams
    };
    let (_, streams) = tokio::join!(poll_until_idle(&mut muxer), read);
    assert!(
        [1, 3, 5].iter().all(|id| streams.iter().filter(|found| *found == id).count() >= 3),
        "{streams:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn many_streams_in_both_directions_keep_their_order_on_several_threads() {
    let (left, right) = pipe(100_000);
    let left = tokio::spawn(drive(client(left).await, 64, 700_000));
    let right = tokio::spawn(drive(server(right).await, 64, 700_000));
    within(async { tokio::try_join!(left, right) }).await.unwrap();
}

#[tokio::test]
async fn the_window_of_a_busy_stream_grows_only_on_direct_connections() {
    for (config, grows) in [(muxer::MuxerConfig::direct(), true), (muxer::MuxerConfig::relayed(), false)] {
        let (mut peer, socket) = pipe(MIB);
        let mut muxer = config.upgrade_inbound(socket, "/yamux/1.0.0").await.unwrap();
        peer.write_all(&frame(1, 1, 1, 0, &[])).await.unwrap();
        assert!(std::future::poll_fn(|context| muxer.poll_unpin(context)).now_or_never().is_none());
        let mut stream = std::future::poll_fn(|context| muxer.poll_inbound_unpin(context)).await.unwrap();
        tokio::spawn(std::future::poll_fn(move |context| muxer.poll_unpin(context).map(drop)));
        tokio::spawn(async move { futures::io::copy(&mut stream, &mut futures::io::sink()).await });
        // The peer sends half of the first window again and again, and answers the ping late.
        let (half, mut header) = (frame(0, 0, 1, 128 << 10, &[7; 128 << 10]), [0; 12]);
        let mut largest = 0;
        for _ in 0..20 {
            peer.write_all(&half).await.unwrap();
            within(peer.read_exact(&mut header)).await.unwrap();
            if header[1] == 2 {
                tokio::time::sleep(Duration::from_millis(200)).await;
                peer.write_all(&frame(2, 2, 0, 0, &[])).await.unwrap();
                within(peer.read_exact(&mut header)).await.unwrap();
            }
            largest = u32::from_be_bytes(header[8..].try_into().unwrap());
            if largest > 128 << 10 {
                break;
            }
        }
        assert_eq!(largest > 128 << 10, grows);
    }
}

/// Returns a muxer that limits the bytes on their way.
async fn paced_client(socket: Pipe) -> impl StreamMuxer<Substream: Unpin + Send, Error: Send> + Unpin + Send {
    let paced = crate::paced_peers::PacedPeers::default();
    let peer = libp2p::PeerId::random();
    paced.insert(peer);
    let config = muxer::MuxerConfig::direct().with_pacing(paced.of(peer));
    config.upgrade_outbound(socket, "/yamux/1.0.0").await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paced_muxer_delivers_all_streams_to_this_muxer_and_to_that_of_libp2p() {
    let (left, right) = pipe(100_000);
    within(async {
        tokio::join!(drive(paced_client(left).await, 64, 700_000), drive(server(right).await, 64, 700_000))
    })
    .await;
    let (left, right) = pipe(64 * 1024);
    let stock = libp2p::yamux::Config::default().upgrade_inbound(right, "/yamux/1.0.0").await.unwrap();
    within(async { tokio::join!(drive(paced_client(left).await, 8, MIB), drive(stock, 8, MIB)) }).await;
}

#[tokio::test(start_paused = true)]
async fn a_paced_muxer_sends_little_to_a_peer_that_answers_no_ping() {
    let (mut peer, socket) = pipe(MIB);
    let mut muxer = paced_client(socket).await;
    let mut stream = std::future::poll_fn(|context| muxer.poll_outbound_unpin(context)).await.unwrap();
    tokio::spawn(std::future::poll_fn(move |context| muxer.poll_unpin(context).map(drop)));
    tokio::spawn(async move { stream.write_all(&vec![7; MIB]).await });
    let mut received = Vec::new();
    tokio::time::timeout(Duration::from_secs(60), futures::io::copy(&mut peer, &mut received))
        .await
        .unwrap_err();
    assert!((32 << 10..38 << 10).contains(&received.len()), "{}", received.len());
}
