use pop_dag::unixfs::Entry;
use pop_dag::{Block, Codec};
use pop_testkit::random_bytes;
use pop_units::ByteCount;

use super::*;
use crate::{CompressionMemory, Encoding};

#[test]
fn a_pattern_replaces_the_hash_or_drops_the_version() {
    for (url, expected) in [
        ("/assets/index-Bx3a9_kQ.js", Some("/assets/index-*.js")),
        ("/assets/my-app-B-3a9-kQ.js?x", Some("/assets/my-app-*.js")),
        ("/index.B-3a9_kQ.entry.js", Some("/index.*.entry.js")),
        ("/static/js/main.3f2a9c1b.chunk.js", Some("/static/js/main.*.chunk.js")),
        ("/_next/static/(shop)/page-3f2a9c1b7d3f2a9c.js", Some("/_next/static/\\(shop\\)/page-*.js")),
        ("/app_3f2a9c1b7d.css", Some("/app_*.css")),
        ("/a:b+.wasm?v=2", Some("/a\\:b\\+.wasm")),
        ("/_nuxt/Bx3a9_kQ.js", None),
        ("/oauth2-redirect.js", None),
        ("/page-Settings.js", None),
        ("/jquery-3.7.1.min.js", None),
        ("/index-Bx3a9_kQ.html", None),
        ("/index-Bx3a9_kQ.js/", None),
        ("/.js", None),
    ] {
        assert_eq!(pattern(&url.parse().unwrap()).as_deref(), expected, "{url}");
    }
    let offered = offer(&"/(a)/b-Bx3a9_kQ.js?v=1".parse().unwrap()).unwrap();
    assert_eq!(offered, r#"match="/\\(a\\)/b-*.js", id="/(a)/b-Bx3a9_kQ.js?v=1""#);
}

#[test]
fn only_a_plain_request_of_the_same_origin_and_pattern_names_a_dictionary() {
    let hash = format!(":{}=:", "A".repeat(43));
    for (name, value, is_named) in [
        ("sec-fetch-site", "same-origin", true),
        ("sec-fetch-site", "same-site", false),
        ("range", "bytes=0-", false),
        ("accept-encoding", "br, dcb;q=0", false),
        ("accept-encoding", "*", false),
        ("available-dictionary", ":AAAA:", false),
        ("dictionary-id", "\"/b-Bx3a9_k1.js\"", false),
        ("dictionary-id", "\"/x/../a-Bx3a9_k1.js\"", false),
        ("dictionary-id", "\"https://other.example/a-Bx3a9_k1.js\"", false),
    ] {
        let (mut head, ()) = http::Request::get("/a-Bx3a9_k2.js").body(()).unwrap().into_parts();
        let usual = [
            ("available-dictionary", hash.as_str()),
            ("dictionary-id", "\"/a-Bx3a9_k1.js\""),
            ("accept-encoding", "br, dcb"),
        ];
        for (name, value) in usual.into_iter().chain([(name, value)]) {
            head.headers.insert(name, value.parse().unwrap());
        }
        assert_eq!(AvailableDictionary::of(&head).is_some(), is_named, "{name}: {value}");
    }
}

#[test]
fn a_site_offers_the_largest_file_of_a_pattern() {
    let files = [
        ("a-Bx3a9_k1.js", 20_000),
        ("a-Bx3a9_k2.js", 30_000),
        ("a-Bx3a9_k3.js", 9 << 20),
        ("b-Bx3a9_k1.js", 900),
    ];
    let cid = *Block::of(Codec::Raw, bytes::Bytes::new()).cid();
    let entries = files.map(|(name, size)| Entry { name: name.to_owned(), cid, tsize: ByteCount::new(size) });
    let offers = DirectoryOffers::new(&entries);
    assert_eq!(
        ["a-00000000.js", "b-00000000.js"].map(|name| offers.for_pattern_of(name)),
        [Some(&entries[1]), None]
    );
}

#[test]
fn a_site_offers_the_files_to_which_its_owner_gives_a_lifetime() {
    for (rule, is_offered) in [
        ("X-Other: 1", false),
        ("! Cache-Control", false),
        ("Cache-Control: no-cache", false),
        ("Cache-Control: max-age=60", true),
        ("Cache-Control: max-age=0, stale-while-revalidate=60", true),
        ("Cache-Control: max-age=0, must-revalidate", false),
        ("Cache-Control: stale-while-revalidate=60, must-revalidate", false),
        ("Cache-Control: max-age=60, no-transform", false),
        ("Cache-Control: max-age=60\n  Use-As-Dictionary: match=\"/*\"", false),
        ("Cache-Control: max-age=60\n  ! Use-As-Dictionary", false),
    ] {
        let changes =
            pop_web_rules::SiteHeaders::parse(&format!("/*\n  {rule}\n")).0.changes("a.example", "/a.js");
        assert_eq!(offer_of_site(&"/a.js?v=1".parse().unwrap(), &changes).is_some(), is_offered, "{rule}");
    }
}

#[tokio::test]
async fn a_difference_is_made_once_and_only_if_it_fits_into_memory() {
    let old = random_bytes(1 << 20, 1);
    let new = [&old[..5000], b"changed", &old[5000..]].concat();
    let files = [(Encoding::Gzip, &old), (Encoding::Brotli, &new)]
        .map(|(encoding, plain)| EncodedFile { encoding, data: encoding.compress(plain, false).into() });
    for (size, is_made) in [(128 << 20, true), (8 << 20, false)] {
        let memory = CompressionMemory::new();
        memory.set_size(size);
        let differences = Differences::new(memory);
        let hashes = (
            differences.hash(&files[0], None).await.unwrap().whole,
            differences.hash(&files[1], None).await.unwrap().whole,
        );
        assert_eq!(hashes, (pop_dag::hash::sha256(&old), pop_dag::hash::sha256(&new)));
        let make = || differences.make(hashes, files.clone());
        let (first, second) = tokio::join!(make(), make());
        assert_eq!(
            first.as_ref().map(|body| body.len() < 200 && body[4..36] == hashes.0),
            is_made.then_some(true)
        );
        assert_eq!(first.as_ref().map(|body| body.as_ptr()), second.as_ref().map(|body| body.as_ptr()));
        assert_eq!(differences.find(hashes), Some(first));
    }
}
