//! The removal of a leaked file from all versions and previews of a site.
//!
//! The current files get a new version, which every release understands. Earlier versions keep their numbers, and a record
//! gives each a bundle without the file. Each record is complete in itself, and the versions say what is left to do. So after
//! a crash, the same command does the rest. The last record says which versions were searched, so that those of a member which
//! has missed the removal cannot bring the file back.

use std::collections::BTreeSet;

use pop_api_error::{ApiError, Result};
use pop_dag::Cid;
use pop_records::Confirmations;
use pop_rpc::{ErrorCode, Reporter, SiteFileRemoval, SiteVersionName};
use pop_store::{Staging, Store};
use pop_task::{Cancel, NameLock, unix_seconds};
use pop_trade::MemberLinks;

use crate::deploy::PackedBundle;
use crate::file_tree::{FileTree, join};
use crate::history::{Bundle, History, LeakedFile, Removal, Version, unknown_site};
use crate::leftovers::{Leftovers, with_compressed};
use crate::prepare::summarize;
use crate::seen::Seen;
use crate::sites::{Sites, parse_name};
use crate::version_files::{Contents, stored_name, version_name};

/// One run of the removal.
struct FileRemoval<'a> {
    sites: &'a Sites,
    /// The path of the file, and those of the compressed copies that a site can have for it.
    paths: [String; 3],
    progress: Reporter,
    result: SiteFileRemoval,
}

/// The bundles of one host by what must happen to them, one for each root.
#[derive(Default)]
struct Plan {
    rewrite: Vec<Bundle>,
    /// Those that have the file but are not kept, and those that cannot be searched.
    remove: Vec<Bundle>,
}

/// Removes a file from all versions and previews of a site, on all members. If the future is dropped, some versions may still
/// have the file.
///
/// # Errors
/// The site does not exist, this node has no root of it with the file, or the store fails.
pub async fn remove_file(
    sites: &Sites,
    site: &str,
    file: &str,
    progress: Reporter,
) -> Result<SiteFileRemoval> {
    let mut result = SiteFileRemoval::default();
    result.site = parse_name(site)?;
    result.file = join("", file);
    let paths = with_compressed(&result.file);
    FileRemoval { sites, paths, progress, result }.run().await
}

impl FileRemoval<'_> {
    async fn run(mut self) -> Result<SiteFileRemoval> {
        let (sites, site) = (self.sites, self.result.site.clone());
        sites.0.parts.records.caught_up().await;
        let history = sites.load(&site);
        if history.stamp.is_none() {
            return Err(unknown_site(&site).with_hint(
                "`pop site list` shows the sites; the roots of a removed site stay cached until `pop rm ROOT`",
            ));
        }
        history.require_current(&site)?;
        let mut seen = sites.seen(&site);
        let found = self.find().await;
        // Another member can have the root of a preview that has ended, even if this node has no such file.
        if sites.0.parts.members.as_ref().is_some_and(MemberLinks::has_members) {
            sites.record_removal(&site, &Removal::Path { path: self.result.file.clone() }, &mut seen).await?;
        }
        let (contents, leaked) = found?;
        for file in &leaked {
            sites.record_removal(&site, &Removal::File(file.clone()), &mut seen).await?;
        }
        let hosts = [vec![site.clone()], sites.previews_of(&site)].concat();
        for host in &hosts {
            self.remove_from(host).await?;
        }
        // The record deletes a version that arrives during the search. Its writer waits for this lock, and so learns of that.
        let lock = sites.lock(&site).await;
        seen = sites.seen(&site);
        let checked = self.check_versions(&contents).await;
        if checked.is_ok() {
            let searched = Removal::Searched { searched: self.result.file.clone() };
            sites.record_removal(&site, &searched, &mut seen).await?;
        }
        drop(lock);
        for host in &hosts {
            sites.release(host).await?;
        }
        checked?;
        for file in leaked {
            let own = sites.clone();
            let warning = sites.with_store(move |store| check_store(&own, store, &file)).await?;
            self.result.warnings.extend(warning);
        }
        let unmarked = self.leftovers().await?.unmarked;
        self.result.warnings.extend(describe_unmarked(&unmarked));
        if sites.0.parts.backed.is_some() {
            self.result.warnings.push("the backing store keeps the old versions for seven days".to_owned());
        }
        let Confirmations { confirmed, missing } = sites.0.parts.records.replicated().await;
        self.result.confirmed = confirmed;
        self.result.missing = missing;
        Ok(self.result)
    }

    /// Searches the roots that no history lists.
    async fn leftovers(&self) -> Result<Leftovers> {
        let (sites, site, file) = (self.sites.clone(), self.result.site.clone(), self.result.file.clone());
        self.sites.with_store(move |store| sites.find_leftovers(store, &site, &file)).await
    }

    /// Returns all forms that the file has in the versions, and the public ones with their paths, also those of leftovers.
    async fn find(&self) -> Result<(Contents, Vec<LeakedFile>)> {
        let SiteFileRemoval { site, file, .. } = &self.result;
        let Leftovers { files: mut leaked, unmarked } = self.leftovers().await?;
        let mut contents = Contents::default();
        contents.public.extend(leaked.iter().map(|leaked| leaked.cid.0));
        let (mut is_found, mut unknown) = (!leaked.is_empty(), Vec::new());
        for (host, version) in self.sites.all_versions(site) {
            let Some(files) = self.sites.files_of(version.bundle).await? else {
                unknown.push(version_name(&host, &version));
                continue;
            };
            for (path, found) in self.paths.iter().filter_map(|path| Some((path, files.get(path)?))) {
                is_found = true;
                contents.insert(found, &files);
                let public = LeakedFile { path: path.clone(), cid: found.cid.into() };
                if contents.public.contains(&found.cid) && !leaked.contains(&public) {
                    leaked.push(public);
                }
            }
        }
        if is_found {
            return Ok((contents, leaked));
        }
        let mut hint =
            "name a file, not a directory, by its path in the deployed directory, like docs/a.pdf".to_owned();
        if !unknown.is_empty() {
            let unknown = summarize(unknown.into_iter());
            hint += &format!(
                "; this node lacks the files of {unknown}, which `pop site rm HOST VERSION` removes"
            );
        }
        if let Some(unmarked) = describe_unmarked(&unmarked) {
            hint += &format!("; {unmarked}");
        }
        let message = format!("no stored version or preview of {site} has the file {file:?}");
        Err(ApiError::new(ErrorCode::NotFound, message).with_hint(hint))
    }

    /// Removes the file from the versions of the site or of one preview.
    async fn remove_from(&mut self, host: &str) -> Result<()> {
        let mut lock = self.sites.lock(host).await;
        let mut seen = self.sites.seen(host);
        let history = self.sites.load(host);
        // A preview can expire meanwhile, or have only versions that are never served again.
        let Some(current) = history.current() else {
            for version in &history.versions {
                self.sites.record_removal(host, &Removal::Root(version.bundle.root), &mut seen).await?;
            }
            return Ok(());
        };
        let plan = self.plan(host, &history, current).await?;
        let names = |bundle: &Bundle| -> Vec<_> {
            let versions = history.listed().filter(|version| version.bundle.root == bundle.root);
            versions.map(|version| SiteVersionName::new(host.to_owned(), version.number)).collect()
        };
        // The fallback ends first, because its files are about to be deleted.
        let mut affected = plan.rewrite.iter().chain(&plan.remove);
        if affected.any(|bundle| current.fallback == Some(bundle.root))
            && plan.rewrite.iter().all(|bundle| bundle.root != current.bundle.root)
        {
            lock = self.make_current(lock, current, current.bundle, &seen).await?;
        }
        // A rewritten version can get one of these roots, and a removal applies to all versions before it.
        for bundle in &plan.remove {
            self.sites.record_removal(host, &Removal::Root(bundle.root), &mut seen).await?;
            self.result.removed.extend(names(bundle));
        }
        for old in plan.rewrite {
            let packed = self.rewrite(lock, old).await?;
            lock = packed.lock;
            self.result.warnings.extend(packed.evicted);
            if old.root == current.bundle.root {
                let warnings = &mut self.result.warnings;
                let fetched =
                    self.sites.distribute(host, packed.bundle, &seen, true, warnings, &self.progress).await?;
                let failure = |(member, outcome): (String, Result<(), String>)| {
                    Some(format!("{member}: {}", outcome.err()?))
                };
                warnings.extend(fetched.into_iter().filter_map(failure));
                lock = self.make_current(lock, current, packed.bundle, &seen).await?;
            }
            let without = Some(self.result.file.clone());
            let replacement =
                Removal::Replacement { replaced: old.root, by: Box::new(packed.bundle), without };
            self.sites.record_removal(host, &replacement, &mut seen).await?;
            self.sites.record_removal(host, &Removal::Root(old.root), &mut seen).await?;
            self.result.rewritten.extend(names(&old));
        }
        Ok(())
    }

    /// Sorts the bundles of a host. The current one comes first.
    async fn plan(&self, host: &str, history: &History, current: Version) -> Result<Plan> {
        let (mut plan, mut seen, kept) = (Plan::default(), BTreeSet::new(), history.kept());
        for Version { bundle, .. } in std::iter::once(&current).chain(history.listed().rev()) {
            if !seen.insert(bundle.root.0) {
                continue;
            }
            let is_kept = kept.contains(bundle);
            if *bundle == current.bundle {
                self.sites.pin(host, *bundle).await?;
            }
            match self.sites.files_of(*bundle).await? {
                Some(files) if self.paths.iter().all(|path| files.get(path).is_none()) => {}
                Some(_) if is_kept => plan.rewrite.push(*bundle),
                None if *bundle == current.bundle => {
                    let message = format!("this node lacks the current version of {host}");
                    return Err(ApiError::new(ErrorCode::Storage, message).with_hint("run `pop doctor`"));
                }
                Some(_) | None => plan.remove.push(*bundle),
            }
        }
        Ok(plan)
    }

    /// Commits and pins a bundle like `old`, without the file and its variants.
    async fn rewrite(&self, lock: NameLock, old: Bundle) -> Result<PackedBundle> {
        let names = self.paths.each_ref().map(|path| stored_name(old.key, path));
        let write = move |store: &Store, staging: &mut Staging, _: &Cancel| {
            let mut tree = FileTree::read(store, old.root.0)?;
            crate::symlinks::follow(&mut tree.listing)?;
            tree.retain(|path| names.iter().all(|name| name != path));
            tree.write(None, staging)
        };
        self.sites.derive(lock, old, old, write, &self.progress).await
    }

    /// Appends a version like `current` that serves only the files of `bundle`.
    async fn make_current(
        &self,
        lock: NameLock,
        current: Version,
        bundle: Bundle,
        seen: &Seen,
    ) -> Result<NameLock> {
        let number = self.sites.load(lock.name()).next_number();
        let next = Version { number, bundle, time: unix_seconds(), fallback: None, ..current };
        self.sites.append(lock, next, seen).await
    }

    /// Fails if a version has the file, and warns of those that have its bytes under another name.
    async fn check_versions(&mut self, contents: &Contents) -> Result<()> {
        for (host, version) in self.sites.all_versions(&self.result.site) {
            let Some(files) = self.sites.files_of(version.bundle).await? else { continue };
            let name = version_name(&host, &version);
            if self.paths.iter().any(|path| files.get(path).is_some()) {
                let message = format!("{name} has got {} during the removal", self.result.file);
                return Err(ApiError::new(ErrorCode::Refused, message)
                    .with_hint("remove the file from what is deployed, and run the command again"));
            }
            self.result
                .warnings
                .extend(files.describe_copies(contents).map(|copies| format!("{name} has {copies}")));
        }
        Ok(())
    }
}

/// Deletes the leftovers of a file, and returns a warning if the store still has its bytes. Blocks the thread.
fn check_store(sites: &Sites, store: &Store, file: &LeakedFile) -> Result<Option<String>> {
    let (roots, LeakedFile { path, cid }) = (sites.sweep(store, file)?, file);
    if !store.has(&cid.0)? {
        store.withhold(&cid.0, store)?;
        return Ok(None);
    }
    let holders = if roots.is_empty() {
        "other content of this node has the same bytes".to_owned()
    } else {
        format!("you or another site keep {}", summarize(roots.iter().map(Cid::to_string)))
    };
    Ok(Some(format!(
        "{path} stays public as /ipfs/{cid}, because {holders}; remove that content too, or deny the CID"
    )))
}

/// Names the cached roots that have a file at the path, but are not known to belong to the site.
fn describe_unmarked(roots: &BTreeSet<Cid>) -> Option<String> {
    let names = summarize(roots.iter().map(Cid::to_string));
    (!roots.is_empty()).then(|| {
        format!("other cached roots have a file at this path, and `pop rm ROOT` deletes one: {names}")
    })
}
