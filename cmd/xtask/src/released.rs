//! The rule that the public Rust interface of each release stays, and the record of a new release.
//!
//! The interface is read from the sources, so the rule needs no compiler. It does not see automatic traits such as `Send`.

mod facts;
mod macros;
mod modules;
#[cfg(test)]
mod tests;

use std::io::Write;

use anyhow::{Context, Result};
use cargo_metadata::{Metadata, MetadataCommand};

use self::facts::Facts;
use self::modules::Library;
use crate::checkout::Checkout;
use crate::finding::Finding;

/// The folder that has a folder for each release.
const RELEASES: &str = "testdata/released";
/// The name of a release's record.
const RECORD: &str = "rust.txt";
/// The kinds of facts that a record lists in one line.
const LISTED: [&str; 2] = ["impl ", "variant "];

/// Returns a finding for each part of a released interface that the workspace lacks.
pub(crate) fn check(checkout: &Checkout, metadata: &Metadata) -> Result<Vec<Finding>> {
    let present = describe_workspace(metadata)?;
    let records: Vec<_> = checkout.with_suffix(RECORD).filter(|path| path.starts_with(RELEASES)).collect();
    anyhow::ensure!(!records.is_empty(), "{RELEASES} has no {RECORD}");
    let mut findings = Vec::new();
    for path in records {
        findings.extend(compare(path, &checkout.text(path)?.unwrap_or_default(), &present));
    }
    Ok(findings)
}

/// Records the interface of the workspace as that of `release`. Never replaces a record.
pub(crate) fn record(release: &str) -> Result<()> {
    let metadata = MetadataCommand::new().no_deps().exec().context("cargo metadata")?;
    let text = format_record(&describe_workspace(&metadata)?);
    let folder = metadata.workspace_root.join(RELEASES).join(release);
    let path = folder.join(RECORD);
    let file = std::fs::create_dir_all(&folder).and_then(|()| std::fs::File::create_new(&path));
    file.and_then(|mut file| file.write_all(text.as_bytes())).with_context(|| format!("cannot create {path}"))
}

/// Returns the facts of all libraries.
fn describe_workspace(metadata: &Metadata) -> Result<Facts> {
    let mut facts = Facts::new();
    let targets = metadata.workspace_packages().into_iter().flat_map(|package| &package.targets);
    for target in targets.filter(|target| target.is_lib()) {
        let folder = target.src_path.parent().context("a library without a folder")?;
        let library = Library::read(folder.as_str(), &|path| std::fs::read_to_string(path).ok())?;
        facts.extend(facts::describe(&target.name, &library));
    }
    Ok(facts)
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
    let (mut subject, mut findings) = ("", Vec::new());
    for (number, line) in (1..).zip(record.lines()) {
        let Some(line) = line.strip_prefix(' ') else {
            subject = line;
            continue;
        };
        let kind = LISTED.into_iter().find(|kind| line.starts_with(kind)).unwrap_or_default();
        let facts = || present.get(subject).into_iter().flatten();
        for fact in line[kind.len()..].split(" | ").map(|name| format!("{kind}{name}")) {
            // A function may become `const`.
            if facts().any(|other| *other == fact || other.strip_prefix("const ") == Some(&fact)) {
                continue;
            }
            let start = fact.split_inclusive(['(', '{', '<', ':']).next().unwrap_or_default();
            let now = facts().find(|other| other.starts_with(start));
            let now = now.map_or("is missing".to_owned(), |other| format!("is now `{other}`"));
            let fix = "keep what was released, and add a new function or type beside it";
            let problem = format!("in {subject}, `{fact}` {now}");
            findings.push(Finding::error(format!("{path}:{number}"), "released", problem, fix));
        }
    }
    findings
}
