//! Hashing of blocks in batches.

use bytes::Bytes as Buf;

use super::{Block, BlockError, CidPrefix, MAX_BLOCK};
use crate::hash::{Hasher, PendingDigests};
use crate::multihash::{Cid, SHA2_256};

impl Block {
    /// Like [`Self::verify`], but verifies a batch of blocks and returns the results in the same order.
    ///
    /// If a digest does not match, the block is hashed again individually with another implementation, so that a bug in
    /// the SIMD code is never blamed on the peer that sent the block.
    pub fn verified_many(
        claims: Vec<(Cid, Buf)>,
        hasher: Hasher,
    ) -> impl Iterator<Item = Result<Self, BlockError>> {
        PendingClaims::new(claims, hasher).wait()
    }

    /// Starts to create several blocks from their data, which are hashed as a batch.
    pub(crate) fn hash_batch(contents: Vec<(CidPrefix, Buf)>, hasher: Hasher) -> PendingBlocks {
        let digests = (hasher.start)(contents.iter().map(|(_, data)| data.clone()).collect());
        PendingBlocks { contents, digests }
    }
}

/// Blocks with claimed CIDs whose hashes are being verified.
pub(crate) struct PendingClaims {
    claims: Vec<(Cid, Buf)>,
    /// The digests of the claims for which [`Self::is_hashed`] is true.
    digests: PendingDigests,
}

impl PendingClaims {
    /// Starts to verify data against the claimed CIDs.
    pub(crate) fn new(claims: Vec<(Cid, Buf)>, hasher: Hasher) -> Self {
        let messages =
            claims.iter().filter(|(cid, data)| Self::is_hashed(cid, data)).map(|(_, data)| data.clone());
        let digests = (hasher.start)(messages.collect());
        Self { claims, digests }
    }

    /// Waits for the digests and returns the results in the order of the claims.
    pub(crate) fn wait(self) -> impl Iterator<Item = Result<Block, BlockError>> {
        let mut digests = (self.digests)().into_iter();
        self.claims.into_iter().map(move |(cid, data)| {
            let digest = if Self::is_hashed(&cid, &data) { digests.next() } else { None };
            match digest {
                Some(digest) if digest == cid.hash().digest() => Ok(Block { cid, data }),
                Some(_) | None => Block::verify(cid, data),
            }
        })
    }

    /// Returns whether a block can be hashed in the batch. Blocks with other hash functions are verified individually.
    fn is_hashed(cid: &Cid, data: &Buf) -> bool {
        cid.hash().code() == SHA2_256 && data.len() <= MAX_BLOCK.as_usize()
    }
}

/// New blocks whose hashes are being computed for their CIDs.
pub(crate) struct PendingBlocks {
    contents: Vec<(CidPrefix, Buf)>,
    digests: PendingDigests,
}

impl PendingBlocks {
    /// Waits for the digests and returns the blocks in their original order.
    pub(crate) fn wait(self) -> impl Iterator<Item = Block> {
        let blocks = (self.digests)().into_iter().zip(self.contents);
        blocks.map(|(digest, (form, data))| Block { cid: form.cid(&digest), data })
    }
}

#[cfg(test)]
mod tests {
    use multihash_codetable::{Code, MultihashDigest};

    use super::*;
    use crate::Multihash;
    use crate::codec::Codec;

    fn content(n: u8, length: usize) -> Buf {
        Buf::from(vec![n; length])
    }

    #[test]
    fn batch_verification_equals_individual_verification() {
        let of = |code: Code, n, length| {
            let data = content(n, length);
            (Cid::new_v1(Codec::Raw.code(), code.digest(&data).resize().unwrap()), data)
        };
        let mut claims: Vec<_> = (0..9).map(|n| of(Code::Sha2_256, n, 1000)).collect();
        claims.push(of(Code::Blake2b256, 9, 1000));
        claims.push(of(Code::Sha2_256, 10, MAX_BLOCK.as_usize() + 1));
        claims.push(of(Code::Sha2_256, 11, 0));
        let wrong = (claims[0].0, content(12, 1000));
        claims.insert(5, wrong);
        let identity = Cid::new_v1(Codec::Raw.code(), Multihash::wrap(0, b"tiny").unwrap());
        claims.insert(3, (identity, Buf::from_static(b"tiny")));
        let expected: Vec<_> = claims.iter().cloned().map(|(cid, data)| Block::verify(cid, data)).collect();
        assert_eq!(expected.iter().filter(|result| result.is_err()).count(), 2);
        assert_eq!(Block::verified_many(claims, Hasher::default()).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn mismatched_batch_digest_is_verified_individually() {
        let start =
            |messages: Vec<Buf>| -> PendingDigests { Box::new(move || vec![[7; 32]; messages.len()]) };
        let broken = Hasher { start, ..Hasher::default() };
        let blocks: Vec<_> = (0..4).map(|n| Block::of(Codec::Raw, content(n, 100))).collect();
        let claims = blocks.iter().cloned().map(Block::into_parts).collect();
        let found: Result<Vec<_>, _> = Block::verified_many(claims, broken).collect();
        assert_eq!(found, Ok(blocks));
    }
}
