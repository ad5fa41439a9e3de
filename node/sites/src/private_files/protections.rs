//! The rules with which other hosts protect pages. They do not apply here, so they stop a deploy. Lines are read in lower case.

use std::collections::BTreeSet;

use pop_api_error::Result;
use pop_rpc::PrivateReason;

use crate::files::file_tree::{extension, folders, split};
use crate::private_files::copies::originals;
use crate::private_files::source::{SourceFiles, may_protect};
use crate::private_files::table;

/// The statuses and flags with which Apache keeps a visitor from a file.
const APACHE_REFUSALS: [&str; 9] = ["401", "403", "404", "410", "503", "f", "forbidden", "g", "gone"];
/// The parts of Apache's variables that tell one visitor from another.
const APACHE_IDENTITIES: [&str; 4] = ["remote_", "cookie", "authorization", "forwarded-for"];
/// The paths with rules that can hide a page, and the folders with the guards of the table.
const TOP_GUARDS: [&str; 5] =
    ["_redirects", "netlify.toml", "netlify/", "netlify/edge-functions/", "_worker.js/"];
/// The hidden files that name what Cloudflare and Vercel do not upload.
const IGNORE_FILES: [&str; 6] =
    [".assetsignore", ".cfignore", ".netlifyignore", ".nowignore", ".surgeignore", ".vercelignore"];

/// Describes the first protection of each file with rules among `paths` or left out, and of each `.htaccess` in their folders.
/// Blocks the thread.
pub(crate) fn find<'a>(
    paths: impl Iterator<Item = &'a str> + Clone,
    files: &dyn SourceFiles,
) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for path in paths.clone() {
        found.extend(find_in_file(path, files)?);
    }
    let ignored = pop_os::text::searchable(&files.rule_file(".popignore")?);
    // A pattern like `.*`, or a bare name, says nothing about the pages of one `.htaccess`.
    let answered: BTreeSet<_> = pop_os::text::lines(&ignored)
        .filter_map(|line| pop_os::text::trim(line.text()).strip_prefix('/'))
        .collect();
    // A line with its name is an answer, but a mode or a pattern like `_*` is none.
    let lines = pop_os::text::lines(&ignored).map(|line| pop_os::text::trim(line.content()));
    let names = BTreeSet::from_iter(lines.map(|line| line.trim_start_matches("./").trim_matches('/')));
    let is_named = |path: &str| names.contains(path) || names.contains(split(path).1);
    for path in files.left_out().into_iter().filter(|path| !is_named(path.trim_end_matches('/'))) {
        let protection = if is_guard(path) {
            Some(format!("{path} can keep visitors out, but a pattern or its mode leaves it out"))
        } else {
            find_in_file(path, files)?
        };
        let step = format!("if the pages may be public, write /{path} into .popignore");
        found.extend(protection.map(|protection| format!("{protection} ({step})")));
    }
    for path in each_folder(paths).map(|folder| format!("{folder}.htaccess")) {
        if !answered.contains(path.as_str())
            && let Some(number) = apache_restriction(&lower_text(&path, files)?)
        {
            found.push(format!(
                "line {number} of {path} can keep visitors out (if its pages may be public, write /{path} into .popignore)"
            ));
        }
    }
    Ok(found)
}

/// Returns whether a deploy must know of a file or a folder although it is left out.
pub(crate) fn counts_when_left_out(path: &str) -> bool {
    table::may_be_mark(path) || may_protect(path) || is_guard(path)
}

/// Returns whether a path has code or rules that run before pages are sent, whatever they say.
fn is_guard(path: &str) -> bool {
    TOP_GUARDS.contains(&path) || table::reason_of_name(path) == Some(PrivateReason::Guard)
}

/// Describes each ignore file of another host in the folders of `paths` that has no `.popignore` beside it. Blocks the thread.
pub(crate) fn lost_ignore_files<'a>(
    paths: impl Iterator<Item = &'a str>,
    files: &dyn SourceFiles,
) -> Vec<String> {
    let candidates = each_folder(paths).flat_map(|folder| IGNORE_FILES.map(|name| format!("{folder}{name}")));
    candidates
        .filter(|path| files.has(path) && !files.has(&format!("{}.popignore", split(path).0)))
        .map(|path| format!("{path} does not apply here, so the files that it names would be public; copy it to .popignore"))
        .collect()
}

/// Returns the folders of paths, except those of installed packages. Each comes once if the paths of a folder are adjacent.
fn each_folder<'a>(paths: impl Iterator<Item = &'a str>) -> impl Iterator<Item = &'a str> {
    let mut last: Option<&str> = None;
    paths.filter(|path| !path.contains("node_modules/")).flat_map(move |path| {
        let previous = last.replace(path);
        folders(path).filter(move |folder| previous.is_none_or(|previous| !previous.starts_with(folder)))
    })
}

/// Describes the first protection in a file with rules, or in a copy of one. Those in subfolders count, because they are served.
fn find_in_file(path: &str, files: &dyn SourceFiles) -> Result<Option<String>> {
    let name = split(path).1.to_ascii_lowercase();
    let name = originals(&name).last().unwrap_or_else(|| name.clone());
    let is_page = matches!(extension(&name), "html" | "md");
    let rule: fn(&str) -> Option<&'static str> = match name.as_str() {
        "staticwebapp.config.json" => {
            let is_guard = is_azure_guard(&lower_text(path, files)?);
            return Ok(is_guard.then(|| format!("{path} has a route that only users with a role may pass")));
        }
        "netlify.toml" => netlify_protection,
        "web.config" => iis_protection,
        _ if name.starts_with("_headers") && !is_page => header_protection,
        _ if name.starts_with("_redirects") && !is_page => redirect_protection,
        _ => return Ok(None),
    };
    let text = lower_text(path, files)?;
    let found = pop_os::text::lines(&text)
        .find_map(|line| Some((line.number(), rule(pop_os::text::trim(line.text()))?)));
    Ok(found.map(|(number, what)| format!("line {number} of {path} has {what}")))
}

fn lower_text(path: &str, files: &dyn SourceFiles) -> Result<String> {
    Ok(pop_os::text::searchable(&files.rule_file(path)?).to_lowercase())
}

/// Returns the number of the first line of a `.htaccess` that can keep a visitor from some file. No pattern is evaluated.
fn apache_restriction(text: &str) -> Option<usize> {
    let lines = || {
        pop_os::text::lines(text).map(|line| (line.number(), Vec::from_iter(line.text().split_whitespace())))
    };
    let allows_all = lines().any(|(_, words)| words == ["allow", "from", "all"]);
    let is_refusal =
        |word: &str| APACHE_REFUSALS.contains(&word.trim_matches('"').rsplit('=').next().unwrap_or(word));
    let restricts = |words: &[&str]| match words {
        ["require", "all", "granted"] | ["allow", "from", "all"] | ["order", "deny,allow"] => false,
        ["order", ..] => !allows_all,
        ["require" | "allow" | "deny", ..] => true,
        ["redirect" | "redirectmatch", status, ..] => is_refusal(status),
        ["rewritecond", rest @ ..] => {
            rest.iter().any(|word| APACHE_IDENTITIES.iter().any(|part| word.contains(part)))
        }
        // The flags of a continued line are not seen.
        ["rewriterule", .., "\\"] => true,
        ["rewriterule", _, target, flags @ ..] => {
            target.contains(".php")
                || flags.iter().flat_map(|word| word.split(['[', ',', ']'])).any(is_refusal)
        }
        _ => false,
    };
    lines().find(|(_, words)| restricts(words)).map(|(number, _)| number)
}

/// Describes the secret in a line of `_headers`. A password in a comment would be public too.
fn header_protection(line: &str) -> Option<&'static str> {
    let is_header = line.split([' ', '\t', ':', '=']).next() == Some("basic-auth");
    let has_password = assignments(line, "basic-auth").any(|value| value.contains(':'));
    (is_header || (has_password && !line.starts_with('/'))).then_some("a password (Basic-Auth)")
}

/// Describes the protection or the secret in a line of `_redirects`.
fn redirect_protection(line: &str) -> Option<&'static str> {
    let words: Vec<_> = pop_os::text::words(line).collect();
    // `role=:name` matches a query.
    let is_role = |word: &&str| word.strip_prefix("role=").is_some_and(|roles| !roles.starts_with(':'));
    if words.iter().take_while(|word| !word.starts_with('#')).any(is_role) {
        return Some("a rule that only users with a role may pass (Role=)");
    }
    // Visitors see the target of a redirect, but not that of a proxy.
    let is_proxy = words.iter().any(|word| word.trim_end_matches('!') == "200");
    let has_secret = |url: &str| {
        let host = url.split(['/', '?']).next().unwrap_or(url);
        let query = url.split(['?', '&']).skip(1);
        let is_secret = |(name, value): (&str, &str)| {
            !value.starts_with(':')
                && ["key", "token", "secret", "password"].iter().any(|end| name.ends_with(end))
        };
        host.contains('@') || query.filter_map(|pair| pair.split_once('=')).any(is_secret)
    };
    let mut urls = words.iter().filter_map(|word| Some(word.split_once("://")?.1));
    (is_proxy && urls.any(has_secret)).then_some("a proxy rule with a password or key")
}

/// Returns whether the text of Azure's `staticwebapp.config.json` has a route that anonymous visitors may not pass.
fn is_azure_guard(text: &str) -> bool {
    let Ok(settings) = serde_json::from_str::<serde_json::Value>(text) else {
        return text.contains("allowedroles");
    };
    let routes = settings["routes"].as_array().into_iter().flatten();
    let mut lists = routes.filter_map(|route| route["allowedroles"].as_array());
    lists.any(|roles| roles.iter().all(|role| role.as_str() != Some("anonymous")))
}

/// Describes the protection in a line of the `web.config` of IIS.
fn iis_protection(line: &str) -> Option<&'static str> {
    let signs = ["<deny ", r#"accesstype="deny""#, r#"allowunlisted="false""#];
    signs.iter().any(|sign| line.contains(sign)).then_some("a rule that keeps visitors out")
}

/// Describes the protection in a line of `netlify.toml`.
fn netlify_protection(line: &str) -> Option<&'static str> {
    if line.starts_with('#') {
        None
    } else if assignments(line, "basic-auth").next().is_some() {
        Some("a password (Basic-Auth)")
    } else {
        let has_roles = assignments(line, "role").any(|roles| roles.starts_with('['));
        has_roles.then_some("a rule that only users with a role may pass (Role)")
    }
}

/// Returns the text after each `key =` or `key:` in TOML, JSON or headers.
fn assignments<'a>(text: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    text.match_indices(key).filter_map(move |(at, _)| {
        let (before, rest) = text.split_at(at);
        let rest =
            rest.strip_prefix(key)?.trim_start_matches(['"', '\'', ' ', '\t']).strip_prefix(['=', ':'])?;
        let is_longer = before.ends_with(|letter: char| letter.is_alphanumeric() || "_-".contains(letter));
        (!is_longer).then(|| rest.trim_start())
    })
}
