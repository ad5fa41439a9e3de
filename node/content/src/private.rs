//! Private content: roots that only named peers, and clients with the key of a ticket, may fetch from this node.
//!
//! It has a store of its own in `<repo>/private`. Everything that serves other nodes and HTTP clients uses the public store,
//! so it cannot reach private blocks, even if a public root links to them. The only exception is
//! [`PrivateContent::store_for_peer`]. Other sources may still have a root that was public, so everything that fetches content
//! without a request of the owner asks [`PrivateContent::is_withheld`] first.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use pop_api_error::{ApiError, Result};
use pop_dag::{Block, Buf, Cid, Scope, SinkError, walk};
use pop_exchange::wire::AccessKey;
use pop_net::PeerId;
use pop_rpc::ErrorCode;
use pop_store::{Batch, KeyValueError, OpenError, Options, SharedDisk, Staging, Store};
use pop_units::ByteCount;
use serde::{Deserialize, Serialize};

use crate as content;
use crate::deletion::delete_root;
use crate::price_check::NewPublication;
use crate::remove as removing;
use crate::store_marker::StoreMarker;

/// The table with the [`RootAccess`] of each root.
const TABLE: &str = "private";
/// The table and the key of the secret from which the keys of the encrypted copies in backups are derived.
const BACKUP_SECRET: (&str, &[u8]) = ("backup", b"secret");
/// Maximum number of peers that can be named for one root. A row of the table has at most 4 KiB.
const MAX_PEERS: usize = 50;

/// The content of this node that only some peers may fetch. Clones share it.
#[derive(Clone)]
pub struct PrivateContent(Arc<PrivateStore>);

pop_os::thread_safe!(PrivateContent { 0 });

/// The directory and the store of the private content.
struct PrivateStore {
    path: PathBuf,
    options: Mutex<Options>,
    /// The disk of the public store, whose cache makes room for private content.
    disk: SharedDisk,
    /// Created with the first private content.
    store: OnceLock<Store>,
    /// Locked while the store is created and while a row is changed.
    changes: Mutex<()>,
}

/// Who may fetch a private root: a list of peers, and the key that gives access to all who have it. Without a row, no
/// peer may fetch the root.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct RootAccess {
    /// The key that the tickets carry.
    key: Option<AccessKey>,
    /// The IDs of peers that need no key.
    peers: Vec<String>,
    /// Whether this node has only fetched the root with that key, and the owner has not shared it.
    #[serde(default)]
    is_fetched: bool,
}

impl PrivateContent {
    /// Opens the store in a directory, if there is one. Blocks the thread.
    ///
    /// # Errors
    /// The store cannot be opened.
    pub fn open(path: PathBuf, options: Options) -> Result<Self, OpenError> {
        Self::open_on_disk(path, options, SharedDisk::default())
    }

    /// Like [`Self::open`], for a store that gets space from the main store of `disk`.
    pub(crate) fn open_on_disk(path: PathBuf, options: Options, disk: SharedDisk) -> Result<Self, OpenError> {
        let private = Self(Arc::new(PrivateStore {
            path,
            options: Mutex::new(options),
            disk,
            store: OnceLock::new(),
            changes: Mutex::default(),
        }));
        let path = &private.0.path;
        StoreMarker::of_private(path).record_loss();
        if path.try_exists().map_err(|source| OpenError::Io { path: path.clone(), source })? {
            content::discard_interrupted_stagings(&private.create_store()?);
        }
        Ok(private)
    }

    /// Returns the store of private content, or `None` if this node has none.
    pub fn store(&self) -> Option<&Store> {
        self.0.store.get()
    }

    /// Returns the store of private content, and creates it first if there is none. Blocks the thread.
    ///
    /// # Errors
    /// The store cannot be created.
    pub fn create_store(&self) -> Result<Store, OpenError> {
        let _changes = self.lock_changes();
        if let Some(store) = self.store() {
            return Ok(store.clone());
        }
        if !self.0.path.exists()
            && let Err(error) = self.0.disk.make_room_for_store()
        {
            tracing::warn!(%error, "cannot free disk space for the private store");
        }
        let io = |source| OpenError::Io { path: self.0.path.clone(), source };
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0.path).map_err(io)?;
        let options = self.0.options.lock().unwrap_or_else(PoisonError::into_inner);
        let store = Store::open(&self.0.path, options.clone())?;
        self.0.disk.add_store(&store);
        store.finish_denials()?;
        StoreMarker::of_private(&self.0.path).record_store();
        Ok(self.0.store.get_or_init(|| store).clone())
    }

    /// Applies new sizes like [`Store::resize`], also if the store is created later. Blocks the thread.
    pub fn resize(&self, new: &Options) {
        let mut options = self.0.options.lock().unwrap_or_else(PoisonError::into_inner);
        options.clone_from(new);
        self.store().inspect(|store| store.resize(new));
    }

    /// Returns whether a root is private. Blocks the thread.
    pub fn contains(&self, root: &Cid) -> Result<bool, pop_store::Error> {
        self.store().map_or(Ok(false), |store| Ok(store.ref_meta(root)?.is_some()))
    }

    /// Returns whether the node must not fetch a root or block into the `public` store by itself, because it is private
    /// or the owner has removed it. After an error, that is assumed. Blocks the thread.
    pub fn is_withheld(&self, cid: &Cid, public: &Store) -> bool {
        let is_private =
            |store: &Store| store.has(cid).unwrap_or(true) && pop_dag::identity_data(cid).is_none();
        public.is_withheld(cid) || self.store().is_some_and(is_private)
    }

    /// Returns the private store and the secret for encrypted copies of its roots, or `None` if there is no such store.
    /// Creates the secret on first use. Blocks the thread.
    ///
    /// # Errors
    /// The secret cannot be read or written.
    pub fn backup_secret(&self) -> Result<Option<(Store, [u8; 32])>> {
        let (Some(store), (table, key)) = (self.store(), BACKUP_SECRET) else { return Ok(None) };
        let _changes = self.lock_changes();
        let secret = match store.state().get(table, key)?.and_then(|row| row.try_into().ok()) {
            Some(secret) => secret,
            None => {
                let secret: [u8; 32] = rand::random();
                // A backup matters most when the disk is nearly full.
                store.state().apply(Batch::new().put(table, key, secret).use_reserve())?;
                secret
            }
        };
        Ok(Some((store.clone(), secret)))
    }

    /// Returns the private store if a peer may fetch a root: because the root is shared with the peer, or because the
    /// peer has proven that it has the key. Returns `None` for all other peers, as if the root did not exist. What this
    /// node has only fetched goes only to a peer that `is_trusted`. Blocks the thread.
    pub fn store_for_peer(
        &self,
        root: &Cid,
        peer: &PeerId,
        is_trusted: bool,
        has_key: impl FnOnce(&AccessKey) -> bool,
    ) -> Option<&Store> {
        let store = self.store()?;
        let access = load_access(store, root)
            .inspect_err(|error| tracing::warn!(%root, %error, "cannot read who may fetch a private root"))
            .ok()?;
        let is_allowed =
            access.peers.contains(&peer.to_string()) || access.key.is_some_and(|key| has_key(&key));
        (is_allowed && (is_trusted || !access.is_fetched)).then_some(store)
    }

    /// Returns the access key for a ticket to a private root, and creates it first if there is none. Blocks the thread.
    ///
    /// # Errors
    /// The key cannot be read or written.
    pub fn key(&self, root: &Cid) -> Result<AccessKey> {
        let access = self.update_access(root, |access| {
            access.key.get_or_insert_with(|| AccessKey::new(rand::random()));
            access.is_fetched = false;
        })?;
        access.key.ok_or_else(|| pop_store::Error::NoRef { root: *root }.into())
    }

    /// Stores the access key with which a private root was fetched, so that this node can share the root too. Blocks
    /// the thread.
    ///
    /// # Errors
    /// The key cannot be written.
    pub fn set_key(&self, root: &Cid, key: AccessKey) -> Result<()> {
        self.update_access(root, |access| access.is_fetched |= access.key.replace(key) != Some(key))?;
        Ok(())
    }

    /// Ends all tickets and names for a root that the owner has shared. Returns whether there were any. Blocks the thread.
    ///
    /// # Errors
    /// The change cannot be written.
    pub fn end_shares(&self, root: &Cid) -> Result<bool> {
        let mut was_shared = false;
        self.update_access(root, |access| {
            was_shared = !access.is_fetched && *access != RootAccess::default();
            if was_shared {
                *access = RootAccess::default();
            }
        })?;
        Ok(was_shared)
    }

    /// Returns whether the owner has made a ticket for a root, or has named peers. Blocks the thread.
    ///
    /// # Errors
    /// The access cannot be read.
    pub fn is_shared(&self, root: &Cid) -> Result<bool> {
        let Some(store) = self.store() else { return Ok(false) };
        let access = load_access(store, root)?;
        Ok(!access.is_fetched && access != RootAccess::default())
    }

    /// Returns whether the owner has made a ticket for a root, or has named other peers than these. Blocks the thread.
    ///
    /// # Errors
    /// The access cannot be read.
    pub fn is_shared_beyond(&self, root: &Cid, peers: &[PeerId]) -> Result<bool> {
        let Some(store) = self.store() else { return Ok(false) };
        let access = load_access(store, root)?;
        let is_other = |known: &String| !peers.iter().any(|peer| peer.to_string() == *known);
        Ok(access.key.is_some() || access.peers.iter().any(is_other))
    }

    /// Allows only these peers to fetch a root, which ends its earlier tickets. Blocks the thread.
    ///
    /// # Errors
    /// There are too many peers, or they cannot be written.
    pub fn allow_peers(&self, root: &Cid, peers: &[PeerId]) -> Result<()> {
        if peers.len() > MAX_PEERS {
            let message = format!("{root} can be shared with at most {MAX_PEERS} named peers");
            return Err(ApiError::new(ErrorCode::Usage, message)
                .with_hint("leave out --to: everyone who has the ticket can then fetch it"));
        }
        self.update_access(root, |access| {
            *access = RootAccess {
                peers: peers.iter().map(ToString::to_string).collect(),
                ..RootAccess::default()
            };
        })?;
        Ok(())
    }

    /// Makes a stored root private: moves it from the public store to the private one, unless it is there already.
    /// Returns the private store. Blocks the thread.
    ///
    /// # Errors
    /// Neither store has the whole root, or the private store is full.
    pub fn make_private(&self, root: &Cid, public: &Store) -> Result<Store> {
        let private = self.create_store()?;
        let is_complete = private.ref_meta(root)?.is_some_and(|found| found.complete);
        if !is_complete && (public.ref_meta(root)?.is_some() || !self.contains(root)?) {
            copy_root(root, public, &private)?;
        }
        public.withhold(root, &private)?;
        delete_root(public, root)?;
        Ok(private)
    }

    /// Makes a private root public: moves it to the public store. Blocks the thread.
    ///
    /// # Errors
    /// The root is not private or not complete, or the public store is full.
    pub fn make_public(&self, root: &Cid, public: &Store) -> Result<()> {
        let private = self.store().ok_or(pop_store::Error::NoRef { root: *root })?;
        let _hold = public.hold_prices(false);
        let pinned = NewPublication::pinned(root, public, Some(private));
        NewPublication { source: private, blocks: private, ..pinned }.check_keeps_prices()?;
        copy_root(root, private, public)?;
        public.publish(root)?;
        self.remove_root(root).map(drop)
    }

    /// Removes a private root and all access to it. Returns the number of freed bytes. Blocks the thread.
    ///
    /// # Errors
    /// There is no such root.
    pub fn remove_root(&self, root: &Cid) -> Result<ByteCount> {
        let store = self.store().ok_or(pop_store::Error::NoRef { root: *root })?;
        // First, so that the root cannot be fetched any more, even if it comes back later.
        self.end_access(root)?;
        removing::check_known(store, root)?;
        delete_root(store, root)
    }

    /// Ends the key and the named peers of a root. Blocks the thread.
    pub(crate) fn end_access(&self, root: &Cid) -> Result<()> {
        let Some(store) = self.store() else { return Ok(()) };
        let _changes = self.lock_changes();
        Ok(store.state().apply(Batch::new().delete(TABLE, row_key(root)))?)
    }

    /// Changes who may fetch a private root, and returns the new state.
    fn update_access(&self, root: &Cid, change: impl FnOnce(&mut RootAccess)) -> Result<RootAccess> {
        let store = self.store().ok_or(pop_store::Error::NoRef { root: *root })?;
        let _changes = self.lock_changes();
        let old = load_access(store, root)?;
        let mut new = old.clone();
        change(&mut new);
        if new != old {
            let row = serde_json::to_vec(&new).map_err(|error| ApiError::of(ErrorCode::Internal, &error))?;
            store.state().apply(Batch::new().put(TABLE, row_key(root), row))?;
        }
        Ok(new)
    }

    /// Locks all changes to private roots.
    fn lock_changes(&self) -> MutexGuard<'_, ()> {
        self.0.changes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the database key for the access to a root, which is the same for both versions of a CID.
fn row_key(root: &Cid) -> Vec<u8> {
    Cid::new_v1(root.codec(), *root.hash()).to_bytes()
}

/// Reads who may fetch a private root.
fn load_access(store: &Store, root: &Cid) -> Result<RootAccess, KeyValueError> {
    let row = store.state().get(TABLE, &row_key(root))?;
    let parse = |row: Vec<u8>| {
        serde_json::from_slice(&row)
            .map_err(|error| KeyValueError::Row { table: TABLE, what: error.to_string() })
    };
    row.map_or(Ok(RootAccess::default()), parse)
}

/// Copies a root with its names from one store to another. It must be complete, except for what a denial has deleted.
fn copy_root(root: &Cid, from: &Store, to: &Store) -> Result<()> {
    let mut found = from.get_ref(root)?.ok_or(pop_store::Error::NoRef { root: *root })?;
    found.complete |= !from.has_lost_denied(root);
    // Protects the blocks from eviction while they are read.
    let _guard = from.protect(root);
    let staging = to.stage(&format!("move:{root}"))?;
    let mut copied = copy_blocks(root, from, &staging);
    if copied.is_ok() {
        copied = staging.clone().commit(found).map_err(ApiError::from);
    }
    if copied.is_err() {
        content::discard_staging(staging);
    }
    copied
}

/// Copies the blocks below a root to a staging area of another store.
fn copy_blocks(root: &Cid, from: &Store, to: &Staging) -> Result<()> {
    let mut copy = |cid: &Cid, data: &Buf| {
        let block = Block::verify(*cid, data.clone()).map_err(SinkError::new)?;
        to.put_in_place(&block, from.in_place().find(cid).as_ref()).map_err(SinkError::new)
    };
    if from.has_lost_denied(root) {
        walk::walk_partial(*root, &Scope::all(), from, &mut copy, &mut |_| ())?;
    } else {
        walk::walk_local(*root, &Scope::all(), from, &mut copy)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use pop_dag::unixfs::{self, ChunkingOptions};
    use pop_dag::{BlockSource, Codec};
    use pop_store::{BlockHolders, Ref};

    use super::*;

    /// Commits a directory with one file for each text.
    fn add(store: &Store, files: &[&str]) -> Cid {
        let dir = tempfile::tempdir().unwrap();
        files.iter().for_each(|text| std::fs::write(dir.path().join(text), text).unwrap());
        let mut staging = store.stage("test").unwrap();
        let options = ChunkingOptions::default();
        let root = unixfs::add_path(dir.path(), &options, &mut staging, &mut |_| ()).unwrap().cid;
        staging.commit(Ref { complete: true, ..Ref::new(root) }).unwrap();
        root
    }

    /// Returns the CID of a file with this text.
    fn file(text: &'static str) -> Cid {
        *Block::of(Codec::Raw, text.as_bytes().into()).cid()
    }

    struct Stores {
        private: PrivateContent,
        public: Store,
        _dir: tempfile::TempDir,
    }

    fn stores() -> Stores {
        let dir = tempfile::tempdir().unwrap();
        let public = Store::open(dir.path(), Options::default()).unwrap();
        let private = PrivateContent::open(dir.path().join("private"), Options::default()).unwrap();
        Stores { private, public, _dir: dir }
    }

    #[test]
    fn only_named_peers_and_holders_of_the_key_get_the_store() {
        let Stores { private, public, _dir } = stores();
        let root = add(&public, &["a"]);
        let (named, other) = (PeerId::random(), PeerId::random());
        assert!(private.store_for_peer(&root, &named, false, |_| true).is_none(), "the root is public");
        private.make_private(&root, &public).unwrap();
        assert!(private.store_for_peer(&root, &named, false, |_| true).is_none(), "there is no key yet");
        private.allow_peers(&root, &[named]).unwrap();
        assert!(private.store_for_peer(&root, &named, false, |_| false).is_some());
        assert!(private.store_for_peer(&root, &other, false, |_| true).is_none());
        let key = private.key(&root).unwrap();
        assert_eq!(private.key(&root).unwrap(), key, "tickets stay valid");
        assert!(private.store_for_peer(&root, &other, false, |known| *known == key).is_some());
        assert!(private.store_for_peer(&root, &other, false, |_| false).is_none());
        private.remove_root(&root).unwrap();
        assert!(private.store_for_peer(&root, &named, false, |_| true).is_none());
    }

    #[test]
    fn naming_peers_ends_the_earlier_key_and_names() {
        let Stores { private, public, _dir } = stores();
        let root = add(&public, &["a"]);
        let [first, second] = [(); 2].map(|()| PeerId::random());
        private.make_private(&root, &public).unwrap();
        private.allow_peers(&root, &[first]).unwrap();
        let key = private.key(&root).unwrap();
        private.allow_peers(&root, &[second]).unwrap();
        assert!(private.store_for_peer(&root, &first, false, |_| true).is_none());
        assert!(private.store_for_peer(&root, &second, false, |_| false).is_some());
        assert_ne!(private.key(&root).unwrap(), key);
    }

    #[test]
    fn private_blocks_cannot_be_read_through_a_public_root_that_links_to_them() {
        let Stores { private, public, _dir } = stores();
        let [secret, shared] = ["secret", "license"].map(file);
        let root = add(&public, &["secret", "license"]);
        let other = add(&public, &["license"]);
        private.make_private(&root, &public).unwrap();
        assert!(private.contains(&root).unwrap() && private.store().unwrap().block(&root).unwrap().is_some());
        let is_public = |cid: &Cid| BlockSource::has(&public, cid).unwrap();
        assert_eq!([&root, &secret, &shared, &other].map(is_public), [false, false, true, true]);
        // A copy for another node that links to the secret must get it from that node.
        let staging = public.stage("keep:test").unwrap();
        assert_eq!(staging.adopt(&secret, BlockHolders::Any).unwrap(), None);
        private.make_public(&root, &public).unwrap();
        assert!(is_public(&secret) && !private.contains(&root).unwrap());
    }

    #[test]
    fn private_content_survives_a_restart() {
        let Stores { private, public, _dir: dir } = stores();
        let root = add(&public, &["a"]);
        private.make_private(&root, &public).unwrap();
        let key = private.key(&root).unwrap();
        private.store().unwrap().close().unwrap();
        drop(private);
        let private = PrivateContent::open(dir.path().join("private"), Options::default()).unwrap();
        assert!(private.contains(&root).unwrap());
        assert_eq!(private.key(&root).unwrap(), key);
    }
}
