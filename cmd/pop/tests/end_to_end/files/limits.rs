//! Content at the limits: what one command accepts, the next one can use.

use std::fs;

use pop_testkit::{Node, http};
use sha2::{Digest, Sha256};

const RAW: u8 = 0x55;
const CBOR: u8 = 0x71;

/// The codec and the data of a block.
type Block = (u8, Vec<u8>);

fn cid((codec, data): &Block) -> Vec<u8> {
    [&[1, *codec, 0x12, 32][..], &Sha256::digest(data)].concat()
}

/// Returns a link to a block in dag-cbor.
fn link(block: &Block) -> Vec<u8> {
    [&b"\xd8\x2a\x58\x25\x00"[..], &cid(block)].concat()
}

/// Writes `in.car` with `depth` lists above a leaf, each with `width` links to the block below it. Returns its bytes.
fn write_car(node: &Node, leaf: Block, depth: usize, width: u16) -> Vec<u8> {
    let mut blocks = vec![leaf];
    for _ in 0..depth {
        let head = if width == 1 { vec![0x81] } else { [&[0x99][..], &width.to_be_bytes()].concat() };
        blocks.push((CBOR, [head, link(blocks.last().unwrap()).repeat(width.into())].concat()));
    }
    let header = [&b"\xa2\x65roots\x81"[..], &link(blocks.last().unwrap()), b"\x67version\x01"].concat();
    let sections = blocks.iter().rev().map(|block| [cid(block), block.1.clone()].concat());
    let mut car = Vec::new();
    for section in [header].into_iter().chain(sections) {
        let mut length = section.len();
        while length > 0x7f {
            car.push(length as u8 | 0x80);
            length >>= 7;
        }
        car.push(length as u8);
        car.extend(section);
    }
    fs::write(node.file("in.car"), &car).unwrap();
    car
}

#[test]
fn a_dag_that_imports_can_be_exported() {
    let node = Node::start(&[]).unwrap();
    for (leaf, depth, flags) in [
        ((RAW, b"end".to_vec()), 1100, &[][..]),
        ((0x78, b"unknown codec".to_vec()), 1, &["--partial"]),
        ((CBOR, b"\xff".to_vec()), 1, &["--partial"]),
        ((CBOR, b"\xff\xff".to_vec()), 0, &["--partial"]),
    ] {
        let car = write_car(&node, leaf, depth, 1);
        let imported = node.command(&["--json", "import", "in.car"]).output().unwrap();
        let notes = String::from_utf8_lossy(&imported.stderr);
        assert!(notes.contains("other nodes cannot read all of it"), "{notes}");
        let result: serde_json::Value = serde_json::from_slice(&imported.stdout).unwrap();
        let root = result["roots"][0].as_str().unwrap();
        node.call(&[&["export", root, "-o", root][..], flags].concat()).unwrap();
        assert!(fs::read(node.file(root)).unwrap() == car, "{root}");
    }
}

#[test]
fn a_dag_that_is_too_wide_to_export_is_not_imported() {
    let node = Node::start(&[]).unwrap();
    write_car(&node, (RAW, b"end".to_vec()), 7, 40_000);
    assert!(node.call(&["import", "in.car"]).unwrap_err().assert_code(7).contains("too many links"));
    assert_eq!(node.call(&["list"]).unwrap(), serde_json::json!([]));
}

#[test]
fn the_deepest_tree_that_is_added_can_be_written_and_served() {
    let node = Node::start(&["--gateway-listen", "127.0.0.2:0"]).unwrap();
    let directory = ["d"; 128].join("/");
    fs::create_dir_all(node.file(&directory)).unwrap();
    let path = format!("{directory}/{}", "n".repeat(255));
    fs::write(node.file(&path), "deep").unwrap();
    let root = node.publish(&node.file("d")).unwrap();
    node.call(&["get", &root, "-o", "copy"]).unwrap();
    assert_eq!(fs::read(node.file("copy").join(&path)).unwrap(), b"deep");
    let get = |target: String| http::get(node.gateway().unwrap(), &target).unwrap().expect_ok();
    assert_eq!(get(format!("/ipfs/{root}/{path}")), b"deep");
    assert!(get(format!("/ipfs/{root}?format=tar")).windows(4).any(|bytes| bytes == b"deep"));
}
