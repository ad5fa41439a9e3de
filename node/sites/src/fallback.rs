//! The files of earlier versions that a deploy must not keep public.

use pop_api_error::Result;
use pop_dag::Cid;
use pop_dag::unixfs::{self, ResolveError};

use crate::sites::Sites;

impl Sites {
    /// Returns whether a site may serve one of these paths now. A fallback to its files would keep that one public.
    pub(crate) async fn serves_any(&self, site: &str, paths: Vec<String>) -> Result<bool> {
        let Some(current) = self.load(site).current().filter(|_| !paths.is_empty()) else { return Ok(false) };
        self.with_store(move |store| {
            let may_have = |root: &Cid, path: &str| {
                let segments: Vec<_> = path.split('/').map(str::to_owned).collect();
                let found = unixfs::resolve(root, &segments, store);
                !matches!(found, Err(ResolveError::NotFound { .. } | ResolveError::NotADirectory { .. }))
            };
            let mut roots = [current.bundle.root].into_iter().chain(current.fallback);
            Ok(roots.any(|root| paths.iter().any(|path| may_have(&root.0, path))))
        })
        .await
    }
}
