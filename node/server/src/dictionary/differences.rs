//! The differences that a node has made. They are only a cache in memory, by the hashes of their two files.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use pop_dag::hash::{Digest, sha256};
use pop_dag::{Block, Cid, Codec};
use pop_units::ByteCount;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use quick_cache::{DefaultHashBuilder, OptionsBuilder};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;

use super::{SIZES, coding};
use crate::compression::Encoding;
use crate::compression_memory::{CompressionMemory, CompressionPermit};

/// The number of files whose hashes are remembered, at about 200 bytes each.
const MAX_HASHES: usize = 4096;
/// What a difference takes besides its body, in bytes.
const ENTRY_MEMORY: u64 = 256;
/// The differences take at most one in this many parts of the memory for compression.
const SHARE: usize = 4;

/// The cache, and the one job at a time that fills it.
pub struct Differences {
    /// `None` if two files have no difference that decodes, or that fits into memory.
    made: Cache<(Digest, Digest), Option<Bytes>, BodyWeight>,
    /// The hashes of plain files, by any hash that names their stored form. `None` for one that is invalid or too large.
    hashes: Cache<Digest, Option<PlainHashes>>,
    turn: Arc<Semaphore>,
    memory: Arc<CompressionMemory>,
}

/// A file in memory, in the coding in which it is stored.
#[derive(Clone)]
pub struct EncodedFile {
    /// That coding.
    pub encoding: Encoding,
    /// The bytes.
    pub data: Bytes,
}

/// What names the plain form of a file.
#[derive(Clone, Copy, Debug)]
pub struct PlainHashes {
    /// The SHA-256 hash of all bytes.
    pub whole: Digest,
    /// The first block with the default chunking. A denial of the file names it, and not a compressed copy.
    pub first_leaf: Cid,
}

impl PlainHashes {
    fn of(plain: Vec<u8>) -> Self {
        let plain = Bytes::from(plain);
        Self { whole: sha256(&plain), first_leaf: first_leaf(&plain) }
    }
}

/// Returns the first block of a file with the default chunking.
fn first_leaf(plain: &Bytes) -> Cid {
    *Block::of(Codec::Raw, plain.slice(..plain.len().min(ByteCount::MIB.as_usize()))).cid()
}

/// A stored file that a browser may have as its dictionary.
pub struct StoredDictionary {
    /// A hash that no other bytes have.
    pub id: Digest,
    /// The coding of the body.
    pub encoding: Encoding,
    /// The size of the body.
    pub size: ByteCount,
    /// The body, of which nothing is retrieved.
    pub body: Body,
}

#[derive(Clone)]
struct BodyWeight;

impl Weighter<(Digest, Digest), Option<Bytes>> for BodyWeight {
    fn weight(&self, _: &(Digest, Digest), body: &Option<Bytes>) -> u64 {
        ENTRY_MEMORY + body.as_ref().map_or(0, |body| ByteCount::of(body).get())
    }
}

/// Bytes that count as memory for compression.
struct Reserved {
    data: Bytes,
    _permit: CompressionPermit,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Differences {
    /// Creates an empty cache, whose size and jobs follow `memory`.
    pub fn new(memory: Arc<CompressionMemory>) -> Arc<Self> {
        // With one shard, the largest differences fit.
        let mut options = OptionsBuilder::new();
        let options = options.shards(1).weight_capacity(1).estimated_items_capacity(256).build();
        let options = options.expect("both capacities are set");
        let made =
            Cache::with_options(options, BodyWeight, DefaultHashBuilder::default(), Default::default());
        Arc::new(Self { made, hashes: Cache::new(MAX_HASHES), turn: Arc::new(Semaphore::new(1)), memory })
    }

    /// Reads a body of a known size into memory. Cancel safe.
    ///
    /// # Errors
    /// Returns the unread body if it is too large, or too many others are in memory. The result is `None` if it breaks off.
    pub async fn read(&self, body: Body, size: ByteCount) -> Result<Option<Bytes>, Body> {
        let mib = u32::try_from(size.get().div_ceil(1 << 20)).ok().filter(|_| size.get() <= *SIZES.end());
        let Some(permit) = mib.and_then(|mib| self.memory.try_reserve(mib)) else { return Err(body) };
        let data =
            axum::body::to_bytes(body, size.as_usize()).await.ok().filter(|data| ByteCount::of(data) == size);
        Ok(data.map(|data| Bytes::from_owner(Reserved { data, _permit: permit })))
    }

    /// Returns the hash of the plain form of the file with an ID, if that is known. It is `None` for a file that is of no use.
    pub fn known_hash(&self, id: &Digest) -> Option<Option<PlainHashes>> {
        self.hashes.get(id)
    }

    /// Returns the hash of the plain form of a file, and remembers it by `id`, or else by its bytes. Cancel safe.
    pub async fn hash(&self, file: &EncodedFile, id: Option<Digest>) -> Option<PlainHashes> {
        let data = file.data.clone();
        let id = match id {
            Some(id) => id,
            None => spawn_blocking(move || sha256(&data)).await.ok()?,
        };
        let decode = async {
            let file = file.clone();
            let permit = self.memory.reserve(SIZES.end() >> 20).await.ok_or(())?;
            let hash = move || (coding::decode(file.encoding, &file.data).map(PlainHashes::of), permit).0;
            spawn_blocking(hash).await.map_err(drop)
        };
        self.hashes.get_or_insert_async(&id, decode).await.ok()?
    }

    /// Returns the result of the job for the hashes of an old and a new file, if it is still there.
    pub fn find(&self, hashes: (Digest, Digest)) -> Option<Option<Bytes>> {
        self.made.get(&hashes)
    }

    /// Returns the difference between the two files with these hashes. Equal calls share a job, which goes on if the future is dropped.
    pub async fn make(self: &Arc<Self>, hashes: (Digest, Digest), files: [EncodedFile; 2]) -> Option<Bytes> {
        let own = Arc::clone(self);
        let job = tokio::spawn(async move {
            own.made.set_capacity(u64::try_from(own.memory.size() / SHARE).ok()?);
            let run =
                async { own.run(Arc::clone(&own.turn).acquire_owned().await.map_err(drop)?, files).await };
            own.made.get_or_insert_async(&hashes, run).await.ok()?
        });
        job.await.ok()?
    }

    /// Makes a difference. Fails if another attempt may succeed.
    async fn run(&self, turn: OwnedSemaphorePermit, files: [EncodedFile; 2]) -> Result<Option<Bytes>, ()> {
        let decoding = self.memory.reserve(2 * (SIZES.end() >> 20)).await.ok_or(())?;
        let decode = move || files.map(|file| coding::decode(file.encoding, &file.data));
        let [Some(old), Some(new)] = spawn_blocking(decode).await.map_err(drop)? else { return Ok(None) };
        drop(decoding);
        // The encoder has both files twice, and a table whose size follows from the quality.
        let needed = |table_mib: usize| 3 * (old.len() + new.len()) + (table_mib << 20);
        // Below 7, brotli finds few matches in a large dictionary. 9 takes twice as long, and saves a fifteenth more.
        let mut choices = [(7, needed(8)), (5, needed(1))].into_iter();
        let Some((quality, size)) = choices.find(|(_, size)| *size <= self.memory.size() / 2) else {
            return Ok(None);
        };
        let permit = self.memory.reserve(u64::try_from(size >> 20).map_err(drop)?).await.ok_or(())?;
        let encode = move || (coding::difference(&old, &new, quality), turn, permit).0;
        Ok(spawn_blocking(encode).await.map_err(drop)?.map(Bytes::from))
    }
}
