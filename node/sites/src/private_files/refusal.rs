//! The error of a deploy whose files look private or would lose a protection. It names paths and lines, and never quotes them.

use std::collections::BTreeSet;

use pop_api_error::{ApiError, Result};
use pop_rpc::{ErrorCode, PrivateReason, Undecided, UndecidedPath};

use crate::private_files::matches::Matches;
use crate::private_files::publish_list::{self, PUBLISH_FILE};
use crate::private_files::source::NamesOnly;
use crate::private_files::table;
use crate::summary::summarize;

/// The folders into which generators write a site, in the order in which they are offered. `public` is also a folder of sources.
const BUILDS: [&str; 14] = [
    "dist",
    "dist/client",
    "build",
    "build/client",
    "build/html",
    "_build/html",
    "docs/_build/html",
    "_site",
    "out",
    ".output/public",
    "docs/.vitepress/dist",
    "site",
    "www",
    "public",
];
/// The number of paths in [`Undecided`].
const MAX_LISTED: usize = 1000;
/// The number of paths that a message names for each reason.
const MAX_NAMED: usize = 20;
/// That number for the parts of a project. It is higher, so that one answer covers a whole project.
const MAX_NAMED_PARTS: usize = 100;

/// Returns the paths that would stop a deploy by their names alone. `paths` has the files that are neither hidden nor ignored,
/// `left_out` the other paths, and `publish` is the text of `_publish`.
pub(crate) fn check_names(
    paths: &BTreeSet<String>,
    left_out: &BTreeSet<String>,
    publish: &str,
) -> Option<Undecided> {
    let deployed = paths.iter().map(String::as_str).filter(|path| *path != crate::files::netlify::FILE_NAME);
    let has = |path: &str| paths.contains(path) || left_out.contains(path);
    let names = NamesOnly { has: &has, left_out: left_out.iter().map(String::as_str).collect() };
    let matches = table::find(deployed, &publish_list::paths(publish), &names).ok()?;
    (!matches.is_empty()).then(|| undecided(&matches, has))
}

/// Fails if there are matches or protections. `mark` is one of [`table::lasting_marks`], and `has` tells whether the source has a file.
pub(crate) fn check(
    matches: &Matches,
    mark: Option<&str>,
    protections: &[String],
    has: impl Fn(&str) -> bool,
) -> Result<()> {
    let protected = (!protections.is_empty()).then(|| {
        format!(
            "{}, but all files of a site are public; remove that and the pages that it protects, or give the whole site a \
             password with `pop site deploy --password-file`",
            summarize(protections.iter().cloned())
        )
    });
    if matches.is_empty() {
        let error = |message| ApiError::new(ErrorCode::BadInput, message).with_hint("the site is unchanged");
        return protected.map(error).map_or(Ok(()), Err);
    }
    let undecided = undecided(matches, has);
    let also = protected.map(|text| format!("; also, {text}")).unwrap_or_default();
    let message = format!("some files look private: {}{also}", describe(matches));
    let build =
        undecided.build.as_ref().map(|folder| format!("deploy the subdirectory {folder} instead, or "));
    let mut hint = format!(
        "{}list each path in .popignore to leave it out, or in {PUBLISH_FILE} to publish it",
        build.unwrap_or_default()
    );
    hint.extend(explain_parts(matches, mark).map(|text| format!("; {text}")));
    if matches.values().any(|reason| *reason == PrivateReason::Guard) {
        hint.push_str("; guards do not apply here, so leave out the pages that they protect too");
    }
    let mut error = ApiError::new(ErrorCode::BadInput, message).with_hint(hint);
    error.0.undecided = Some(Box::new(undecided));
    Err(error)
}

/// Returns why the parts of a project need an answer, or which shorter answer is enough.
fn explain_parts(matches: &Matches, mark: Option<&str>) -> Option<String> {
    let has = |wanted| matches.values().any(|reason| *reason == wanted);
    if !has(PrivateReason::Project) {
        return None;
    }
    if let Some(mark) = mark {
        return Some(format!("{mark} marks a project, also when it is left out"));
    }
    (has(PrivateReason::ServerCode) || has(PrivateReason::Sources)).then(|| {
        format!("if the code and the sources are downloads, their lines in {PUBLISH_FILE} are enough")
    })
}

/// Names the first paths of each reason, and counts the others.
pub(crate) fn describe(matches: &Matches) -> String {
    let sorted = sorted(matches);
    let groups = sorted.chunk_by(|one, next| one.1 == next.1).filter_map(|group| {
        let reason = group.first()?.1;
        let count = if reason == PrivateReason::Project { MAX_NAMED_PARTS } else { MAX_NAMED };
        let named: Vec<_> = group.iter().take(count).map(|(path, _)| *path).collect();
        let more = group.len() - named.len();
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        Some(format!("{}{more} ({})", named.join(", "), reason.label()))
    });
    groups.collect::<Vec<_>>().join("; ")
}

fn undecided(matches: &Matches, has: impl Fn(&str) -> bool) -> Undecided {
    let listed = sorted(matches).into_iter().take(MAX_LISTED);
    Undecided {
        paths: listed.map(|(path, reason)| UndecidedPath { path: path.to_owned(), reason }).collect(),
        more: matches.len().saturating_sub(MAX_LISTED),
        build: BUILDS.into_iter().find(|folder| has(&format!("{folder}/index.html"))).map(str::to_owned),
    }
}

/// Returns the matches by their reasons, and those nearest to the top first. The parts of a project follow their causes.
fn sorted(matches: &Matches) -> Vec<(&str, PrivateReason)> {
    let mut sorted: Vec<_> = matches.iter().map(|(path, reason)| (path.as_str(), *reason)).collect();
    sorted.sort_by_cached_key(|(path, reason)| {
        let is_of_project = *reason == PrivateReason::Project;
        let is_part = is_of_project && table::reason_of_name(path) != Some(PrivateReason::Project);
        (is_of_project, *reason, is_part, path.trim_end_matches('/').matches('/').count())
    });
    sorted
}
