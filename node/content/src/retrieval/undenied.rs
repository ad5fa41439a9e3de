//! The retrieval of a root that contains denied content: all its other files arrive.

use std::time::Duration;

use pop_api_error::ApiError;
use pop_dag::{Cid, DagScope, is_leaf, unixfs};
use pop_store::Store;

use crate::retrieval::error::{FailureKind, SourceFailure};
use crate::retrieval::request::FetchRequest;
use crate::retrieval::retriever::{RetrievalJob, Retriever, SourceChoice};

/// A file or directory that the store has refused.
#[derive(Clone, Copy, Debug)]
pub struct RefusedEntry {
    /// Its CID.
    pub cid: Cid,
    /// The entry of the deny list that it is, or of which it has a block.
    pub denial: Cid,
}

/// A file or directory that has yet to be retrieved.
struct WantedEntry {
    cid: Cid,
    path: Vec<String>,
}

impl Retriever {
    /// Retrieves all files of a root that are not denied, and returns the others. A directory with denied content is retrieved
    /// entry by entry. Cancel safe.
    ///
    /// # Errors
    /// A retrieval fails for another reason.
    pub async fn retrieve_undenied(
        &self,
        root: Cid,
        choice: &SourceChoice,
        timeout: Duration,
    ) -> Result<Vec<RefusedEntry>, SourceFailure> {
        let mut wanted = vec![WantedEntry { cid: root, path: Vec::new() }];
        let mut refused = Vec::new();
        while let Some(entry) = wanted.pop() {
            let request =
                FetchRequest { path: entry.path.clone(), ..FetchRequest::whole_root(root, timeout) };
            let entity = FetchRequest { what: DagScope::Entity, ..request.clone() };
            if self.retrieve_or_refuse(request, choice).await?.is_none() {
                continue;
            }
            if let Some(denial) = self.retrieve_or_refuse(entity, choice).await? {
                refused.push(RefusedEntry { cid: entry.cid, denial });
                continue;
            }
            let store = self.stagings().store.clone();
            let below = self.stagings().pool.run(move || entry.wanted_below(&store)).await?;
            wanted.extend(below.map_err(|error| SourceFailure::new(FailureKind::Final, error))?);
        }
        Ok(refused)
    }

    /// Retrieves content, or returns the entry of the deny list that prevents it.
    async fn retrieve_or_refuse(
        &self,
        request: FetchRequest,
        choice: &SourceChoice,
    ) -> Result<Option<Cid>, SourceFailure> {
        match self.retrieve(RetrievalJob::new(request, choice.clone())).await {
            Ok(_) => Ok(None),
            Err(failure) => failure.denial().map(Some).ok_or(failure),
        }
    }
}

impl WantedEntry {
    /// Returns the entries of a stored directory, except stored files of one block, which its commit has included. Blocks the thread.
    fn wanted_below(&self, store: &Store) -> Result<Vec<Self>, ApiError> {
        let mut wanted = Vec::new();
        for entry in unixfs::list(&self.cid, store)? {
            if !is_leaf(&entry.cid) || !store.has(&entry.cid)? {
                wanted.push(Self { cid: entry.cid, path: [&self.path[..], &[entry.name]].concat() });
            }
        }
        Ok(wanted)
    }
}
