//! The rules that an internal module is hidden, and that nothing which is offered names one of its types.

use std::collections::BTreeSet;

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::{ImplItem, Item, TraitItem};

use super::facts::Interface;
use crate::finding::Finding;
use crate::modules::{Definition, INTERNAL, Workspace, declaration, is_public};

/// Returns a finding for each internal module that is not hidden, and for each internal type in an offered item.
pub(super) fn check(workspace: &Workspace, interface: &Interface) -> Vec<Finding> {
    let mut findings = Vec::new();
    for module in workspace.modules.iter().filter(|module| module.name == INTERNAL && module.is_documented) {
        let problem = format!("the module `{INTERNAL}` is not hidden");
        findings.push(Finding::error(&module.file, "internal", problem, "declare it with `#[doc(hidden)]`"));
    }
    let name = |index: usize| declaration(&workspace.items[index].1).map(|(name, ..)| name.to_string());
    for (index, (module, item)) in workspace.items.iter().enumerate() {
        let owner = match item {
            Item::Impl(block) => {
                named_types(workspace, *module, block.self_ty.to_token_stream()).first().copied()
            }
            _ => Some(index),
        };
        let Some(owner) = owner.filter(|owner| interface.offered.contains_key(owner)) else { continue };
        let named = BTreeSet::from_iter(named_types(workspace, *module, visible_types(item)));
        for (owner, internal) in
            named.intersection(&interface.internal).filter_map(|it| name(owner).zip(name(*it)))
        {
            let problem = format!("`{owner}` is offered, but names the internal type `{internal}`");
            let fix = "move the function that needs the type to the internal module, or offer the type";
            findings.push(Finding::error(&workspace.modules[*module].file, "internal", problem, fix));
        }
    }
    findings
}

/// Returns the signatures and types that the users of an item see.
fn visible_types(item: &Item) -> TokenStream {
    match item {
        Item::Fn(it) => it.sig.to_token_stream(),
        Item::Const(it) => it.ty.to_token_stream(),
        Item::Static(it) => it.ty.to_token_stream(),
        Item::Type(it) => it.ty.to_token_stream(),
        Item::Struct(it) => {
            let types = it.fields.iter().filter(|field| is_public(&field.vis)).map(|field| &field.ty);
            quote!(#(#types;)*)
        }
        Item::Enum(it) => {
            let types = it.variants.iter().flat_map(|variant| &variant.fields).map(|field| &field.ty);
            quote!(#(#types;)*)
        }
        Item::Trait(syn::ItemTrait { supertraits, items, .. }) => {
            let members = items.iter().map(|member| match member {
                TraitItem::Fn(it) => it.sig.to_token_stream(),
                other => other.to_token_stream(),
            });
            quote!(#supertraits; #(#members;)*)
        }
        Item::Impl(it) => {
            let members = it.items.iter().filter_map(|member| match member {
                ImplItem::Fn(it) if is_public(&it.vis) => Some(it.sig.to_token_stream()),
                ImplItem::Const(it) if is_public(&it.vis) => Some(it.ty.to_token_stream()),
                _ => None,
            });
            quote!(#(#members;)*)
        }
        _ => TokenStream::new(),
    }
}

/// Returns the types and traits of the workspace that `tokens` name in a module, in their order.
fn named_types(workspace: &Workspace, module: usize, tokens: TokenStream) -> Vec<usize> {
    let mut types = Vec::new();
    let mut path = Vec::new();
    let mut colons = 0;
    for token in tokens {
        match token {
            TokenTree::Punct(sign) if sign.as_char() == ':' => {
                colons += 1;
                continue;
            }
            TokenTree::Ident(name) => {
                if colons != 2 {
                    path.clear();
                }
                let name = name.to_string();
                // A parameter can have the name of a function.
                let is_type = name.starts_with(char::is_uppercase);
                path.push(name);
                let found = if is_type { workspace.resolve(module, &path, &[]) } else { Vec::new() };
                types.extend(found.into_iter().filter_map(|definition| match definition {
                    Definition::Item(index) => Some(index),
                    Definition::Module(_) | Definition::External => None,
                }));
            }
            TokenTree::Group(group) => types.extend(named_types(workspace, module, group.stream())),
            TokenTree::Punct(_) | TokenTree::Literal(_) => path.clear(),
        }
        colons = 0;
    }
    types
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::released::{facts, format_record};

    const LOWER: &str = "
        mod parts { pub struct Part(u8); pub trait Wire {} pub fn size() {} }
        #[doc(hidden)] pub mod internal { pub use crate::parts::{Part, Wire, size}; }
        pub struct Handle(parts::Part);
        impl internal::Wire for Handle {}
        impl From<internal::Part> for Handle { fn from(part: internal::Part) -> Self { Self(part) } }
    ";

    fn problems(upper: &str) -> Vec<String> {
        let workspace = Workspace::of(&[("lower", LOWER), ("upper", upper)]);
        check(&workspace, &facts::describe(&workspace)).into_iter().map(|finding| finding.problem).collect()
    }

    #[test]
    fn a_record_has_no_internal_items() {
        let record = format_record(&facts::describe(&Workspace::of(&[("lower", LOWER)])).facts);
        assert_eq!(record, "mod lower\n struct Handle\ntype lower Handle\n");
    }

    #[test]
    fn a_public_internal_module_must_be_hidden() {
        for (source, expected) in [
            ("pub mod internal {}", 1),
            ("pub mod a { pub mod internal {} }", 1),
            ("#[doc(hidden)] pub mod internal {}", 0),
            ("mod internal {}", 0),
        ] {
            assert_eq!(problems(source), vec!["the module `internal` is not hidden"; expected], "{source}");
        }
    }

    #[test]
    fn offered_items_must_not_name_internal_types() {
        for (source, expected) in [
            ("pub fn a(parts: &[Part]) {}", Some("`a` is offered, but names the internal type `Part`")),
            ("pub fn a() -> Option<lower::internal::Part> { None }", Some("`Part`")),
            ("pub fn a(wire: impl Wire) {}", Some("`Wire`")),
            ("pub type A = Part;", Some("`Part`")),
            ("pub struct A { pub part: Part }", Some("`Part`")),
            ("pub enum A { B(Part) }", Some("`Part`")),
            ("pub trait A: Wire {}", Some("`Wire`")),
            ("pub trait A { fn part(&self) -> Part; }", Some("`Part`")),
            ("pub struct A; impl A { pub fn new(part: Part) {} }", Some("`A` is offered")),
            ("pub struct A(Part); impl A { pub(crate) fn new(part: Part) {} }", None),
            ("pub fn a(size: u8) { Part::new(); }", None),
            ("pub enum A { Part }", None),
            ("#[doc(hidden)] pub mod internal { pub fn a(part: super::Part) {} }", None),
            ("pub use lower::internal::Part as Offered; pub fn a(part: Part) {}", None),
        ] {
            let problems = problems(&format!("use lower::internal::{{Part, Wire, size}}; {source}"));
            assert_eq!(problems.len(), usize::from(expected.is_some()), "{source}: {problems:?}");
            assert!(problems.iter().zip(expected).all(|(problem, it)| problem.contains(it)), "{problems:?}");
        }
    }
}
