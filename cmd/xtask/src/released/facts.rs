//! The public interface of the libraries as lines of text.
//!
//! The lines are such that a compatible change only adds lines, and a breaking one removes at least one. So all fields
//! of a struct that users can build are in one line, and each field of any other struct is in a line of its own.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::{Attribute, Fields, FnArg, Generics, ImplItem, Item, Signature, TraitItem};

use crate::modules::{Definition, Workspace, declaration, is_for_tests, is_public};

/// Facts by their subject, which is a module or a type.
pub(super) type Facts = BTreeMap<String, BTreeSet<String>>;

/// The facts of types and traits, by the index of their item.
type Members = BTreeMap<usize, BTreeSet<String>>;

/// What the libraries offer to users.
pub(super) struct Interface {
    pub(super) facts: Facts,
    /// The offered items by their index, each with the subjects under which a record lists its members.
    pub(super) offered: BTreeMap<usize, BTreeSet<String>>,
    /// The items that only internal modules export.
    pub(super) internal: BTreeSet<usize>,
    pub(super) members: Members,
}

/// Returns the interface of all libraries.
pub(super) fn describe(workspace: &Workspace) -> Interface {
    let internal = workspace.internal_items();
    let members = describe_members(workspace, &internal);
    let mut interface = Interface { facts: Facts::new(), offered: BTreeMap::new(), internal, members };
    for name in workspace.libraries.keys() {
        add_library(name, workspace, &mut interface);
    }
    interface
}

/// Adds one library. What it exports from other libraries of the workspace counts as its own.
fn add_library(name: &str, workspace: &Workspace, interface: &mut Interface) {
    let root = workspace.libraries[name];
    let mut facts = Facts::new();
    // Types are subjects without their module, as they can have several paths or none.
    let mut types: BTreeMap<usize, BTreeSet<String>> = BTreeMap::new();
    let mut modules = vec![(name.to_owned(), root)];
    while let Some((path, module)) = modules.pop() {
        for (export, definition) in workspace.exports(module) {
            let fact = match definition {
                Definition::Module(child) if workspace.modules[child].is_internal() => continue,
                Definition::Module(child) => {
                    modules.push((format!("{path}::{export}"), child));
                    format!("mod {export}")
                }
                Definition::External => format!("use {export}"),
                Definition::Item(index) => {
                    types.entry(index).or_default().insert(export.clone());
                    describe_export(&export, &workspace.items[index].1)
                }
            };
            facts.entry(format!("mod {path}")).or_default().insert(fact);
        }
    }
    add_types_without_path(workspace, root, interface, &facts, &mut types);
    for (index, exports) in types {
        for subject in exports.iter().map(|export| format!("type {name} {export}")) {
            if let Some(members) = interface.members.get(&index) {
                facts.entry(subject.clone()).or_default().extend(members.iter().cloned());
            }
            interface.offered.entry(index).or_default().insert(subject);
        }
    }
    interface.facts.extend(facts);
}

/// Adds the public types that have no public path, but that users get from a signature or a field.
fn add_types_without_path(
    workspace: &Workspace,
    root: usize,
    interface: &Interface,
    facts: &Facts,
    types: &mut BTreeMap<usize, BTreeSet<String>>,
) {
    let members = &interface.members;
    let of_types = types.keys().filter_map(|index| members.get(index));
    let mut unread: Vec<&String> = facts.values().chain(of_types).flatten().collect();
    let mut hidden = BTreeMap::new();
    for (index, (module, item)) in workspace.items.iter().enumerate() {
        if let Some((name, visibility, _)) = declaration(item)
            && is_public(visibility)
            && workspace.root(*module) == root
            && !types.contains_key(&index)
            && !interface.internal.contains(&index)
        {
            hidden.insert(name.to_string(), index);
        }
    }
    while let Some(fact) = unread.pop() {
        let words = fact.split(|letter: char| !letter.is_alphanumeric());
        for (name, index) in words.filter_map(|word| hidden.remove_entry(word)) {
            unread.extend(members.get(&index).into_iter().flatten());
            types.entry(index).or_default().insert(name);
        }
    }
}

/// Describes an item that a module exports under `name`.
fn describe_export(name: &str, item: &Item) -> String {
    match item {
        Item::Fn(item) => signature(name, &item.sig),
        Item::Const(item) => format!("const {name}: {}", text(&item.ty)),
        Item::Static(item) => format!("static {name}: {}", text(&item.ty)),
        Item::Type(item) => format!("type {name}{} = {}", generics(&item.generics), text(&item.ty)),
        Item::Struct(item) => format!("struct {name}{}", generics(&item.generics)),
        Item::Enum(item) => format!("enum {name}{}", generics(&item.generics)),
        Item::Trait(item) => format!("trait {name}{}", generics(&item.generics)),
        _ => name.to_owned(),
    }
}

/// Returns the fields, variants, methods and implemented traits of each type and trait.
fn describe_members(workspace: &Workspace, internal: &BTreeSet<usize>) -> Members {
    let mut members = Members::new();
    for (index, (module, item)) in workspace.items.iter().enumerate() {
        let facts = match item {
            Item::Struct(item) => {
                [describe_fields("fields ", &item.attrs, &item.fields, false), derived(&item.attrs)].concat()
            }
            Item::Enum(item) => [describe_variants(item), derived(&item.attrs)].concat(),
            Item::Trait(item) => describe_trait(item),
            Item::Impl(item) => {
                for (index, facts) in describe_impl(workspace, *module, item, internal) {
                    members.entry(index).or_default().extend(facts);
                }
                continue;
            }
            _ => continue,
        };
        members.entry(index).or_default().extend(facts);
    }
    members
}

/// Describes the fields of a struct or of a variant.
fn describe_fields(prefix: &str, attributes: &[Attribute], fields: &Fields, is_variant: bool) -> Vec<String> {
    let mut all: Vec<_> = fields.iter().zip(fields.members()).collect();
    all.retain(|(field, _)| !is_for_tests(&field.attrs));
    let visible = all.iter().filter(|(field, _)| is_variant || is_public(&field.vis));
    let mut visible: Vec<_> =
        visible.map(|(field, name)| format!("{}: {}", text(name), text(&field.ty))).collect();
    visible.sort();
    if visible.len() == all.len() && is_exhaustive(attributes) {
        return vec![format!("{prefix}{{{}}}", visible.join(", "))];
    }
    visible.iter().map(|field| format!("{prefix}{field}")).collect()
}

fn describe_variants(item: &syn::ItemEnum) -> Vec<String> {
    let (mut facts, mut names) = (Vec::new(), BTreeSet::new());
    for variant in item.variants.iter().filter(|variant| !is_for_tests(&variant.attrs)) {
        names.insert(variant.ident.to_string());
        if variant.fields != Fields::Unit {
            facts.extend(describe_fields(
                &format!("{} ", variant.ident),
                &variant.attrs,
                &variant.fields,
                true,
            ));
        }
    }
    let units = item.variants.iter().filter(|variant| variant.fields == Fields::Unit);
    if is_exhaustive(&item.attrs) {
        let units: BTreeSet<_> = units.map(|variant| variant.ident.to_string()).collect();
        let name = |name: &String| if units.contains(name) { name.clone() } else { format!("{name}(..)") };
        facts.push(format!("variants {{{}}}", names.iter().map(name).collect::<Vec<_>>().join(", ")));
    } else {
        facts.extend(units.map(|variant| format!("variant {}", variant.ident)));
    }
    facts
}

fn describe_trait(item: &syn::ItemTrait) -> Vec<String> {
    let (mut facts, mut required) = (Vec::new(), BTreeSet::new());
    for member in &item.items {
        let (name, fact, is_required) = match member {
            TraitItem::Fn(it) => {
                (&it.sig.ident, signature(&it.sig.ident.to_string(), &it.sig), it.default.is_none())
            }
            TraitItem::Const(it) => {
                (&it.ident, format!("const {}: {}", it.ident, text(&it.ty)), it.default.is_none())
            }
            TraitItem::Type(it) => (&it.ident, format!("type {}: {}", it.ident, text(&it.bounds)), true),
            _ => continue,
        };
        facts.push(fact);
        required.extend(is_required.then(|| name.to_string()));
    }
    facts.push(format!("requires {{{}}}", Vec::from_iter(required).join(", ")));
    facts.push(format!("supertraits {{{}}}", text(&item.supertraits)));
    facts
}

/// Describes an `impl` block. Its facts belong to the type, and also to the trait or its argument if another crate
/// defines the type.
fn describe_impl(
    workspace: &Workspace,
    module: usize,
    item: &syn::ItemImpl,
    internal: &BTreeSet<usize>,
) -> Vec<(usize, Vec<String>)> {
    let defined = |path: &syn::Path| {
        let path: Vec<_> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        workspace.resolve(module, &path, &[]).into_iter().find_map(|definition| match definition {
            Definition::Item(index) => Some(index),
            Definition::Module(_) | Definition::External => None,
        })
    };
    let own = if let syn::Type::Path(own) = &*item.self_ty { defined(&own.path) } else { None };
    let bounds = generics(&item.generics);
    let Some((_, implemented, _)) = &item.trait_ else {
        let members = item.items.iter().filter_map(|member| match member {
            ImplItem::Fn(it) if is_public(&it.vis) => Some(signature(&it.sig.ident.to_string(), &it.sig)),
            ImplItem::Const(it) if is_public(&it.vis) => {
                Some(format!("const {}: {}", it.ident, text(&it.ty)))
            }
            _ => None,
        });
        let condition = if bounds.contains(':') { format!(" for {bounds}") } else { String::new() };
        return Vec::from_iter(own.map(|own| (own, members.map(|member| member + &condition).collect())));
    };
    let argument = match implemented.segments.last().map(|last| &last.arguments) {
        Some(syn::PathArguments::AngleBracketed(list)) => syn::parse2(list.args.to_token_stream()).ok(),
        _ => None,
    };
    let involved = [own, defined(implemented), argument.as_ref().and_then(defined)].into_iter().flatten();
    let is_visible = |index: usize| {
        !internal.contains(&index)
            && declaration(&workspace.items[index].1).is_some_and(|(_, it, _)| is_public(it))
    };
    if !involved.clone().all(is_visible) {
        return Vec::new();
    }
    let local =
        involved.clone().find(|index| workspace.root(workspace.items[*index].0) == workspace.root(module));
    let describe = |index: usize| {
        // A derived implementation does not name the lifetime either.
        let mut fact = format!("impl {}", text(implemented).replace("Deserialize<'de>", "Deserialize"));
        if own != Some(index) {
            fact = format!("{fact} for {}", text(&item.self_ty));
        }
        let types = item.items.iter().filter_map(|member| match member {
            ImplItem::Type(it) => Some(format!("type {} = {} in {fact}", it.ident, text(&it.ty))),
            _ => None,
        });
        (index, types.chain([fact.clone()]).collect())
    };
    own.into_iter().chain(local).map(describe).collect()
}

/// Returns a fact for each derived trait.
fn derived(attributes: &[Attribute]) -> Vec<String> {
    let lists = attributes.iter().filter(|attribute| attribute.path().is_ident("derive"));
    let lists: Vec<_> = lists.filter_map(|list| Some(text(&list.meta.require_list().ok()?.tokens))).collect();
    let names = lists.iter().flat_map(|list| list.split(", "));
    // The macro of `thiserror` implements two traits.
    let traits =
        names.flat_map(|name| if name.ends_with("Error") { vec!["Error", "Display"] } else { vec![name] });
    traits.map(|name| format!("impl {name}")).collect()
}

fn is_exhaustive(attributes: &[Attribute]) -> bool {
    !attributes.iter().any(|attribute| attribute.path().is_ident("non_exhaustive"))
}

/// Returns a signature without the names of its parameters.
pub(super) fn signature(name: &str, signature: &Signature) -> String {
    let Signature { constness, asyncness, unsafety, generics, inputs, output, .. } = signature;
    let inputs = inputs.iter().map(|input| match input {
        FnArg::Receiver(receiver) => &receiver.ty,
        FnArg::Typed(typed) => &typed.ty,
    });
    let receiver = signature.receiver().map(|_| quote!(self:));
    let (name, bounds) = (quote::format_ident!("{name}"), &generics.where_clause);
    text(&quote!(#constness #asyncness #unsafety fn #name #generics (#receiver #(#inputs),*) #output #bounds))
}

fn generics(generics: &Generics) -> String {
    let bounds = &generics.where_clause;
    text(&quote!(#generics #bounds))
}

/// Returns tokens as compact text. Paths lose their modules, so that the text does not depend on the imports of a file.
fn text(tokens: &impl ToTokens) -> String {
    let mut words = Vec::new();
    push_words(tokens.to_token_stream(), &mut words);
    let is_name = |letter: char| letter.is_alphanumeric() || letter == '_';
    let mut text = String::new();
    for word in words {
        if text.ends_with(is_name) && word.starts_with(is_name) {
            text.push(' ');
        }
        text.push_str(&word);
    }
    let text = text.trim_end_matches(',').replace(",)", ")").replace(",>", ">");
    text.replace(',', ", ")
        .replace("->", " -> ")
        .replace("self:Self", "self")
        .replace("self:&Self", "&self")
        .replace("self:&mut Self", "&mut self")
}

fn push_words(tokens: TokenStream, words: &mut Vec<String>) {
    for token in tokens {
        if let TokenTree::Group(group) = token {
            let (open, close) = match group.delimiter() {
                Delimiter::Parenthesis => ("(", ")"),
                Delimiter::Brace => ("{", "}"),
                Delimiter::Bracket => ("[", "]"),
                Delimiter::None => ("", ""),
            };
            words.push(open.to_owned());
            push_words(group.stream(), words);
            words.push(close.to_owned());
            continue;
        }
        let word = token.to_string();
        // The module is all that tells `io::Error` from `pop_store::Error`.
        let is_ambiguous = |module: &str| {
            ["Error", "Result"].contains(&word.as_str()) && !["crate", "super", "error"].contains(&module)
        };
        if let [.., module, first, second] = words.as_slice()
            && [first, second] == [":", ":"]
            && module.starts_with(char::is_lowercase)
            && !is_ambiguous(module)
        {
            words.truncate(words.len() - 3);
        }
        words.push(word);
    }
}
