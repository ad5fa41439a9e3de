//! The check that a script keeps its bytes for as long as it keeps its name, if pop has given it a lifetime.

use std::collections::HashMap;

use pop_api_error::{ApiError, Result};
use pop_dag::Cid;
use pop_rpc::ErrorCode;
use pop_server::dictionary::{self, SIZES};
use pop_store::Store;
use pop_web_rules::SiteHeaders;

use super::updates::{read_file, read_rules, url};
use crate::files::stored_files::is_directory;
use crate::sites::Sites;

/// The comparison of stored versions with new files.
struct EditSearch<'a> {
    store: &'a Store,
    host: &'a str,
    /// The rules of the new files.
    rules: SiteHeaders,
}

impl Sites {
    /// Fails if `root` has a script that gets a lifetime, and a stored version has other bytes under its name. A browser would use
    /// one for the other, now or after a rollback. Cancel safe.
    pub(super) async fn check_no_script_is_edited(&self, host: &str, root: Cid) -> Result<()> {
        let earlier =
            Vec::from_iter(self.load(host).kept().into_iter().filter(|bundle| bundle.key.is_none()));
        let host = host.to_owned();
        let find = move |store: &Store| {
            let search = EditSearch { store, host: &host, rules: read_rules(store, &root)?.1 };
            // A version that has not arrived at this member, or has lost a denied file, is compared as far as it can be read.
            Ok(earlier.iter().find_map(|bundle| search.find(&mut Vec::new(), [bundle.root.0, root])))
        };
        let Some(edited) = self.with_store(find).await? else { return Ok(()) };
        let folder = dictionary::framework_folder(&edited).unwrap_or_default();
        // The step is in the message, because the answer to an upload has no hint.
        let message = format!(
            "{edited} has changed under its old name, so returning visitors would run the old file once more; build it with a \
             new name, or give `{folder}*` the header `Cache-Control: no-cache` in _headers"
        );
        Err(ApiError::new(ErrorCode::Refused, message)
            .with_hint("nothing was changed; the header helps if you edit such files after each build, from the deploy after this one"))
    }
}

impl EditSearch<'_> {
    /// Returns the URL of the first edited script in two versions of a directory. The depth limit of imports bounds the recursion.
    fn find(&self, path: &mut Vec<String>, directories: [Cid; 2]) -> Option<String> {
        let [old, new] = directories.map(|directory| dictionary::list_directory(&directory, self.store).ok());
        let old: HashMap<_, _> = old?.into_iter().map(|entry| (entry.name.clone(), entry)).collect();
        new?.iter().find_map(|entry| {
            let before = old.get(&entry.name).filter(|before| before.cid != entry.cid)?;
            let both = [before.cid, entry.cid];
            if both.iter().all(|cid| is_directory(self.store, cid)) {
                path.push(entry.name.clone());
                let found = self.find(path, both);
                path.pop();
                return found;
            }
            let url = url(path, entry);
            let is_edited = [before, entry].iter().any(|file| SIZES.contains(&file.tsize.get()))
                && dictionary::adds_lifetime(&url.parse().ok()?, &self.rules.changes(self.host, &url))
                && read_file(self.store, &before.cid).ok() != read_file(self.store, &entry.cid).ok();
            is_edited.then_some(url)
        })
    }
}
