//! The table of the files that stop a deploy. It decides by paths and first bytes, and is the same for every entrance.

use std::collections::BTreeSet;

use pop_api_error::Result;
use pop_rpc::PrivateReason::{self, Archive, Database, GitIgnored, Guard, Key, Project, ServerCode, Sources};
use pop_web_rules::NEVER_SERVED;

use self::Place::{Anywhere, Top};
use crate::files::file_tree::{extension, folders, is_within, split};
use crate::private_files::copies::{originals, without_compression};
use crate::private_files::jupyter_lite::JupyterLite;
use crate::private_files::matches::Matches;
use crate::private_files::patterns::{SCRIPTS, fits};
use crate::private_files::project::Marks;
use crate::private_files::source::SourceFiles;
use crate::private_files::{first_bytes, git_ignored, project, site_types};

/// Where the names of a row count.
#[derive(Clone, Copy)]
enum Place {
    Anywhere,
    Top,
}

/// A row of the table. Its names are patterns for [`fits`], in lower case.
struct Row {
    reason: PrivateReason,
    /// The names that count in any folder.
    anywhere: &'static [&'static str],
    /// The paths from one of the [`Tops`]. A folder counts if it has code without a page beside or above that.
    top: &'static [&'static str],
}

/// The table. The first row that matches gives the reason. A test keeps the manual equal to it.
///
/// A text of an unknown type stops a deploy without a name here. A name also finds a file that is empty or does not look like text.
#[rustfmt::skip]
const TABLE: [Row; 7] = [
    Row { reason: Key, top: &[], anywhere: &[
        "*.env", "*.key", "*.p12", "*.pfx", "*.jks", "*.kdbx", "*.tfstate", "*.tfvars", "id_rsa", "id_ecdsa", "id_ed25519",
        "acme.json", "client_secret*.json", "sftp-config.json", "secrets.JS", "secrets.DATA", "credentials.JS", "credentials.DATA",
    ] },
    Row { reason: Database, top: &[], anywhere: &[
        "*.db", "*.sqlite", "*.sqlite3", "*.duckdb", "*.sql", "*.dump", "*.bson", "*.mdb", "*.accdb", "*.rdb",
    ] },
    Row { reason: Guard, anywhere: &["_middleware.JS"], top: &[
        "middleware.JS", "src/middleware.JS", "proxy.JS", "src/proxy.JS", "_worker.JS", "_worker.bundle", "vercel.json", "now.json",
        "_worker.js/", "netlify/edge-functions/",
    ] },
    Row { reason: ServerCode, anywhere: &[
        "*.php", "*.phtml", "*.inc", "*.py", "*.pyc", "*.rb", "*.r", "*.pl", "*.cgi", "*.go", "*.rs", "*.java", "*.jsp", "*.cs", "*.asp", "*.aspx",
        "wrangler*.DATA", "appsettings*.json", "application*.properties", "database.yml", WEB_INF,
    ], top: &[
        "server.JS", "server*/", "backend*/", "netlify/functions/", "netlify/functions/*.zip", "supabase/functions/", "_next/server/",
    ] },
    Row { reason: Archive, top: &[], anywhere: &["*.zip", "*.tar", "*.tgz", "*.tbz", "*.tbz2", "*.txz", "*.tzst", "*.7z", "*.rar", "*.war", "*.ear"] },
    Row { reason: Project, top: &[], anywhere: &[
        "package.json", "package-lock.json", "deno.json", "composer.json", "pyproject.toml", "gemfile", "go.mod", "cargo.toml",
        "pom.xml", "build.gradle", "build.gradle.kts", "build.sbt", "project.clj", "mix.exs", "package.swift", "*.csproj", "*.tf",
        "procfile", "dockerfile", "compose.yaml", "compose.yml", "docker-compose*.DATA", "netlify.toml", META_INF,
    ] },
    Row { reason: Sources, anywhere: &[], top: &["config.JS", "config.DATA", "*.ini", "*.log", "api/", "functions/", "lambda/", "src/", PACKAGES] },
];
/// The folders in which generators name files after pages, or put what the author offers. Only a key's bytes count there.
const GENERATED: [&str; 6] =
    ["_downloads/", "_sources/", "_next/static/", "_next/data/", "_nuxt/", "_app/immutable/"];
/// The archives that are meant for visitors: those that the pages of javadoc and Pyodide load, documents and packages.
#[rustfmt::skip]
const PUBLIC_ARCHIVES: &[&str] = &[
    "*-search-index.zip", "python_stdlib.zip", "*.docx", "*.xlsx", "*.pptx", "*.odt", "*.ods", "*.odp", "*.odg", "*.docm", "*.xlsm", "*.ppsx", "*.3mf",
    "*.epub", "*.kmz", "*.usdz",
    "*.lottie", "*.npz", "*.jar", "*.aar", "*.whl", "*.gem", "*.crate", "*.nupkg", "*.apk", "*.xpi", "*.vsix",
];
/// The folder with installed packages. It is named once, whatever it contains.
const PACKAGES: &str = "node_modules/";
/// The folders that a server for Java never sends.
const WEB_INF: &str = "web-inf/";
const META_INF: &str = "meta-inf/";

/// Returns the paths that stop a deploy. A folder stands for its files, except for keys, databases, guards and archives.
/// `published` has the lines of `_publish`. Blocks the thread.
pub(crate) fn find<'a>(
    paths: impl Iterator<Item = &'a str> + Clone,
    published: &BTreeSet<String>,
    files: &dyn SourceFiles,
) -> Result<Matches> {
    let mut matches = find_all(paths.clone(), published, files)?;
    let marks = marks(paths.clone(), &mut matches, published, files)?;
    let lasting = lasting_marks(paths.clone(), published, files);
    let nested = project::nested(paths.clone(), [&marks, &lasting], published);
    for (path, reason) in nested.into_iter().chain(project::parts(paths.clone(), &marks, &lasting, published))
    {
        matches.entry(path).or_insert(reason);
    }
    for path in git_ignored::find(paths, published, files)? {
        matches.entry(path.to_owned()).or_insert(GitIgnored);
    }
    let mut found_folders: Matches = matches
        .iter()
        .filter(|(path, _)| path.ends_with('/'))
        .map(|(path, reason)| (path.clone(), *reason))
        .collect();
    matches.retain(|path, reason| {
        let Some(folder) =
            folders(path).find(|folder| *folder != path.as_str() && found_folders.contains_key(*folder))
        else {
            return true;
        };
        if split(path.trim_end_matches('/')).0.contains(PACKAGES) {
            return false;
        }
        // The answer for a folder covers its server code, so the folder must show that it has some.
        if let Some(shown) = found_folders.get_mut(folder).filter(|_| *reason == ServerCode) {
            *shown = ServerCode.min(*shown);
        }
        matches!(reason, Key | Database | Guard | Archive)
    });
    for (folder, reason) in found_folders {
        matches.entry(folder).and_modify(|shown| *shown = reason);
    }
    Ok(matches)
}

/// Returns the files without an answer that mark a project, and adds the notes to `matches`. Keys, databases, guards and archives
/// mark none, because they also stray into sites. Blocks the thread.
fn marks<'a>(
    paths: impl Iterator<Item = &'a str>,
    matches: &mut Matches,
    published: &BTreeSet<String>,
    files: &dyn SourceFiles,
) -> Result<Marks<'a>> {
    let mut marks = Marks::new();
    for path in paths.filter(|path| !is_within(path, published)) {
        if let Some(reason) = matches.get(path).filter(|reason| **reason != Sources) {
            marks.extend(matches!(reason, ServerCode | Project).then_some((path, *reason)));
        } else if has_unknown_type(path) && site_types::is_other_text(path, files)? {
            if site_types::is_stray(path) {
                matches.insert(path.to_owned(), Sources);
            } else {
                marks.insert(path, Sources);
            }
        }
    }
    Ok(marks)
}

/// Returns the marks that are left out, because to ignore a mark does not end its project. Their names alone decide, since the
/// dashboard does not send their bytes. Blocks the thread.
pub(crate) fn lasting_marks<'a, 'p: 'a>(
    paths: impl Iterator<Item = &'p str> + Clone,
    published: &BTreeSet<String>,
    files: &'a dyn SourceFiles,
) -> Marks<'a> {
    let tops = Tops::of(paths, files);
    let left_out = files.left_out().into_iter().filter(|path| !is_within(path, published));
    let mut marks: Marks<'a> = left_out.filter_map(|path| Some((path, tops.mark_of_name(path)?))).collect();
    // The repository of a site has its first page at the top. That of a project in any language has none.
    if !files.has("index.html") && (files.has(".git/") || files.has(".git")) {
        marks.insert(".git", Project);
    }
    marks
}

/// Returns whether a file that is left out can mark a project, if nothing is known about the other files.
pub(crate) fn may_be_mark(path: &str) -> bool {
    Tops::with(split(path).0).mark_of_name(path).is_some()
}

/// Returns whether only its bytes can tell a file from a source.
fn has_unknown_type(path: &str) -> bool {
    !site_types::has_site_name(path) && !is_generated(path)
}

/// Returns the matches of the table alone, also those within a folder that matches. Blocks the thread.
pub(crate) fn find_all<'a>(
    paths: impl Iterator<Item = &'a str> + Clone,
    published: &BTreeSet<String>,
    files: &dyn SourceFiles,
) -> Result<Matches> {
    let tops = Tops::of(paths.clone(), files);
    let pages = paths.clone().filter(|path| is_page(path) && tops.code_folder(path).is_some());
    let with_pages: BTreeSet<&str> = pages.map(|path| split(path).0).collect();
    let mut matches = Matches::new();
    for path in paths {
        let is_listed = is_within(path, published);
        if let Some(packages) = tops.packages(path).filter(|_| !is_listed) {
            matches.insert(packages.to_owned(), Sources);
        }
        let is_generated = is_generated(path);
        if let Some((folder, reason)) = java_folder(path).filter(|_| !is_listed && !is_generated) {
            matches.insert(folder.to_owned(), reason);
        }
        let by_bytes = first_bytes::reason(path, files)?.filter(|reason| !is_generated || *reason == Key);
        let by_bytes = by_bytes.filter(|reason| !is_public_archive(path, *reason));
        let by_name = match tops.reason_of_name(path) {
            Some(Key) if first_bytes::is_public_key(path, files)? => None,
            other => other,
        };
        let reason = by_bytes.into_iter().chain(by_name).min();
        // A key or a guard can come into a folder long after the line for that was written.
        let is_answered = |reason| match reason {
            Key => published.contains(path),
            Guard => published.contains(path) && !is_never_served(path),
            Database | ServerCode | Archive | Project | Sources | GitIgnored => is_listed,
        };
        matches.extend(reason.filter(|reason| !is_answered(*reason)).map(|reason| (path.to_owned(), reason)));
        let Some((folder, folder_reason)) = tops.code_folder(path) else { continue };
        let has_page = folders(path).any(|own| own.len() >= folder.len() && with_pages.contains(own));
        let is_open = is_never_served(path) || (!is_listed && (folder_reason == Guard || !has_page));
        if is_open
            && !is_generated
            && !matches.contains_key(folder)
            && (reason == Some(ServerCode) || is_code(path, files)?)
        {
            matches.insert(folder.to_owned(), folder_reason);
        }
    }
    Ok(matches)
}

/// Returns why the name of one file stops a deploy, if nothing is known about the other files.
pub(crate) fn reason_of_name(path: &str) -> Option<PrivateReason> {
    Tops::with("").reason_of_name(path)
}

/// Returns whether a folder stops a deploy whatever it contains, so that a walk can pass on its path in place of its files.
/// `has` tells whether the deploy has a file beside that folder.
pub(crate) fn stops_folder(path: &str, published: &BTreeSet<String>, has: impl FnOnce(&str) -> bool) -> bool {
    let Some(top) = path.strip_suffix(PACKAGES).filter(|top| !top.contains(PACKAGES)) else { return false };
    (top.is_empty() || (top.ends_with('/') && has(&format!("{top}package.json"))))
        && !is_within(path, published)
        && !published.iter().any(|line| line.starts_with(path))
}

/// Returns whether the gateway refuses a path in every site.
pub(crate) fn is_never_served(path: &str) -> bool {
    NEVER_SERVED.contains(&path.split('/').next().unwrap_or(path))
}

/// The folders at which a site or a project begins: the top of the deploy, each outermost one with `index.html`, and each with
/// the mark of a project. Further down, names like `api/` are those of chapters and chunks.
struct Tops<'a> {
    folders: BTreeSet<&'a str>,
    jupyter_lite: JupyterLite<'a>,
}

impl<'a> Tops<'a> {
    /// Returns the top of the deploy and one more.
    fn with(folder: &'a str) -> Self {
        Self { folders: BTreeSet::from(["", folder]), jupyter_lite: JupyterLite::default() }
    }

    /// Finds the tops of a deploy. A mark that is left out of its `files` makes one too.
    fn of<'p: 'a>(paths: impl Iterator<Item = &'p str> + Clone, files: &'a dyn SourceFiles) -> Self {
        let paths = paths.map(|path| -> &'a str { path });
        let has_index = paths.clone().any(|path| path == "index.html");
        let indexes = paths.clone().map(split).filter(|(_, name)| !has_index && *name == "index.html");
        let sites: BTreeSet<&str> = indexes.map(|(folder, _)| folder).collect();
        let is_outermost = |site: &&str| !folders(site).any(|own| own != *site && sites.contains(own));
        let is_mark = |name: &str| {
            matches!(name, "wrangler.toml" | "_headers" | "_redirects")
                || find_row(Anywhere, &name.to_ascii_lowercase()) == Some(Project)
        };
        let marks = paths
            .clone()
            .chain(files.left_out())
            .filter(|path| !path.contains(PACKAGES))
            .map(split)
            .filter(|(_, name)| is_mark(name));
        let outermost = sites.iter().copied().filter(is_outermost);
        Self {
            folders: outermost.chain(marks.map(|(folder, _)| folder)).chain([""]).collect(),
            jupyter_lite: JupyterLite::find(paths),
        }
    }

    /// Returns the path of a file from each top above it.
    fn relative<'p>(&self, path: &'p str) -> impl Iterator<Item = &'p str> {
        folders(path)
            .filter(|folder| self.folders.contains(folder))
            .filter_map(move |top| path.get(top.len()..))
    }

    /// Returns why the name of a file, or that of its original, stops a deploy.
    fn reason_of_name(&self, path: &str) -> Option<PrivateReason> {
        if is_generated(path) || self.jupyter_lite.is_manifest(path) {
            return None;
        }
        let reason = |path: &str| {
            let at_top = self.relative(path).filter_map(|rest| find_row(Top, &rest.to_ascii_lowercase()));
            at_top.chain(find_row(Anywhere, &split(path).1.to_ascii_lowercase())).min()
        };
        let reasons = originals(path).filter_map(|original| reason(&original)).chain(reason(path));
        reasons.min().filter(|reason| !is_public_archive(path, *reason))
    }

    /// Returns the kind of mark that a file is by its name alone. It is one only if it would be one in the deploy, so that
    /// to ignore a file never causes a further question.
    fn mark_of_name(&self, path: &str) -> Option<PrivateReason> {
        if path.ends_with('/') || split(path).1.starts_with('.') || is_never_served(path) {
            return None;
        }
        let is_source = || has_unknown_type(path) && site_types::has_source_name(path);
        self.reason_of_name(path)
            .filter(|reason| *reason != Sources)
            .or_else(|| is_source().then_some(Sources))
            .filter(|reason| matches!(reason, ServerCode | Project | Sources))
    }

    /// Returns the folder with installed packages that contains a file.
    fn packages<'p>(&self, path: &'p str) -> Option<&'p str> {
        let is_packages =
            |rest: &&str| rest.get(..PACKAGES.len()).is_some_and(|name| name.eq_ignore_ascii_case(PACKAGES));
        path.get(..path.len() - self.relative(path).find(is_packages)?.len() + PACKAGES.len())
    }

    /// Returns the outermost folder above a file that the table names at a top, also as a backup.
    fn code_folder<'p>(&self, path: &'p str) -> Option<(&'p str, PrivateReason)> {
        self.relative(path).find_map(|rest| {
            folders(rest).skip(1).take(2).find_map(|folder| {
                let name = folder.trim_end_matches('/').to_ascii_lowercase();
                let original = originals(&name).last().unwrap_or_else(|| name.clone());
                let reason = find_row(Top, &format!("{original}/"))?;
                Some((path.get(..path.len() - rest.len() + folder.len())?, reason))
            })
        })
    }
}

/// Returns the reason of the first row of a place that has a name, which is in lower case.
fn find_row(place: Place, name: &str) -> Option<PrivateReason> {
    let names = |row: &Row| match place {
        Anywhere => row.anywhere,
        Top => row.top,
    };
    TABLE.iter().find(|row| names(row).iter().any(|pattern| fits(pattern, name))).map(|row| row.reason)
}

/// Returns the outermost [`WEB_INF`] or [`META_INF`] above a file.
fn java_folder(path: &str) -> Option<(&str, PrivateReason)> {
    folders(path).skip(1).zip(path.split_inclusive('/')).find_map(|(folder, name)| {
        let known = [WEB_INF, META_INF].into_iter().find(|known| name.eq_ignore_ascii_case(known))?;
        Some((folder, find_row(Anywhere, known)?))
    })
}

/// Returns whether a file that stops a deploy for this reason is one of the [`PUBLIC_ARCHIVES`], also if it is compressed.
fn is_public_archive(path: &str, reason: PrivateReason) -> bool {
    let is_known = |name: &str| PUBLIC_ARCHIVES.iter().any(|known| fits(known, name));
    reason == Archive && {
        let name = split(path).1.to_ascii_lowercase();
        is_known(&name) || without_compression(&name).is_some_and(is_known)
    }
}

fn is_generated(path: &str) -> bool {
    let is_at_folder = |(at, _): (usize, &str)| {
        path.get(..at).is_some_and(|before| before.is_empty() || before.ends_with('/'))
    };
    path.contains('_') && GENERATED.iter().any(|folder| path.match_indices(folder).any(is_at_folder))
}

fn is_page(path: &str) -> bool {
    matches!(extension(path), "html" | "htm")
}

/// Returns whether a file is a script, or a copy of one, other than plain JavaScript that only a browser can use.
fn is_code(path: &str, files: &dyn SourceFiles) -> Result<bool> {
    let lower = path.to_ascii_lowercase();
    if extension(&lower) == "js" {
        return first_bytes::may_be_module(path, files);
    }
    let Some(original) = originals(path).last() else { return Ok(SCRIPTS.contains(&extension(&lower))) };
    // An original that exists decides for its copies.
    Ok(SCRIPTS.contains(&extension(&original.to_ascii_lowercase())) && !files.has(&original))
}

#[cfg(test)]
mod tests;
