//! Makes the files of a deploy what the site serves: follows symlinks, stops for what looks private, and checks the rules.

use std::collections::BTreeSet;

use pop_api_error::{ApiError, Result};
use pop_dag::BlockSink;
use pop_dag::unixfs::{self, ResolveError};
use pop_rpc::{ErrorCode, PrivateReason, SiteDeployOptions};
use pop_store::Store;
use pop_web_rules::{RedirectRule, SiteHeaders};

use crate::deploy::removed_files::RemovedFiles;
use crate::deploy::zone_paths::ZonePath;
use crate::files::file_tree::{FileTree, is_within};
use crate::files::netlify::{self, NetlifyRules};
use crate::files::{rule_files, symlinks};
use crate::private_files::matches::Matches;
use crate::private_files::publish_list::{self, PUBLISH_FILE};
use crate::private_files::source::{ImportedSource, NamesOnly, SourceFiles};
use crate::private_files::{copies, protections, refusal, table};
use crate::records::history::{Bundle, History};
use crate::sites::Sites;
use crate::summary::first_warnings;

/// What the checks need to know about a deploy.
pub(crate) struct Preparation {
    /// The name of the site, also for its previews.
    pub(crate) site: String,
    pub(crate) aliases: Vec<String>,
    pub(crate) options: SiteDeployOptions,
    pub(crate) is_archive: bool,
    pub(crate) zones: Vec<ZonePath>,
    pub(crate) removed: RemovedFiles,
    /// Whether files that look private are left out if the current version lacks them, as for a watched folder.
    pub(crate) leave_out_new: bool,
    current: Option<CurrentFiles>,
}

/// The files of the current version.
struct CurrentFiles {
    store: Store,
    bundle: Bundle,
}

/// The files that a deploy goes on without.
struct Omitted {
    /// The copies of files that are left out.
    copies: BTreeSet<String>,
    /// Those of [`Preparation::leave_out_new`].
    new: BTreeSet<String>,
}

impl CurrentFiles {
    /// Returns whether the version has a path, or cannot tell. Blocks the thread.
    fn may_have(&self, path: &str) -> bool {
        let names: Vec<_> = path.split_terminator('/').map(str::to_owned).collect();
        let found = unixfs::resolve(&self.bundle.root.0, &names, &self.store);
        self.bundle.key.is_some()
            || !matches!(found, Err(ResolveError::NotFound { .. } | ResolveError::NotADirectory { .. }))
    }
}

impl Preparation {
    pub(crate) fn new(
        sites: &Sites,
        site: &str,
        history: &History,
        options: SiteDeployOptions,
        is_archive: bool,
        zones: Vec<ZonePath>,
    ) -> Self {
        let store = sites.0.parts.store.clone();
        Self {
            site: site.to_owned(),
            aliases: sites.aliases_of(site),
            options,
            is_archive,
            zones,
            removed: RemovedFiles::of(history),
            leave_out_new: false,
            current: history.current().map(|version| CurrentFiles { store, bundle: version.bundle }),
        }
    }

    /// Fails before the import if names stop the deploy. Only then does it read first bytes, so that the refusal is complete.
    /// Returns the paths that [`Self::leave_out_new`] keeps from the import. Blocks the thread.
    pub(crate) fn check_listing<'a>(
        &self,
        paths: impl Iterator<Item = &'a str> + Clone,
        source: &dyn SourceFiles,
    ) -> Result<BTreeSet<String>> {
        let published = publish_list::of_source(source)?;
        let deployed = paths.clone().filter(|path| *path != netlify::FILE_NAME);
        let names = NamesOnly { has: &|path| source.has(path), left_out: source.left_out() };
        if table::find(deployed, &published, &names)?.is_empty() {
            return Ok(BTreeSet::new());
        }
        Ok(self.check_private(paths, &published, source)?.new)
    }

    /// Checks and changes the imported files, and adds to the warnings about them. Blocks the thread.
    pub(crate) fn run(
        &self,
        tree: &mut FileTree<'_>,
        source: &dyn SourceFiles,
        warnings: &mut Vec<String>,
        sink: &mut dyn BlockSink,
    ) -> Result<()> {
        let is_guard = |path: &&String| {
            crate::private_files::source::may_protect(path)
                || table::reason_of_name(path) == Some(PrivateReason::Guard)
        };
        let guards = Vec::from_iter(tree.listing.links.keys().filter(is_guard).cloned());
        let links = symlinks::follow(&mut tree.listing)?;
        if let Some(lost) = guards.iter().find(|path| !tree.has(path)) {
            return Err(symlinks::lost_rules(lost));
        }
        warnings.extend(first_warnings(links.warnings.into_iter(), "symlinks"));
        let files = ImportedSource { tree: &*tree, source };
        let published = publish_list::of_source(&files)?;
        let Omitted { copies, mut new } = self.check_private(tree.below(""), &published, &files)?;
        let lost_rules = protections::lost_ignore_files(tree.below(""), &files);
        warnings.extend(publish_list::unused_lines(tree, &files)?);
        let netlify = self.read_netlify_rules(tree, warnings)?;
        let describe_copy = |path| {
            format!(
                "left out {path}, which is a copy or the source map of a file that is left out; list it in {PUBLISH_FILE} to publish it"
            )
        };
        warnings.extend(first_warnings(copies.iter().map(describe_copy), "copies"));
        new.extend(copies.into_iter().chain([netlify::FILE_NAME.to_owned()]));
        // A file that is left out stays out under each name that a symlink gives it.
        let other_names =
            links.originals.iter().filter(|(path, original)| new.contains(*original) && !new.contains(*path));
        let other_names: Vec<_> = other_names.map(|(path, _)| path.clone()).collect();
        let describe_link = |path| format!("left out {path}, a symlink to something that is left out");
        warnings.extend(first_warnings(other_names.iter().map(describe_link), "symlinks"));
        new.extend(other_names);
        tree.retain(|path| !new.contains(path));
        tree.published = published;
        warnings.extend(self.removed.leave_out(tree, &links.originals));
        if tree.listing.files.is_empty() {
            return Err(invalid(
                "there are no files to deploy, apart from those that are left out".to_owned(),
            ));
        }
        let report = rule_files::check(tree, netlify, &self.site, &self.aliases, sink)?;
        let dropped = [lost_rules, report.dropped].concat();
        if !dropped.is_empty() && self.options.skip_invalid != Some(true) {
            let all = dropped.join("; ");
            return Err(invalid(format!(
                "{all}. Correct or remove these rules; `pop site deploy --skip-invalid`, or skip-invalid over HTTP, deploys without them"
            )));
        }
        warnings.extend(dropped.into_iter().chain(report.others));
        warnings.extend(self.check_index(tree).filter(|_| !report.has_start_page));
        warnings.extend(self.zones.iter().filter_map(|zone| zone.warning(tree, &self.site)));
        Ok(())
    }

    /// Fails if the table stops the deploy, or if pages would lose a protection. Blocks the thread.
    fn check_private<'a>(
        &self,
        paths: impl Iterator<Item = &'a str> + Clone,
        published: &BTreeSet<String>,
        files: &dyn SourceFiles,
    ) -> Result<Omitted> {
        let deployed = paths.clone().filter(|path| *path != netlify::FILE_NAME);
        let mut copies = copies::of_left_out(deployed.clone(), files);
        copies.retain(|path| !is_within(path, published));
        let deployed = deployed.filter(|path| !copies.contains(*path));
        let mut matches = table::find(deployed.clone(), published, files)?;
        let mut new = BTreeSet::new();
        // Without its guard, a new page would be public.
        let may_go_on =
            !matches.is_empty() && !matches.values().any(|reason| *reason == PrivateReason::Guard);
        if let Some(current) = self.current.as_ref().filter(|_| self.leave_out_new && may_go_on) {
            let matched: BTreeSet<_> = matches.into_keys().collect();
            let is_new = |path: &&str| is_within(path, &matched) && !current.may_have(path);
            new = deployed.clone().filter(is_new).map(str::to_owned).collect();
            // A file that the site has had can need an answer now, as after a line in `.gitignore`.
            let mut old =
                table::find(deployed.clone().filter(|path| !new.contains(*path)), published, files)?;
            old.retain(|_, reason| *reason != PrivateReason::Project);
            let matched: BTreeSet<_> = old.into_keys().collect();
            new.extend(deployed.clone().filter(|path| is_within(path, &matched)).map(str::to_owned));
            let is_copy = |path: &&str| copies::originals(path).any(|original| new.contains(&original));
            new.extend(Vec::from_iter(deployed.filter(is_copy).map(str::to_owned)));
            // No visitor gets these files, and their rules can hide pages.
            new.retain(|path| ![SiteHeaders::FILE_NAME, RedirectRule::FILE_NAME].contains(&path.as_str()));
            matches = Matches::new();
        }
        let mark = table::lasting_marks(paths.clone(), published, files).into_keys().next();
        let protections = protections::find(paths, files)?;
        refusal::check(&matches, mark, &protections, |path| files.has(path))?;
        Ok(Omitted { copies, new })
    }

    /// Reads the rules of `netlify.toml`, from the option or else from the file. Fails if they protect pages.
    fn read_netlify_rules(&self, tree: &FileTree<'_>, warnings: &mut Vec<String>) -> Result<NetlifyRules> {
        let given = self.options.netlify_toml.as_ref();
        let text = given.cloned().map_or_else(|| tree.typed_text(netlify::FILE_NAME), Ok)?;
        tree.listing.reserve(netlify::memory_to_parse(&text))?;
        let rules = NetlifyRules::parse(&text);
        let describe = |line| format!("line {line} of {} has a password or a role", netlify::FILE_NAME);
        let protections: Vec<_> = rules.protections.iter().map(describe).collect();
        refusal::check(&Matches::new(), None, &protections, |_| false)?;
        let is_unused = given.is_some() || (rules.redirects.is_empty() && rules.headers.is_empty());
        if is_unused && tree.has(netlify::FILE_NAME) {
            warnings.push(format!(
                "left out {}, which has settings for another host; they do not apply here",
                netlify::FILE_NAME
            ));
        }
        Ok(rules)
    }

    /// Returns a warning if the site has no page at `/`.
    fn check_index(&self, tree: &FileTree<'_>) -> Option<String> {
        if tree.has("index.html") {
            return None;
        }
        let folders = tree.below("").filter_map(|path| path.strip_suffix("/index.html"));
        let is_all = |folder: &&str| {
            tree.below("").all(|path| path.starts_with(&format!("{folder}/")) || !path.contains('/'))
        };
        let Some(folder) = folders.min_by_key(|folder| folder.len()).filter(is_all) else {
            return Some("there is no index.html, so the site has no page at /".to_owned());
        };
        if !self.is_archive {
            return Some(format!("index.html is in a subdirectory; deploy that to serve it at / ({folder})"));
        }
        let is_plain = folder.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._".contains(&byte));
        let folder =
            if is_plain { folder.to_owned() } else { format!("'{}'", folder.replace('\'', r"'\''")) };
        Some(format!(
            "index.html is in a subdirectory, so the site has no page at /; make the archive with `tar -czf - -C {folder} .`"
        ))
    }
}

fn invalid(why: String) -> ApiError {
    ApiError::new(ErrorCode::BadInput, why).with_hint("the site is unchanged")
}

#[cfg(test)]
mod tests;
