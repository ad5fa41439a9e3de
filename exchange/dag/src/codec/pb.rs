//! dag-pb: the protobuf format of UnixFS blocks.
//!
//! This code is not generated from a schema, because dag-pb is stricter than protobuf: it forbids unknown fields, and
//! requires the fields of a link in a fixed order and all links to be adjacent. Decoded nodes borrow from the block.

mod value;

use std::borrow::Cow;

use pop_units::name;

use super::parse_cid;
use super::proto::{FieldReader, FieldValue, put_bytes_field, put_varint_field};
use crate::Cid;

pub use self::value::{decode, encode};
pub use super::proto::PbError;

/// A dag-pb node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node<'a> {
    /// The links, in wire order.
    pub links: Vec<Link<'a>>,
    /// The data. `None` and empty data are encoded differently.
    pub data: Option<&'a [u8]>,
}

/// A link of a dag-pb node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link<'a> {
    /// The target of the link.
    pub cid: Cid,
    /// The name, encoded as in [`pop_units::name`]. `None` and an empty name are encoded differently.
    pub name: Option<Cow<'a, str>>,
    /// The total size of the linked DAG, as claimed by the writer of the node.
    pub tsize: Option<u64>,
}

impl<'a> Node<'a> {
    /// Decodes a node and preserves the order of its links.
    ///
    /// # Errors
    /// The data is not a valid node.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, PbError> {
        let mut node = Self::default();
        let mut fields = FieldReader::new(bytes);
        let mut data_follows_links = false;
        while let Some((field, value)) = fields.next()? {
            match (field, value) {
                (1, FieldValue::Bytes(data)) => {
                    if node.data.replace(data).is_some() {
                        return Err(PbError::Order { field });
                    }
                    data_follows_links = !node.links.is_empty();
                }
                // The data may come before or after the links, but not between them.
                (2, FieldValue::Bytes(_)) if data_follows_links => return Err(PbError::Order { field }),
                (2, FieldValue::Bytes(link)) => node.links.push(Link::decode(link)?),
                (1 | 2, _) => return Err(PbError::WireType { field }),
                (field, _) => return Err(PbError::Unknown { field }),
            }
        }
        Ok(node)
    }

    /// Encodes the node in canonical form: the links in their current order, then the data.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let mut link_bytes = Vec::new();
        for link in &self.links {
            link_bytes.clear();
            link.encode(&mut link_bytes);
            put_bytes_field(&mut out, 2, &link_bytes);
        }
        if let Some(data) = self.data {
            put_bytes_field(&mut out, 1, data);
        }
        out
    }
}

impl<'a> Link<'a> {
    /// Decodes the first link in `rest`, the remaining bytes of a node, and returns it with the bytes after it. Returns
    /// `None` if there are no more links. The node must be valid.
    pub(crate) fn decode_first(rest: &'a [u8]) -> Result<Option<(Self, &'a [u8])>, PbError> {
        let mut fields = FieldReader::new(rest);
        while let Some((field, value)) = fields.next()? {
            if let (2, FieldValue::Bytes(link)) = (field, value) {
                return Ok(Some((Self::decode(link)?, fields.rest())));
            }
        }
        Ok(None)
    }

    /// Decodes a link message.
    fn decode(bytes: &'a [u8]) -> Result<Self, PbError> {
        let (mut cid, mut name, mut tsize) = (None, None, None);
        let mut fields = FieldReader::new(bytes);
        let mut last = 0;
        while let Some((field, value)) = fields.next()? {
            if field <= last {
                return Err(PbError::Order { field });
            }
            last = field;
            match (field, value) {
                (1, FieldValue::Bytes(hash)) => cid = Some(parse_cid(hash).ok_or(PbError::Hash)?),
                (2, FieldValue::Bytes(bytes)) => name = Some(name::to_text(bytes)),
                (3, FieldValue::Number(size)) => tsize = Some(size),
                (1..=3, _) => return Err(PbError::WireType { field }),
                (field, _) => return Err(PbError::Unknown { field }),
            }
        }
        Ok(Self { cid: cid.ok_or(PbError::Hash)?, name, tsize })
    }

    /// Appends the link as a field of its node.
    fn encode(&self, out: &mut Vec<u8>) {
        put_bytes_field(out, 1, &self.cid.to_bytes());
        if let Some(name) = &self.name {
            put_bytes_field(out, 2, &name::to_bytes(name));
        }
        if let Some(tsize) = self.tsize {
            put_varint_field(out, 3, tsize);
        }
    }
}
