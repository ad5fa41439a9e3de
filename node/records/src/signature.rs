//! The signature that ties a record to the member that has written it.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::record::Record;

/// The start of each signed message, so that no signature of another protocol fits a record.
const CONTEXT: &[u8] = b"pop record\0";
/// More than the encoding adds to the parts of a signature.
const OVERHEAD: usize = 72;

/// A trait for the key of this node, and for checking the signatures of others.
pub trait MemberKeys: Send + Sync + 'static {
    /// Signs a message.
    fn sign(&self, message: &[u8]) -> Vec<u8>;

    /// Returns whether the node with the peer ID `signer` has signed a message.
    fn verify(&self, signer: &str, message: &[u8], signature: &[u8]) -> bool;
}

/// What a node needs to be a member of a cluster with tickets.
pub struct MemberIdentity {
    /// Its peer ID.
    pub id: String,
    /// The peer IDs of all nodes with its seed.
    pub seed: BTreeSet<String>,
    /// Its keys.
    pub keys: Box<dyn MemberKeys>,
}

/// The members that answer for a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Writers {
    pub(crate) signer: String,
    /// The member from which the signer has got the record without a signature.
    pub(crate) sender: Option<String>,
    /// The term in which each of [`Self::all`] acts. A member begins in term 0, and gets its rights back in a later one.
    pub(crate) terms: Vec<u32>,
}

/// The proof that a member has written a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordSignature {
    pub(crate) writers: Writers,
    #[serde(with = "serde_bytes")]
    bytes: Vec<u8>,
}

impl MemberIdentity {
    /// Returns a record with the signature of this node instead of any other.
    pub(crate) fn sign(&self, record: Record, writers: Writers) -> Record {
        let bytes = self.keys.sign(&signed_message(&record, &writers));
        Record { signature: Some(Box::new(RecordSignature { writers, bytes })), ..record }
    }

    /// Returns whether a record has a signature that its signer has not made.
    pub(crate) fn is_forged(&self, record: &Record) -> bool {
        record.signature.as_deref().is_some_and(|RecordSignature { writers, bytes }| {
            writers.terms.len() != writers.all().count()
                || !self.keys.verify(&writers.signer, &signed_message(record, writers), bytes)
        })
    }
}

impl Writers {
    /// Returns whether a member has written the record in its own name. Any signer can name it as the sender.
    pub(crate) fn is_only(&self, member: &str) -> bool {
        self.signer == member && self.sender.is_none()
    }

    /// Returns the sender if there is one, and then the signer.
    pub(crate) fn all(&self) -> impl Iterator<Item = &str> {
        self.sender.as_deref().into_iter().chain([self.signer.as_str()])
    }

    /// Returns the members that need the right to write the record, with their terms. The node `own` needs none to believe what
    /// it has seen itself.
    pub(crate) fn accountable<'a>(&'a self, own: &str) -> impl Iterator<Item = (&'a str, u32)> + use<'a> {
        self.all().zip(self.terms.iter().copied()).take(if self.signer == own { 1 } else { 2 })
    }
}

impl RecordSignature {
    /// Returns more than the bytes that it adds to an encoded record.
    pub(crate) fn size(&self) -> usize {
        self.writers.all().map(str::len).sum::<usize>() + self.bytes.len() + OVERHEAD
    }
}

impl fmt::Debug for MemberIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.id)
    }
}

/// Returns the bytes that the signature of a record covers.
pub(crate) fn signed_message(record: &Record, writers: &Writers) -> Vec<u8> {
    let content =
        (&record.key, record.stamp, serde_bytes::Bytes::new(&record.value), record.is_deleted, writers);
    let mut message = CONTEXT.to_vec();
    serde_ipld_dagcbor::to_writer(&mut message, &content).expect("a record has only strings and integers");
    message
}
