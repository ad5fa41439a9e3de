//! The modules of a library, and the items that the names in them stand for.

use std::collections::{BTreeSet, HashMap};

use anyhow::{Context, Result};
use syn::{Attribute, Item, UseTree, Visibility};

use super::macros::Macro;

/// A function that returns the text of a file by its path, or `None` if there is no such file.
pub(super) type ReadFile<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The modules and items of a library, without its tests and with its macros expanded. The first module is the root.
#[derive(Default)]
pub(super) struct Library {
    modules: Vec<Module>,
    /// All items other than modules and imports, each with its module.
    pub(super) items: Vec<(usize, Item)>,
    macros: HashMap<String, Macro>,
}

#[derive(Default)]
struct Module {
    parent: usize,
    /// The folder with the files of its child modules.
    folder: String,
    bindings: Vec<Binding>,
}

/// A name that a module defines or imports. The name of a glob import is `*`.
struct Binding {
    name: String,
    is_public: bool,
    source: BindingSource,
}

enum BindingSource {
    Defined(Definition),
    Imported(Vec<String>),
}

/// What a name stands for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Definition {
    Module(usize),
    Item(usize),
    /// Something in another crate.
    External,
}

impl Library {
    /// Reads the library whose `lib.rs` is in `folder`.
    pub(super) fn read(folder: &str, read: ReadFile<'_>) -> Result<Self> {
        let mut library = Self::default();
        library.modules.push(Module { folder: folder.to_owned(), ..Module::default() });
        library.add_items(0, parse_module(&format!("{folder}/lib"), read)?, read)?;
        Ok(library)
    }

    fn add_items(&mut self, module: usize, items: Vec<Item>, read: ReadFile<'_>) -> Result<()> {
        for item in items {
            match item {
                Item::Mod(child) if !is_for_tests(&child.attrs) => {
                    let folder = format!("{}/{}", self.modules[module].folder, child.ident);
                    let items = match child.content {
                        Some((_, items)) => items,
                        None => parse_module(&folder, read)?,
                    };
                    let index = self.modules.len();
                    self.modules.push(Module { parent: module, folder, bindings: Vec::new() });
                    let source = BindingSource::Defined(Definition::Module(index));
                    self.bind(module, child.ident.to_string(), &child.vis, source);
                    self.add_items(index, items, read)?;
                }
                Item::Use(import) if !is_for_tests(&import.attrs) => {
                    self.add_import(module, &import.vis, Vec::new(), &import.tree);
                }
                Item::Macro(call) => {
                    if let Some(name) = call.ident {
                        self.macros.insert(name.to_string(), Macro::parse(call.mac.tokens));
                    } else if let Some(name) = call.mac.path.get_ident().map(ToString::to_string)
                        && let Some(rules) = self.macros.get(&name)
                    {
                        let failure = || format!("cannot expand {name}! in {}", self.modules[module].folder);
                        let tokens = rules.expand(&call.mac.tokens).with_context(failure)?;
                        let expanded: syn::File = syn::parse2(tokens).with_context(failure)?;
                        self.add_items(module, expanded.items, read)?;
                    }
                }
                item => {
                    if let Some((name, visibility, attributes)) = declaration(&item)
                        && !is_for_tests(attributes)
                    {
                        let source = BindingSource::Defined(Definition::Item(self.items.len()));
                        self.bind(module, name.to_string(), visibility, source);
                    }
                    self.items.push((module, item));
                }
            }
        }
        Ok(())
    }

    fn add_import(&mut self, module: usize, visibility: &Visibility, mut path: Vec<String>, tree: &UseTree) {
        let (last, name) = match tree {
            UseTree::Path(step) => {
                path.push(step.ident.to_string());
                return self.add_import(module, visibility, path, &step.tree);
            }
            UseTree::Group(group) => {
                return group
                    .items
                    .iter()
                    .for_each(|tree| self.add_import(module, visibility, path.clone(), tree));
            }
            UseTree::Name(used) => (Some(&used.ident), None),
            UseTree::Rename(used) => (Some(&used.ident), Some(used.rename.to_string())),
            UseTree::Glob(_) => (None, Some("*".to_owned())),
        };
        path.extend(last.filter(|last| *last != "self").map(ToString::to_string));
        let name = name.or_else(|| path.last().cloned()).unwrap_or_default();
        self.bind(module, name, visibility, BindingSource::Imported(path));
    }

    fn bind(&mut self, module: usize, name: String, visibility: &Visibility, source: BindingSource) {
        self.modules[module].bindings.push(Binding { name, is_public: is_public(visibility), source });
    }

    /// Returns the public names of a module.
    pub(super) fn exports(&self, module: usize) -> BTreeSet<(String, Definition)> {
        let mut exports = BTreeSet::new();
        for binding in self.modules[module].bindings.iter().filter(|binding| binding.is_public) {
            for definition in self.follow(module, binding, &[]) {
                match definition {
                    Definition::Module(other) if binding.name == "*" => exports.extend(self.exports(other)),
                    Definition::Module(_) | Definition::Item(_) | Definition::External => {
                        exports.insert((binding.name.clone(), definition));
                    }
                }
            }
        }
        exports
    }

    /// Returns what a path stands for in a module: a module and a function can have the same name. `followed` are the
    /// imports that have led here, which cannot be followed again.
    pub(super) fn resolve(&self, module: usize, path: &[String], followed: &[&[String]]) -> Vec<Definition> {
        let mut found = vec![Definition::Module(module)];
        for name in path {
            let module = found.iter().find_map(|definition| match definition {
                Definition::Module(module) => Some(*module),
                Definition::Item(_) | Definition::External => None,
            });
            found = match (module, name.as_str()) {
                (None, _) => Vec::new(),
                (Some(_), "crate") => vec![Definition::Module(0)],
                (Some(module), "self") => vec![Definition::Module(module)],
                (Some(module), "super") => vec![Definition::Module(self.modules[module].parent)],
                (Some(module), name) => self.look_up(module, name, followed),
            };
        }
        if found.is_empty() { vec![Definition::External] } else { found }
    }

    /// Returns what a name stands for in a module. Glob imports count only if nothing else has this name.
    fn look_up(&self, module: usize, name: &str, followed: &[&[String]]) -> Vec<Definition> {
        let named = |name: &str| -> Vec<Definition> {
            let bindings = self.modules[module].bindings.iter().filter(|binding| binding.name == name);
            bindings.flat_map(|binding| self.follow(module, binding, followed)).collect()
        };
        let found = named(name);
        if !found.is_empty() {
            return found;
        }
        let exports = named("*").into_iter().filter_map(|definition| match definition {
            Definition::Module(other) => Some(self.exports(other)),
            Definition::Item(_) | Definition::External => None,
        });
        exports.flatten().filter(|(export, _)| export == name).map(|(_, definition)| definition).collect()
    }

    fn follow(&self, module: usize, binding: &Binding, followed: &[&[String]]) -> Vec<Definition> {
        match &binding.source {
            BindingSource::Defined(definition) => vec![*definition],
            BindingSource::Imported(path) if followed.iter().any(|each| std::ptr::eq(*each, &**path)) => {
                Vec::new()
            }
            BindingSource::Imported(path) => self.resolve(module, path, &[followed, &[path]].concat()),
        }
    }
}

/// Parses `path.rs` or `path/mod.rs`.
fn parse_module(path: &str, read: ReadFile<'_>) -> Result<Vec<Item>> {
    let text = read(&format!("{path}.rs")).or_else(|| read(&format!("{path}/mod.rs")));
    let text = text.with_context(|| format!("cannot read {path}.rs"))?;
    Ok(syn::parse_file(&text).with_context(|| format!("cannot parse {path}.rs"))?.items)
}

/// Returns the name, visibility and attributes of an item that has a name.
pub(super) fn declaration(item: &Item) -> Option<(&syn::Ident, &Visibility, &[Attribute])> {
    Some(match item {
        Item::Const(item) => (&item.ident, &item.vis, &item.attrs),
        Item::Enum(item) => (&item.ident, &item.vis, &item.attrs),
        Item::Fn(item) => (&item.sig.ident, &item.vis, &item.attrs),
        Item::Static(item) => (&item.ident, &item.vis, &item.attrs),
        Item::Struct(item) => (&item.ident, &item.vis, &item.attrs),
        Item::Trait(item) => (&item.ident, &item.vis, &item.attrs),
        Item::Type(item) => (&item.ident, &item.vis, &item.attrs),
        _ => return None,
    })
}

pub(super) const fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// Returns whether the attributes hide an item from other crates, whatever features they choose.
pub(super) fn is_for_tests(attributes: &[Attribute]) -> bool {
    let conditions = attributes.iter().filter(|attribute| attribute.path().is_ident("cfg"));
    conditions.filter_map(|attribute| attribute.meta.require_list().ok()).any(|list| {
        let condition = list.tokens.to_string();
        condition.contains("test") && !condition.contains("feature") && !condition.starts_with("not")
    })
}
