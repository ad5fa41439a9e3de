//! The rule that no function hides arguments in a tuple.

use syn::{FnArg, ImplItem, Item, Pat, Signature, TraitItem};

use crate::finding::Finding;
use crate::modules::Workspace;

/// Returns a finding for each function that takes a tuple apart in its parameters.
pub(crate) fn check(workspace: &Workspace) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (module, item) in &workspace.items {
        for signature in signatures(item) {
            let is_hiding = |input: &FnArg| matches!(input, FnArg::Typed(typed) if is_tuple(&typed.pat));
            if signature.inputs.iter().any(is_hiding) {
                let problem = format!("`{}` hides arguments in a tuple", signature.ident);
                let fix = "pass them one by one, or as a struct if they belong together";
                findings.push(Finding::error(&workspace.modules[*module].file, "arguments", problem, fix));
            }
        }
    }
    findings
}

/// Returns the signatures of a function, or of the methods in a trait or an `impl` block.
fn signatures(item: &Item) -> Vec<&Signature> {
    match item {
        Item::Fn(it) => vec![&it.sig],
        Item::Impl(it) => it
            .items
            .iter()
            .filter_map(|it| if let ImplItem::Fn(it) = it { Some(&it.sig) } else { None })
            .collect(),
        Item::Trait(it) => it
            .items
            .iter()
            .filter_map(|it| if let TraitItem::Fn(it) = it { Some(&it.sig) } else { None })
            .collect(),
        _ => Vec::new(),
    }
}

fn is_tuple(pattern: &Pat) -> bool {
    match pattern {
        Pat::Tuple(tuple) => !tuple.elems.is_empty(),
        Pat::Reference(reference) => is_tuple(&reference.pat),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tuples_in_parameters_are_rejected() {
        for (source, expected) in [
            ("fn f((a, b): (u8, u8)) {}", 1),
            ("fn f(&(a, b): &Pair) {}", 1),
            ("impl A { fn f(&self, c: u8, (a, b): (u8, u8)) {} }", 1),
            ("trait A { fn f((a, b): (u8, u8)) {} }", 1),
            ("fn f(pair: (u8, u8), State(a): State<u8>, (): ()) { |(a, b): (u8, u8)| a; }", 0),
            ("#[cfg(test)] fn f((a, b): (u8, u8)) {}", 0),
            ("impl A { #[cfg(test)] fn f((a, b): (u8, u8)) {} }", 0),
            ("#[cfg(test)] mod tests { fn f((a, b): (u8, u8)) {} }", 0),
        ] {
            assert_eq!(check(&Workspace::of(&[("a", source)])).len(), expected, "{source}");
        }
    }
}
