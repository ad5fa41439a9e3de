use std::collections::HashSet;
use std::convert::Infallible;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::stream;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use pop_dag::unixfs::{ChunkingOptions, add_file};
use pop_dag::{Block, Codec, MemoryBlocks};
use pop_testkit::random_bytes;
use tokio::time::Instant;

use super::*;

const MIB: usize = 1 << 20;

/// What a client gets.
#[derive(Debug, PartialEq)]
enum Outcome {
    Whole,
    Refused,
    BrokenAfter(usize),
}

fn root(file: &[u8]) -> Cid {
    add_file(&mut &*file, &ChunkingOptions::default(), &mut MemoryBlocks::new(), &mut |_| {}).unwrap().cid
}

fn blocks(file: &[u8]) -> Vec<Cid> {
    let leaves = file.chunks(MIB).map(|chunk| *Block::of(Codec::Raw, chunk.to_vec().into()).cid());
    leaves.chain([root(file)]).collect()
}

fn denying(blocks: Vec<Cid>) -> (DenialScreen, Arc<Mutex<HashSet<Cid>>>) {
    let list = Arc::new(Mutex::new(HashSet::from_iter(blocks)));
    let shared = Arc::clone(&list);
    (DenialScreen::new(move |cid| shared.lock().contains(cid)), list)
}

fn head(size: Option<usize>) -> ScreenedFile {
    let size = size.map(|size| size.try_into().unwrap());
    ScreenedFile {
        url: [0; 32],
        path: [0; 32],
        validator: None,
        size,
        part: None,
        wanted: None,
        encoding: Encoding::Identity,
        drops_on_error: false,
    }
}

async fn pass(screen: &DenialScreen, file: ScreenedFile, sent: &[u8], frame: usize) -> Outcome {
    let frames = Vec::from_iter(sent.chunks(frame).map(|data| Ok::<_, Infallible>(data.to_vec())));
    let Ok(mut body) = screen.screen(file, Body::from_stream(stream::iter(frames)), VecDeque::new()).await
    else {
        return Outcome::Refused;
    };
    let mut received = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return Outcome::BrokenAfter(received.len()) };
        received.extend(frame.into_data().unwrap());
    }
    assert!(received == sent);
    Outcome::Whole
}

async fn pass_part(screen: &DenialScreen, file: &[u8], part: Range<usize>) -> Outcome {
    let offsets = part.start.try_into().unwrap()..part.end.try_into().unwrap();
    pass(screen, ScreenedFile { part: Some(offsets), ..head(Some(file.len())) }, &file[part], 50_000).await
}

#[tokio::test(start_paused = true)]
async fn no_byte_of_a_denied_file_passes_and_all_of_another_do() {
    for size in [1, 5000, MIB - 1, MIB, MIB + 1, 2 * MIB + 77] {
        let files = [1, 2].map(|seed| random_bytes(size, seed));
        for encoding in [Encoding::Identity, Encoding::Gzip, Encoding::Brotli] {
            let padding = vec![0; usize::from(encoding != Encoding::Identity && size % 2 == 0) * 20];
            let bodies =
                files.each_ref().map(|file| [encoding.compress(file, false), padding.clone()].concat());
            for (is_declared, frame) in [(true, 1000), (false, 70_000), (true, 3 * MIB)] {
                let screen = denying(blocks(&files[0])).0;
                for (body, expected) in bodies.iter().zip([Outcome::Refused, Outcome::Whole]) {
                    let file = ScreenedFile { encoding, ..head(is_declared.then_some(body.len())) };
                    let is_denied = screen.check_stored(file.clone(), &mut &body[..]).is_err();
                    assert_eq!(is_denied, expected == Outcome::Refused);
                    assert_eq!(
                        pass(&screen, file, body, frame).await,
                        expected,
                        "{size} {encoding:?} {frame}"
                    );
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_file_of_which_the_list_has_only_the_root_is_broken_off_once_and_then_refused() {
    let file = random_bytes(3 * MIB, 1);
    let (screen, list) = denying(vec![root(&file)]);
    let first = pass(&screen, head(Some(file.len())), &file, 50_000).await;
    assert!(matches!(first, Outcome::BrokenAfter(sent) if sent < 2 * MIB), "{first:?}");
    let elsewhere = ScreenedFile { url: [1; 32], ..head(Some(file.len())) };
    assert_eq!(pass(&screen, elsewhere.clone(), &file, 50_000).await, Outcome::Refused);
    assert_eq!(pass_part(&screen, &file, 2 * MIB + 5..3 * MIB).await, Outcome::Refused);
    let twin = [&file[..MIB], &random_bytes(2 * MIB, 2)].concat();
    let other_path = ScreenedFile { url: [2; 32], path: [2; 32], ..head(Some(file.len())) };
    assert_eq!(pass(&screen, other_path, &twin, 50_000).await, Outcome::Whole);
    let longer = [&file[..], b"more"].concat();
    assert_eq!(pass(&screen, head(Some(longer.len())), &longer, 50_000).await, Outcome::Whole);

    list.lock().clear();
    assert_eq!(pass(&screen, elsewhere, &file, 50_000).await, Outcome::Whole);
    assert_eq!(pass_part(&screen, &file, 5..10).await, Outcome::Whole);
}

#[tokio::test(start_paused = true)]
async fn a_part_is_refused_if_it_contains_a_denied_chunk() {
    let files = [1, 2].map(|seed| random_bytes(3 * MIB + 100, seed));
    for part in [0..MIB, MIB - 9..2 * MIB + 9, 3 * MIB - 1..3 * MIB + 100] {
        let screen = denying(blocks(&files[0])).0;
        assert_eq!(pass_part(&screen, &files[1], part.clone()).await, Outcome::Whole);
        assert_eq!(pass_part(&screen, &files[0], part).await, Outcome::Refused);
    }
}

#[tokio::test(start_paused = true)]
async fn the_messages_of_a_stream_wait_briefly_and_a_slow_file_longer() {
    for (size, hold) in [(None, FOR_STREAM), (Some(1000), FOR_FILE)] {
        let (sender, receiver) = mpsc::unbounded::<Result<Bytes, Infallible>>();
        let start = Instant::now();
        sender.unbounded_send(Ok("message".into())).unwrap();
        let mut body = denying(Vec::new())
            .0
            .screen(head(size), Body::from_stream(receiver), VecDeque::new())
            .await
            .unwrap();
        assert_eq!(start.elapsed(), hold.head);
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "message");
        assert_eq!(start.elapsed(), hold.data);
    }
}

#[tokio::test(start_paused = true)]
async fn trailers_and_errors_follow_the_held_bytes() {
    let screen = denying(Vec::new()).0;
    let trailers = http::HeaderMap::from_iter([(http::header::ETAG, HeaderValue::from_static("1"))]);
    for size in [None, Some(4)] {
        let body = Body::from("data").with_trailers(std::future::ready(Some(Ok(trailers.clone()))));
        let whole = screen
            .screen(head(size), Body::new(body), VecDeque::new())
            .await
            .unwrap()
            .collect()
            .await
            .unwrap();
        assert_eq!(whole.trailers(), Some(&trailers));
        assert_eq!(whole.to_bytes(), "data");
    }
    for size in [None, Some(5)] {
        let cut = Body::from_stream(stream::iter([Ok("data"), Err(io::Error::other("cut"))]));
        let mut body = screen.screen(head(size), cut, VecDeque::new()).await.unwrap();
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "data");
        assert!(body.frame().await.unwrap().is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn the_part_that_completes_a_denied_file_does_not_pass() {
    let cases = [
        (5000, vec![0..10, 10..4000, 4000..5000]),
        (3 * MIB + 9, vec![2 * MIB..3 * MIB + 9, 0..MIB, MIB..2 * MIB]),
        (2 * MIB, vec![0..MIB + 500, MIB + 500..2 * MIB]),
    ];
    for (size, parts) in cases {
        let [file, other] = [1, 2].map(|seed| random_bytes(size, seed));
        for (sent, last) in [(&file, Outcome::Refused), (&other, Outcome::Whole)] {
            let screen = denying(vec![root(&file)]).0;
            let (last_part, earlier) = parts.split_last().unwrap();
            for part in earlier {
                assert_eq!(pass_part(&screen, sent, part.clone()).await, Outcome::Whole);
            }
            assert_eq!(pass_part(&screen, sent, last_part.clone()).await, last, "{size}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_reader_gets_only_the_wanted_part_of_whole_chunks() {
    let file = Bytes::from(random_bytes(3 * MIB, 1));
    let screen = denying(Vec::new()).0;
    let offsets = |range: Range<usize>| Some(range.start.try_into().unwrap()..range.end.try_into().unwrap());
    for wanted in [MIB..MIB + 1, MIB + 70_000..2 * MIB + 5, 3 * MIB - 1..3 * MIB] {
        let frames =
            Vec::from_iter(file[MIB..].chunks(50_000).map(|data| Ok::<_, Infallible>(data.to_vec())));
        let head = ScreenedFile {
            part: offsets(MIB..3 * MIB),
            wanted: offsets(wanted.clone()),
            ..head(Some(3 * MIB))
        };
        let body =
            screen.screen(head, Body::from_stream(stream::iter(frames)), VecDeque::new()).await.unwrap();
        assert!(body.collect().await.unwrap().to_bytes() == file.slice(wanted));
    }
}
