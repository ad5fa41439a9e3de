use super::*;

const RELEASED: &str = r#"
    mod inner {
        use std::io;
        pub struct Closed { pub a: u8, pub b: std::path::PathBuf }
        #[non_exhaustive] pub struct Open { pub c: u8, /* open */ }
        #[derive(Clone, Debug)] pub struct Handle { private: u8 }
        pub enum Mode { On, Off(u8), /* mode */ }
        #[non_exhaustive] pub enum Failure { Full, Late { by: u8 }, /* failure */ }
        pub trait Source { fn read(&self) -> u8; /* source */ }
        pub struct Pathless { pub d: u8 }
        pub fn open(name: &str) -> io::Result<Pathless> { todo!() }
    }
    mod more {
        use crate::Handle;
        impl Handle { pub fn size(&self, unit: u8) -> u64 { 0 } /* handle */ }
        impl From<Handle> for u8 { fn from(_: Handle) -> u8 { 0 } }
        macro_rules! params {
            ($($name:ident { $($field:ident: $type:ty),* })*) => { $( pub struct $name { $(pub $field: $type),* } )* };
        }
        params! { Get { cid: String } Put { path: Vec<u8>, pin: bool } }
    }
    pub use inner::{Closed, Failure, Handle, Mode, Open, Source, open};
    pub use more::*;
    pub mod limit { pub const MAX: usize = 1; }
"#;

fn describe(source: &str) -> Facts {
    facts::describe(&Workspace::of(&[("sample", source)])).facts
}

/// Returns the problems after `old` was replaced by `new` in the released source.
fn problems(old: &str, new: &str) -> Vec<String> {
    assert!(RELEASED.contains(old), "{old}");
    let record = format_record(&describe(RELEASED));
    let findings = compare(RECORD, &record, &describe(&RELEASED.replace(old, new)));
    findings.into_iter().map(|finding| finding.problem).collect()
}

#[test]
fn compatible_changes_pass() {
    for (old, new) in [
        ("/* open */", "pub more: u8"),
        ("private: u8", "private: u16, pub more: u8"),
        ("/* failure */", "Other(u8)"),
        ("/* source */", "fn size(&self) -> u8 { 0 }"),
        ("/* handle */", "pub fn name(&self) {}"),
        ("pub fn size(&self, unit: u8)", "pub const fn size(&self, mut other: u8)"),
        ("Clone, Debug", "Debug, Copy, Clone"),
        ("std::path::PathBuf", "PathBuf"),
        ("inner", "moved"),
        ("Source, open}", "Source, open, Pathless, Handle as Other}"),
        ("params! {", "params! { List { all: bool }"),
    ] {
        assert_eq!(problems(old, new), [""; 0], "{new}");
    }
}

#[test]
fn breaking_changes_fail_with_the_item() {
    for (old, new, expected) in [
        ("Source, open}", "Source}", "`fn open(&str) -> io::Result<Pathless>` is missing"),
        ("pub mod limit", "#[cfg(test)] pub mod limit", "`mod limit` is missing"),
        ("MAX: usize", "MAX: u64", "is now `const MAX: u64`"),
        ("pub a: u8,", "pub a: u8, pub more: u8,", "is now `fields {a: u8, b: PathBuf, more: u8}`"),
        ("pub a: u8,", "pub a: u8, private: u8,", "Closed, `fields {a: u8, b: PathBuf}`"),
        ("pub struct Closed", "#[non_exhaustive] pub struct Closed", "Closed, `fields {"),
        ("pub c: u8", "c: u8", "`fields c: u8` is missing"),
        ("pub d: u8", "pub d: u16", "Pathless, `fields {d: u8}`"),
        ("/* mode */", "Auto", "is now `variants {Auto, Off(..), On}`"),
        ("Off(u8)", "Off(u16)", "is now `Off {0: u16}`"),
        ("Full,", "", "`variant Full` is missing"),
        ("by: u8", "by: u8, why: u8", "`Late {by: u8}`"),
        ("/* source */", "fn size(&self) -> u8;", "is now `requires {read, size}`"),
        ("trait Source", "trait Source: Send", "is now `supertraits {Send}`"),
        ("unit: u8", "unit: u8, exact: bool", "is now `fn size(&self, u8, bool) -> u64`"),
        ("pub fn size", "pub(crate) fn size", "`fn size(&self, u8) -> u64` is missing"),
        ("io::Result", "fmt::Result", "is now `fn open(&str) -> fmt::Result<Pathless>`"),
        ("Clone, Debug", "Debug", "`impl Clone` is missing"),
        ("for u8", "for u16", "`impl From<Handle> for u8`"),
        ("pin: bool", "pin: bool, name: String", "Put, `fields {path: Vec<u8>, pin: bool}`"),
    ] {
        let problems = problems(old, new);
        assert!(problems.iter().any(|problem| problem.contains(expected)), "{new}: {problems:#?}");
    }
}

#[test]
fn items_may_move_to_other_libraries_that_are_exported_again() {
    let record = format_record(&describe(RELEASED));
    let problems = |sample: &str, moved: &str| {
        let middle = "pub use moved::*;";
        let other = "pub struct Closed { pub a: u8, pub b: PathBuf }";
        let workspace =
            Workspace::of(&[("sample", sample), ("middle", middle), ("moved", moved), ("other", other)]);
        let findings = compare(RECORD, &record, &facts::describe(&workspace).facts);
        findings.into_iter().map(|finding| finding.problem).collect::<Vec<_>>().join("\n")
    };
    let names = "pub use middle::{Closed, Failure, Get, Handle, Mode, Open, Put, Source, open};";
    for limit in ["pub use moved::limit;", "pub mod limit { pub use middle::limit::MAX; }"] {
        let sample = format!("{names} {limit}");
        assert_eq!(problems(&sample, RELEASED), "");
        for (old, new, expected) in [
            ("pub a: u8", "pub a: u16", "in type sample Closed, `fields {a: u8"),
            ("pub d: u8", "pub d: u16", "in type sample Pathless, `fields {d: u8}`"),
            ("MAX: usize", "MAX: u64", "in mod sample::limit, `const MAX: usize`"),
        ] {
            assert!(problems(&sample, &RELEASED.replace(old, new)).starts_with(expected), "{new}");
        }
    }
    assert!(problems(names, RELEASED).contains("`mod limit` is missing"));
}

#[test]
fn a_released_import_needs_only_its_name() {
    let record = "mod sample\n use Strategy\n";
    let count = |source| {
        let workspace = Workspace::of(&[("sample", source), ("lower", "pub enum Strategy {}")]);
        compare(RECORD, record, &facts::describe(&workspace).facts).len()
    };
    let sources = ["pub use lower::Strategy;", "pub use external::Strategy;", "pub fn new(_: Strategy) {}"];
    assert_eq!(sources.map(count), [0, 0, 1]);
}
