//! The rules that the public Rust interface of each release stays and can grow, and the record of a new release.
//!
//! The interface is read from the sources, so the rule needs no compiler. It does not see automatic traits such as `Send`.

mod facts;
pub(crate) mod growth;
mod internal;
#[cfg(test)]
mod tests;

use std::io::Write;

use anyhow::{Context, Result};
use cargo_metadata::MetadataCommand;

use self::facts::Facts;
use crate::checkout::Checkout;
use crate::finding::Finding;
use crate::modules::Workspace;

/// The folder that has a folder for each release.
const RELEASES: &str = "testdata/released";
/// The name of a release's record.
const RECORD: &str = "rust.txt";
/// The kinds of facts that a record lists in one line.
const LISTED: [&str; 2] = ["impl ", "variant "];

/// The records of all releases, each with its path.
pub(crate) struct Releases(pub(crate) Vec<(String, String)>);

impl Releases {
    /// Reads the records.
    pub(crate) fn read(checkout: &Checkout) -> Result<Self> {
        let mut records = Vec::new();
        for path in checkout.with_suffix(RECORD).filter(|path| path.starts_with(RELEASES)) {
            records.push((path.to_owned(), checkout.text(path)?.unwrap_or_default()));
        }
        anyhow::ensure!(!records.is_empty(), "{RELEASES} has no {RECORD}");
        Ok(Self(records))
    }

    /// Returns a finding for each part of a released interface that the workspace lacks, and for each addition that the
    /// next release must not have.
    pub(crate) fn check(&self, workspace: &Workspace) -> Vec<Finding> {
        let present = facts::describe(workspace);
        let lost = self.0.iter().flat_map(|(path, record)| compare(path, record, &present.facts));
        let records = self.0.iter().map(|(_, record)| record.as_str());
        lost.chain(growth::check_types(workspace, &present, records))
            .chain(internal::check(workspace, &present))
            .collect()
    }

    /// Returns whether a release has a public function with this name and these types.
    pub(crate) fn has_function(&self, signature: &syn::Signature) -> bool {
        let fact = facts::signature(&signature.ident.to_string(), signature);
        self.0.iter().any(|(_, record)| record.contains(fact.trim_start_matches("const ")))
    }
}

/// Records the interface of the workspace as that of `release`. Never replaces a record.
pub(crate) fn record(release: &str) -> Result<()> {
    let metadata = MetadataCommand::new().no_deps().exec().context("cargo metadata")?;
    let text = format_record(&facts::describe(&Workspace::read(&metadata)?).facts);
    let folder = metadata.workspace_root.join(RELEASES).join(release);
    let path = folder.join(RECORD);
    let file = std::fs::create_dir_all(&folder).and_then(|()| std::fs::File::create_new(&path));
    file.and_then(|mut file| file.write_all(text.as_bytes())).with_context(|| format!("cannot create {path}"))
}

/// Returns each subject in a line, followed by its facts in indented lines.
fn format_record(facts: &Facts) -> String {
    let mut text = String::new();
    for (subject, facts) in facts {
        let lists = LISTED.iter().filter_map(|kind| {
            let names: Vec<_> = facts.iter().filter_map(|fact| fact.strip_prefix(kind)).collect();
            (!names.is_empty()).then(|| format!("{kind}{}", names.join(" | ")))
        });
        let others = facts.iter().filter(|fact| !LISTED.iter().any(|kind| fact.starts_with(kind)));
        text.extend([subject.as_str(), "\n"]);
        text.extend(others.cloned().chain(lists).map(|line| format!(" {line}\n")));
    }
    text
}

/// Returns a finding for each fact of the record at `path` that is not present.
fn compare(path: &str, record: &str, present: &Facts) -> Vec<Finding> {
    let (mut subject, mut facts, mut findings) = ("", Vec::new(), Vec::new());
    for (number, line) in (1..).zip(record.lines()) {
        let Some(line) = line.strip_prefix(' ') else {
            (subject, facts) = (line, facts_of(line, present));
            continue;
        };
        let kind = LISTED.into_iter().find(|kind| line.starts_with(kind)).unwrap_or_default();
        for fact in line[kind.len()..].split(" | ").map(|name| format!("{kind}{name}")) {
            if facts.iter().any(|other| is_kept(&fact, other)) {
                continue;
            }
            let start = fact.split_inclusive(['(', '{', '<', ':']).next().unwrap_or_default();
            let now = facts.iter().find(|other| other.starts_with(start));
            let now = now.map_or("is missing".to_owned(), |other| format!("is now `{other}`"));
            let fix = "keep what was released, and add a new function or type beside it";
            let problem = format!("in {subject}, `{fact}` {now}");
            findings.push(Finding::error(format!("{path}:{number}"), "released", problem, fix));
        }
    }
    findings
}

/// Returns the present facts of a subject. A type without a public path may have moved to any other library.
fn facts_of<'a>(subject: &str, present: &'a Facts) -> Vec<&'a String> {
    let moved = type_name(subject).filter(|_| !present.contains_key(subject));
    let is_subject = |other: &str| other == subject || (moved.is_some() && type_name(other) == moved);
    present.iter().filter(|(other, _)| is_subject(other)).flat_map(|(_, facts)| facts).collect()
}

/// Returns the name of the type that a subject stands for, or `None` for a module.
fn type_name(subject: &str) -> Option<&str> {
    Some(subject.strip_prefix("type ")?.split_once(' ')?.1)
}

/// Returns whether a present fact keeps the promise of a released one. A function may become `const`, and `use` promises
/// only a name.
fn is_kept(released: &str, present: &str) -> bool {
    let name = || present.split(['(', '<', ':', '=']).next()?.split_whitespace().next_back();
    present == released
        || present.strip_prefix("const ") == Some(released)
        || released.strip_prefix("use ").is_some_and(|used| name() == Some(used))
}
