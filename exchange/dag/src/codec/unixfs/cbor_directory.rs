//! A directory in dag-cbor, as in the root of a content transaction: the map `{Data, Links: [{Hash, Name, Tsize}]}`.

use bytes::Bytes as Buf;
use pop_units::ByteCount;
use serde::{Deserialize, Serialize};

use super::{Entry, FsNode, UnixFsKind};
use crate::Cid;

/// The root of a content transaction, encoded as a dag-cbor map with the fields of a dag-pb node.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct CborDirectory {
    #[serde(rename = "Data")]
    data: Buf,
    #[serde(rename = "Links")]
    links: Vec<CborLink>,
}

/// A link to an entry of a content transaction, with the fields of a dag-pb link.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct CborLink {
    #[serde(rename = "Hash")]
    hash: Cid,
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "Tsize")]
    tsize: u64,
}

/// Encodes a directory with entries that are sorted by name.
pub(crate) fn encode_entries(entries: Vec<Entry>) -> Vec<u8> {
    let link = |entry: Entry| CborLink { hash: entry.cid, name: entry.name, tsize: entry.tsize.get() };
    let data = Buf::from(FsNode::new(UnixFsKind::Directory).encode());
    let root = CborDirectory { data, links: entries.into_iter().map(link).collect() };
    serde_ipld_dagcbor::to_vec(&root).expect("a map of text, numbers and links encodes")
}

/// Returns the entries of the root of a content transaction; `None` if `data` is any other dag-cbor value.
pub fn decode_entries(data: &[u8]) -> Option<Vec<Entry>> {
    let root: CborDirectory = serde_ipld_dagcbor::from_slice(data).ok()?;
    let fs = FsNode::decode(&root.data).ok()?;
    let entry = |link: CborLink| Entry { name: link.name, cid: link.hash, tsize: ByteCount::new(link.tsize) };
    (fs.kind == UnixFsKind::Directory).then(|| root.links.into_iter().map(entry).collect())
}
