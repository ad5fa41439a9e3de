//! The rules that limit what a release freezes: new public types can grow, and there are few new crates.

use std::collections::{BTreeMap, BTreeSet};

use syn::{Attribute, Expr, Fields, Item, Lit};

use super::facts::Interface;
use super::type_name;
use crate::finding::Finding;
use crate::modules::Workspace;

/// The start of the line of documentation that states why a type or a variant never grows.
const REASON: &str = "Exhaustive:";
/// The 51 crates of the release `80e5e6d6`, and three more. The name and the border of a released crate stay for ever.
const MAX_CRATES: usize = 51 + 3;

/// A struct, an enum or a variant with named fields.
struct Shape {
    name: String,
    /// The start of the fact that lists all its members. A shape that can grow has no such fact.
    fact: String,
    has_reason: bool,
}

/// Returns a finding if the workspace has too many crates.
pub(crate) fn check_crates(count: usize) -> Option<Finding> {
    let problem = format!("the workspace has {count} crates, but at most {MAX_CRATES} are allowed");
    let fix = "make the new code a module of the crate that owns the job";
    (count > MAX_CRATES).then(|| Finding::error("Cargo.toml", "growth", problem, fix))
}

/// Returns a finding for each offered shape that cannot grow, unless one of the `records` has it or it states a reason.
pub(super) fn check_types<'a>(
    workspace: &Workspace,
    interface: &Interface,
    records: impl Iterator<Item = &'a str>,
) -> Vec<Finding> {
    let released = subjects_by_fact(records);
    let mut findings = Vec::new();
    for (index, subjects) in &interface.offered {
        // A type without a public path may have moved from another library.
        let is_same_type = |old: &&str| {
            let has_name = subjects.iter().any(|subject| type_name(subject) == type_name(old));
            subjects.contains(*old) || (has_name && !interface.facts.contains_key(*old))
        };
        let is_released = |fact: &str| released.get(fact).is_some_and(|old| old.iter().any(is_same_type));
        let (module, item) = &workspace.items[*index];
        for shape in shapes(item).into_iter().filter(|shape| !shape.has_reason) {
            if interface.members[index].iter().any(|fact| fact.starts_with(&shape.fact) && !is_released(fact))
            {
                let problem = format!("the new {} cannot grow", shape.name);
                let fix = format!(
                    "add `#[non_exhaustive]` or a private field, export it only from `#[doc(hidden)] pub mod internal`, \
                     or state why it never grows in a line `/// {REASON} …`"
                );
                findings.push(Finding::error(&workspace.modules[*module].file, "growth", problem, fix));
            }
        }
    }
    findings
}

/// Returns each line of facts in the records, with the subjects that have it.
fn subjects_by_fact<'a>(records: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
    let mut subjects: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    let mut subject = "";
    for line in records.flat_map(str::lines) {
        match line.strip_prefix(' ') {
            Some(fact) => subjects.entry(fact).or_default().extend([subject]),
            None => subject = line,
        }
    }
    subjects
}

/// Returns the shapes of an item. The reason of an enum also holds for its variants.
fn shapes(item: &Item) -> Vec<Shape> {
    let shape =
        |name: String, fact: &str, has_reason: bool| Shape { name, fact: format!("{fact} {{"), has_reason };
    match item {
        Item::Struct(it) => vec![shape(format!("struct `{}`", it.ident), "fields", has_reason(&it.attrs))],
        Item::Enum(it) if !has_reason(&it.attrs) => {
            let named = it.variants.iter().filter(|variant| matches!(variant.fields, Fields::Named(_)));
            let variants = named.map(|variant| {
                let name = variant.ident.to_string();
                shape(format!("variant `{}::{name}`", it.ident), &name, has_reason(&variant.attrs))
            });
            [shape(format!("enum `{}`", it.ident), "variants", false)].into_iter().chain(variants).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns whether a line of the documentation has [`REASON`] and a text after it.
fn has_reason(attributes: &[Attribute]) -> bool {
    let lines = attributes.iter().filter(|attribute| attribute.path().is_ident("doc"));
    lines.filter_map(|line| line.meta.require_name_value().ok()).any(|line| {
        let Expr::Lit(syn::ExprLit { lit: Lit::Str(text), .. }) = &line.value else { return false };
        text.value().trim().strip_prefix(REASON).is_some_and(|reason| !reason.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::released::{facts, format_record};

    const RELEASED: &str = "
        pub struct Closed { pub a: u8 }
        pub enum Mode { On, Off { since: u8 } }
        #[non_exhaustive] pub enum Failure { Late { by: u8 }, /* failure */ }
        mod inner { pub struct Pathless; pub fn open() -> Pathless { Pathless } }
        pub use inner::open;
        macro_rules! plain { ($($item:item)*) => { $( #[derive(Clone)] $item )* }; }
        /* more */
    ";

    /// Returns the shapes that cannot grow in these libraries, after the release of `sample`.
    fn rejected(libraries: &[(&str, &str)]) -> String {
        let record = format_record(&facts::describe(&Workspace::of(&[("sample", RELEASED)])).facts);
        let workspace = Workspace::of(libraries);
        let findings = check_types(&workspace, &facts::describe(&workspace), [record.as_str()].into_iter());
        let names: Vec<_> = findings.iter().filter_map(|finding| finding.problem.split('`').nth(1)).collect();
        names.join(" ")
    }

    #[test]
    fn new_types_must_be_able_to_grow_or_state_a_reason() {
        for (added, expected) in [
            ("", ""),
            ("pub struct A { pub a: u8 }", "A"),
            ("pub struct A(pub u8);", "A"),
            ("pub struct A;", "A"),
            ("pub struct A { pub a: u8, #[cfg(test)] b: u8 }", "A"),
            ("#[doc(hidden)] pub struct A;", "A"),
            ("pub struct A { pub a: u8, pub(crate) b: u8 }", ""),
            ("#[non_exhaustive] pub struct A { pub a: u8 }", ""),
            ("pub(crate) struct A;", ""),
            ("pub enum A { B }", "A"),
            ("pub enum A { B { c: u8 } }", "A A::B"),
            ("#[non_exhaustive] pub enum A { B, C(u8) }", ""),
            ("#[non_exhaustive] pub enum A { B { c: u8 } }", "A::B"),
            ("#[non_exhaustive] pub enum A { #[non_exhaustive] B { c: u8 } }", ""),
            ("plain! { pub struct A; #[non_exhaustive] pub struct B; }", "A"),
            ("mod a { pub struct A; } pub fn new() -> a::A { a::A }", "A"),
            ("pub mod a { pub struct Closed { pub b: u8 } }", "Closed"),
            ("/// A point.\n/// Exhaustive: a plane has two axes.\npub struct A(pub u8, pub u8);", ""),
            ("plain! {\n/// Exhaustive: it is a marker.\npub struct A; }", ""),
            ("/// Exhaustive: the format fixes it.\npub enum A { B { c: u8 } }", ""),
            ("#[non_exhaustive] pub enum A {\n/// Exhaustive: a range.\nB { c: u8 }, D { c: u8 } }", "A::D"),
            ("/// Exhaustive: \npub struct A;", "A"),
            ("#[doc(hidden)] pub mod internal { pub struct A; pub mod b { pub enum B {} } }", ""),
            (
                "mod a { pub struct A; pub struct B(pub A); } #[doc(hidden)] pub mod internal { pub use crate::a::B; }",
                "",
            ),
            ("#[doc(hidden)] pub mod internal { pub struct A; } pub use internal::A;", "A"),
        ] {
            assert_eq!(rejected(&[("sample", &RELEASED.replace("/* more */", added))]), expected, "{added}");
        }
    }

    #[test]
    fn new_variants_of_a_released_enum_must_be_able_to_grow() {
        for (added, expected) in
            [("Full { of: u8 }", "Failure::Full"), ("#[non_exhaustive] Full { of: u8 }", "")]
        {
            assert_eq!(
                rejected(&[("sample", &RELEASED.replace("/* failure */", added))]),
                expected,
                "{added}"
            );
        }
    }

    #[test]
    fn a_released_type_may_move_but_its_copy_is_new() {
        assert_eq!(rejected(&[("sample", "pub use lower::*;"), ("lower", RELEASED)]), "");
        assert_eq!(rejected(&[("sample", RELEASED), ("other", "pub struct Closed { pub a: u8 }")]), "Closed");
    }

    #[test]
    fn three_crates_may_be_added() {
        assert_eq!([51, 54, 55].map(|count| check_crates(count).is_some()), [false, false, true]);
    }
}
