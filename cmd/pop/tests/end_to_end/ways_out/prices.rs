//! Every way out of a node that gives an archive away and sells a course.

use std::fs;

use pop_testkit::json::{atto_field, string_field};
use pop_testkit::{Node, http, random_bytes};
use serde_json::Value;

use super::find;
use crate::ipfs::is_shared;

const PRICE: &str = "0.01 FIL/GiB";
const FLAGS: [&str; 6] =
    ["--gateway-listen", "127.0.0.1:0", "--ipfs", "share", "--chain-listen", "127.0.0.1:0"];

/// A root with one file of several blocks.
struct Published {
    root: String,
    file: String,
    leaf: String,
}

impl Published {
    /// Adds it with further flags. The files differ by their seed.
    fn add(node: &Node, seed: u64, flags: &[&str]) -> Self {
        let bytes = random_bytes(8192, seed);
        fs::write(node.file("file"), &bytes).unwrap();
        let add = ["add", "file", "--chunker", "size-4096", "--cache-rf", "0"];
        let added = node.call(&[&add[..], flags].concat()).unwrap();
        let root = string_field(&added, "root").unwrap();
        let file = string_field(&listed(node, &root)["entries"][0], "cid").unwrap();
        let leaf = pop_dag::Block::of(pop_dag::Codec::Raw, bytes[..4096].to_vec().into()).cid().to_string();
        Self { root, file, leaf }
    }

    /// Returns the names by which a client can ask for it, the smallest part first.
    fn targets(&self) -> [String; 4] {
        [self.leaf.clone(), self.file.clone(), format!("{}/file", self.root), self.root.clone()]
    }
}

fn listed(node: &Node, root: &str) -> Value {
    find(&node.call(&["list"]).unwrap(), root).unwrap().clone()
}

/// Returns the statuses of the gateway for all targets.
fn statuses(node: &Node, content: &Published) -> [u16; 4] {
    let gateway = node.gateway().unwrap();
    let get = |target| http::get(gateway, &format!("/ipfs/{target}?format=car")).unwrap().head.status;
    content.targets().map(get)
}

/// Checks that the archive is free and the course is not, on each way.
fn check_ways(seller: &Node, archive: &Published, course: &Published) {
    let buyer = Node::join(seller, &["--max-price", PRICE]).unwrap();
    seller.fund(&buyer, "10 FIL").unwrap();
    let address = seller.address().unwrap();
    let get = |target: &str, max_price| {
        buyer.call(&["get", target, "--keep-only", "--peer", &address, "--max-price", max_price])
    };
    for (content, is_free) in [(archive, true), (course, false)] {
        assert_eq!(statuses(seller, content), [if is_free { 200 } else { 402 }; 4], "gateway");
        for cid in [&content.leaf, &content.root] {
            assert_eq!(is_shared(seller, cid), is_free, "Bitswap");
        }
        for target in content.targets() {
            assert_eq!(get(&target, "0").is_ok(), is_free, "small transfer or free deal for {target}");
        }
    }
    assert!(atto_field(&get(&course.file, PRICE).unwrap(), "spent_atto").unwrap() > 0);
}

#[test]
fn a_node_without_a_price_sells_one_root_also_after_a_restart() {
    let mut seller = Node::start(&FLAGS).unwrap();
    let archive = Published::add(&seller, 1, &[]);
    let course = Published::add(&seller, 2, &["--price", PRICE]);
    assert_eq!(statuses(&seller, &course), [402; 4]);
    seller.kill();
    seller.start_daemon().unwrap();
    check_ways(&seller, &archive, &course);
    assert_eq!(listed(&seller, &course.root)["price"], PRICE);
    assert_eq!(seller.call(&["price", "show", &course.leaf]).unwrap()["price"], PRICE);
    seller.call(&["dispatch", &course.root]).unwrap_err().assert_code(6);
    for part in [course.file.clone(), format!("{}/file", course.root)] {
        seller.call(&["price", "set", &part, "0"]).unwrap_err().assert_code(2);
    }

    seller.call(&["price", "set", &archive.root, PRICE]).unwrap();
    seller.call(&["price", "unset", &course.root]).unwrap();
    assert_eq!([&archive, &course].map(|content| statuses(&seller, content)), [[402; 4], [200; 4]]);
    assert_eq!(seller.call(&["price", "list"]).unwrap()[0]["root"], archive.root.as_str());
}

#[test]
fn a_node_with_a_price_gives_one_root_away() {
    let seller = Node::start(&[&FLAGS[..], &["--price", PRICE]].concat()).unwrap();
    let archive = Published::add(&seller, 1, &["--price", "0"]);
    let course = Published::add(&seller, 2, &[]);
    check_ways(&seller, &archive, &course);
}

#[test]
fn a_stored_root_needs_a_price_before_it_can_make_a_course_cheaper() {
    let seller = Node::start(&FLAGS[..2]).unwrap();
    fs::write(seller.file("file"), random_bytes(8192, 1)).unwrap();
    let add_with = |notes: &str| {
        fs::write(seller.file("notes"), notes).unwrap();
        let add = ["add", "file", "notes", "--chunker", "size-4096", "--cache-rf", "0"];
        string_field(&seller.call(&add).unwrap(), "root").unwrap()
    };
    let private = add_with("private notes");
    seller.call(&["share", &private, "--private"]).unwrap();
    let cached = add_with("notes");
    seller.call(&["unpin", &cached]).unwrap();
    let add_course = ["add", "file", "--price", PRICE];
    assert!(seller.call(&add_course).unwrap_err().assert_code(6).contains(&cached));
    seller.call(&["rm", &cached]).unwrap();
    let course = Published::add(&seller, 1, &["--price", PRICE]);

    seller.call(&["share", &private, "--public"]).unwrap_err().assert_code(6);
    seller.call(&["share", &course.file, "--public"]).unwrap();
    assert_eq!(statuses(&seller, &course), [402; 4]);

    seller.call(&["price", "set", &course.root, "1 FIL/GiB"]).unwrap();
    seller.call(&["price", "set", &private, "0"]).unwrap();
    seller.call(&["share", &private, "--public"]).unwrap();
    assert_eq!(statuses(&seller, &course)[0], 200);
}

#[test]
fn a_later_price_reaches_the_holders_at_once() {
    let seller = Node::start(&[]).unwrap();
    let holder = Node::start(&[]).unwrap();
    for (node, other) in [(&seller, &holder), (&holder, &seller)] {
        node.call(&["connect", &other.address().unwrap()]).unwrap();
    }
    let course = Published::add(&seller, 1, &[]);
    seller.call(&["dispatch", &course.root, "--cache-rf", "1"]).unwrap();
    let price = || holder.call(&["price", "show", &course.root]).unwrap()["price"].clone();
    seller.call(&["price", "set", &course.root, PRICE]).unwrap();
    assert_eq!(price(), PRICE);
    seller.call(&["price", "unset", &course.root]).unwrap();
    assert_eq!(price(), "0 FIL/GiB");
}

#[test]
fn the_price_of_an_import_survives_a_backup() {
    let mut seller = Node::start(&[]).unwrap();
    let course = Published::add(&seller, 1, &[]);
    seller.call(&["export", &course.root, "-o", "course.car"]).unwrap();
    seller.call(&["rm", &course.root]).unwrap();
    seller.call(&["import", "course.car", "--price", PRICE]).unwrap();
    fs::create_dir(seller.file("content")).unwrap();
    fs::write(seller.file("passphrase"), "secret").unwrap();
    let backup = ["backup", "--passphrase-file", "passphrase", "--content", "content"];
    seller.call(&[&["backup"], &backup[..]].concat()).unwrap();
    seller.kill();
    fs::remove_dir_all(seller.repo()).unwrap();
    seller.call(&[&["restore"], &backup[..]].concat()).unwrap();
    let restored = Node::start_in(env!("CARGO_BIN_EXE_pop").as_ref(), &seller.file(""), &FLAGS[..2]).unwrap();
    crate::backing_store::wait_for_uploads(&restored, 1);
    assert_eq!(statuses(&restored, &course), [402; 4]);
}

#[test]
fn the_files_of_a_course_need_a_price_in_any_chunks() {
    let seller = Node::start(&[]).unwrap();
    let add = |flags: &[&str]| seller.call(&[&["add", "file", "--cache-rf", "0"], flags].concat());
    let cases: [(&[&str], &[&str]); 3] = [
        (&["--chunker", "size-4096"], &["--chunker", "size-1000"]),
        (&["--chunker", "size-4096"], &["--in-place"]),
        (&["--preserve"], &[]),
    ];
    for (seed, (sold, again)) in (0..).zip(cases) {
        fs::write(seller.file("file"), random_bytes(8192, seed)).unwrap();
        let course = string_field(&add(&[sold, &["--price", PRICE]].concat()).unwrap(), "root").unwrap();
        assert!(add(again).unwrap_err().assert_code(6).contains(&course), "{again:?}");
        add(&[again, &["--price", "0"]].concat()).unwrap();
        // The sample can end, and the course would then stay free.
        add(&[again, &["--name", "other"]].concat()).unwrap_err().assert_code(6);
    }
    fs::write(seller.file("file"), random_bytes(8192, 9)).unwrap();
    add(&[]).unwrap();
}

#[test]
fn a_name_does_not_move_from_a_course_to_a_root_without_a_price() {
    let seller = Node::start(&[]).unwrap();
    let course = Published::add(&seller, 1, &["--price", PRICE]);
    let next = Published::add(&seller, 2, &[]);
    let publish = |root: &str| seller.call(&["name", "publish", root, "--key", "course"]);
    publish(&course.root).unwrap();
    assert!(publish(&next.root).unwrap_err().assert_code(6).contains(PRICE));
    seller.call(&["price", "set", &next.root, "0"]).unwrap();
    publish(&next.root).unwrap();
}

#[test]
fn no_way_of_publishing_gives_a_sold_file_away_in_another_encoding() {
    const TOKEN: &str = "0123456789abcdef";
    let seller = Node::start(&FLAGS[..2]).unwrap();
    let other = Node::start(&[]).unwrap();
    let bytes = random_bytes(5000, 1);
    fs::create_dir(seller.file("site")).unwrap();
    fs::write(seller.file("site/file.bin"), &bytes).unwrap();
    fs::write(seller.file("site/index.html"), "page").unwrap();
    let added = seller.call(&["add", "site/file.bin", "--preserve", "--price", PRICE]).unwrap();
    let course = string_field(&added, "root").unwrap();
    let fetched = other.publish_bytes("twin", &bytes).unwrap();
    seller.call(&["get", &fetched, "--keep-only", "--peer", &other.address().unwrap()]).unwrap();
    let site = string_field(&seller.call(&["site", "deploy", "a.test", "site"]).unwrap(), "root").unwrap();
    let commands: [&[&str]; 4] =
        [&["share", &fetched, "--public"], &["pin", &fetched], &["pin", &site], &["name", "publish", &site]];
    for command in commands {
        assert!(seller.call(command).unwrap_err().assert_code(6).contains(&course), "{command:?}");
    }
    assert_eq!(seller.call(&["name", "list"]).unwrap(), serde_json::json!([]));

    fs::write(seller.repo().join("tokens"), TOKEN).unwrap();
    seller.call(&["config", "set", "upload_token_file", "tokens"]).unwrap();
    let mut curl = std::process::Command::new("curl");
    curl.args(["-s", "-o", "/dev/null", "-w", "%{http_code}", "--noproxy", "*", "--oauth2-bearer", TOKEN]);
    curl.arg("--data-binary").arg(format!("@{}", seller.file("site/file.bin").display()));
    assert_eq!(curl.arg(format!("http://{}/", seller.gateway().unwrap())).output().unwrap().stdout, b"403");

    seller.call(&["share", &course, "--private"]).unwrap();
    seller.call(&["add", "site/file.bin"]).unwrap_err().assert_code(6);
}

#[test]
fn the_name_of_a_site_gives_no_sold_block_away() {
    let seller = Node::start(&FLAGS[..2]).unwrap();
    fs::create_dir(seller.file("site")).unwrap();
    fs::write(seller.file("site/file.bin"), random_bytes(5000, 1)).unwrap();
    fs::write(seller.file("site/index.html"), "page").unwrap();
    let added = seller.call(&["add", "site/file.bin", "--price", PRICE]).unwrap();
    let file = string_field(&added["entries"][0], "cid").unwrap();
    seller.call(&["site", "deploy", "a.test", "site"]).unwrap();
    seller.call(&["community", "invite", "a.test"]).unwrap();
    let gateway = seller.gateway().unwrap();
    assert_eq!(http::get(gateway, &format!("/ipfs/{file}")).unwrap().head.status, 402);
    seller.call(&["price", "set", added["root"].as_str().unwrap(), "1 FIL/GiB"]).unwrap();
    let page = http::send_to_host(gateway, "a.test", "/file.bin", "").unwrap();
    assert_eq!(page.read_response().unwrap().head.status, 200);
}

#[test]
fn of_a_free_and_a_priced_version_at_the_same_time_one_is_refused() {
    let seller = Node::start(&[]).unwrap();
    for seed in 0..4 {
        fs::write(seller.file("file"), random_bytes(100_000, seed)).unwrap();
        let add =
            |flags: &[&str]| seller.call(&[&["add", "file", "--cache-rf", "0"], flags].concat()).is_ok();
        std::thread::scope(|scope| {
            let free = scope.spawn(|| add(&["--chunker", "size-4096"]));
            assert_ne!(add(&["--price", PRICE]), free.join().unwrap(), "{seed}");
        });
    }
}

#[test]
fn a_refusal_names_all_roots_that_need_a_price_whatever_the_price_of_the_node() {
    let seller = Node::start(&["--price", PRICE]).unwrap();
    let [first, second, third] = [1, 2, 3].map(|seed| {
        let names = [seed, seed + 1].map(|seed| {
            fs::write(seller.file(&seed.to_string()), random_bytes(100, seed)).unwrap();
            seed.to_string()
        });
        string_field(&seller.call(&["add", &names[0], &names[1]]).unwrap(), "root").unwrap()
    });
    let set = |flags: &[&str]| seller.call(&[&["price", "set", &third, PRICE], flags].concat());
    let error = set(&[]).unwrap_err();
    assert!([&first, &second].iter().all(|root| error.assert_code(6).contains(*root)), "{error}");
    set(&["--also", &first, "--also", &second]).unwrap();
}

#[test]
fn a_price_is_refused_while_a_root_without_one_has_the_same_files() {
    let seller = Node::start(&[]).unwrap();
    let add = |name: &str, seed, flags: &[&str]| {
        fs::create_dir_all(seller.file(name).join("empty")).unwrap();
        fs::write(seller.file(name).join("file"), [vec![0; 4096], random_bytes(100, seed)].concat()).unwrap();
        let added = seller.call(&[&["add", name, "--chunker", "size-4096"], flags].concat());
        added.map(|added| string_field(&added, "root").unwrap())
    };
    // Empty folders and zeros do not count.
    let old = add("old", 2, &[]).unwrap();
    add("course", 1, &["--price", PRICE]).unwrap();
    let prices = || seller.call(&["price", "list"]).unwrap().as_array().unwrap().len();
    assert!(add("new", 2, &["--price", PRICE]).unwrap_err().assert_code(6).contains(&old));
    let new = add("new", 2, &[]).unwrap();
    assert!(seller.call(&["price", "set", &new, PRICE]).unwrap_err().assert_code(6).contains(&old));
    assert_eq!(prices(), 1);

    let cheaper = |flags: &[&str]| {
        seller.call(&[&["price", "set", &new, PRICE], flags].concat()).unwrap()["cheaper"].clone()
    };
    assert_eq!(cheaper(&["--also", &old]), serde_json::json!([]));
    assert_eq!(prices(), 3);
    assert!(seller.call(&["price", "unset", &old]).unwrap_err().assert_code(6).contains(&new));
    seller.call(&["price", "set", &old, "0"]).unwrap();
    assert_eq!(cheaper(&[]), serde_json::json!([old]));
}

#[test]
fn an_earlier_version_in_another_encoding_keeps_no_course_free() {
    let seller = Node::start(&[]).unwrap();
    let add = |flags: &[&str]| seller.call(&[&["add", "file", "--cache-rf", "0"], flags].concat());
    let encodings: [&[&str]; 3] =
        [&["--preserve"], &["--profile", "unixfs-v0-2015"], &["--chunker", "size-4096"]];
    for (seed, flags) in (0..).zip(encodings) {
        fs::write(seller.file("file"), random_bytes(8192, seed)).unwrap();
        add(flags).unwrap();
        assert!(add(&["--price", PRICE]).unwrap_err().assert_code(6).contains("are also in"), "{flags:?}");
    }
}

#[test]
fn a_version_in_place_that_cannot_be_read_fails_the_check() {
    let seller = Node::start(&[]).unwrap();
    for name in ["old", "new"] {
        fs::write(seller.file(name), random_bytes(8192, 1)).unwrap();
    }
    seller.call(&["add", "old", "--in-place", "--chunker", "size-4096"]).unwrap();
    fs::remove_file(seller.file("old")).unwrap();
    let error = seller.call(&["add", "new", "--price", PRICE]).unwrap_err().to_string();
    assert!(error.contains("moved or deleted"), "{error}");
}

#[test]
fn a_pinned_file_keeps_its_price_without_its_root_until_that_is_unset() {
    let seller = Node::start(&FLAGS[..2]).unwrap();
    let course = Published::add(&seller, 1, &["--price", PRICE]);
    let file = course.file.as_str();
    for command in [["pin", file], ["rm", &course.root], ["unpin", file], ["pin", file]] {
        seller.call(&command).unwrap();
        assert_ne!(statuses(&seller, &course)[1], 200, "{command:?}");
    }
    seller.call(&["price", "unset", file]).unwrap();
    assert_eq!(statuses(&seller, &course)[1], 200);
}

#[test]
fn a_follower_of_a_course_and_a_free_archive_with_a_common_file_gives_the_archive_away() {
    let [publisher, follower] = [(); 2].map(|()| Node::start(&[]).unwrap());
    let roots = [("archive", "0"), ("course", PRICE)].map(|(name, price)| {
        fs::create_dir(publisher.file(name)).unwrap();
        fs::write(publisher.file(name).join("LICENSE"), "the same for both").unwrap();
        fs::write(publisher.file(name).join("file"), name).unwrap();
        let added = publisher.call(&["add", name, "--name", name, "--price", price, "--invite"]).unwrap();
        follower.call(&["follow", added["invitation"].as_str().unwrap(), "--space", "1MiB"]).unwrap();
        string_field(&added, "root").unwrap()
    });
    let prices = roots.map(|root| follower.call(&["price", "show", &root]).unwrap()["price"].clone());
    assert_eq!(prices, ["0 FIL/GiB", PRICE]);
}

#[test]
fn a_free_sample_is_free_by_its_path_in_the_course() {
    let seller = Node::start(&FLAGS).unwrap();
    fs::create_dir_all(seller.file("course/intro")).unwrap();
    for (seed, (name, size)) in (0..).zip([("intro/small", 1000), ("intro/large", 2 << 20), ("lesson", 1000)])
    {
        fs::write(seller.file("course").join(name), random_bytes(size, seed)).unwrap();
    }
    let add = |path, price| {
        string_field(&seller.call(&["add", path, "--price", price, "--cache-rf", "0"]).unwrap(), "root")
            .unwrap()
    };
    let course = add("course", PRICE);
    let sample = add("course/intro", "0");
    let buyer = Node::join(&seller, &[]).unwrap();
    let address = seller.address().unwrap();
    let status = |path: &str| {
        http::get(seller.gateway().unwrap(), &format!("/ipfs/{course}/{path}")).unwrap().head.status
    };
    for (path, is_free) in [
        ("course/intro/small", true),
        ("course/intro/large", true),
        ("course/intro/", true),
        ("course/lesson", false),
        ("course/missing", false),
        ("course/", false),
        ("", false),
    ] {
        assert_eq!(status(path), if is_free { 200 } else { 402 }, "{path}");
        let target = format!("{course}/{path}");
        let got = buyer.call(&["get", &target, "--keep-only", "--peer", &address, "--max-price", "0"]);
        assert_eq!(got.is_ok(), is_free, "{path}");
    }
    seller.call(&["rm", &sample]).unwrap();
    assert_eq!(status("course/intro/small"), 402);
}
