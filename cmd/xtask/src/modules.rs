//! The modules of all crates, and the items that the names in them stand for.

mod macros;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::{Context, Result};
use cargo_metadata::Metadata;
use syn::{Attribute, ImplItem, Item, UseTree, Visibility};

use self::macros::Macro;

/// A function that returns the text of a file by its path, or `None` if there is no such file.
type ReadFile<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The modules and items of all libraries and programs, without their tests and with their macros expanded.
#[derive(Default)]
pub(crate) struct Workspace {
    pub(crate) modules: Vec<Module>,
    /// All items other than modules and imports, each with its module.
    pub(crate) items: Vec<(usize, Item)>,
    /// The root module of each library, by the name of the library.
    pub(crate) libraries: BTreeMap<String, usize>,
    /// The macros of the crate that is being read.
    macros: HashMap<String, Macro>,
}

/// A module, or the root of a crate.
pub(crate) struct Module {
    pub(crate) name: String,
    /// The modules from the root of the crate down to this one.
    pub(crate) ancestry: Vec<usize>,
    /// The file with its items, relative to the workspace root.
    pub(crate) file: String,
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
pub(crate) enum Definition {
    Module(usize),
    Item(usize),
    /// Something outside of the workspace.
    External,
}

impl Module {
    /// Returns the paths in its `use` declarations.
    pub(crate) fn imports(&self) -> impl Iterator<Item = &Vec<String>> {
        self.bindings.iter().filter_map(|binding| match &binding.source {
            BindingSource::Imported(path) => Some(path),
            BindingSource::Defined(_) => None,
        })
    }
}

impl Workspace {
    /// Reads all libraries and programs.
    pub(crate) fn read(metadata: &Metadata) -> Result<Self> {
        let (mut workspace, root) = (Self::default(), &metadata.workspace_root);
        let targets = metadata.workspace_packages().into_iter().flat_map(|package| &package.targets);
        for target in targets.filter(|target| target.is_lib() || target.is_bin()) {
            let file = target.src_path.strip_prefix(root)?.as_str();
            workspace.add_crate(&target.name, file, &|path| std::fs::read_to_string(root.join(path)).ok())?;
        }
        Ok(workspace)
    }

    /// Returns a workspace of libraries, each with its name and the text of its only file.
    #[cfg(test)]
    pub(crate) fn of(libraries: &[(&str, &str)]) -> Self {
        let mut workspace = Self::default();
        for (name, source) in libraries {
            workspace.add_crate(name, &format!("{name}/lib.rs"), &|_| Some((*source).to_owned())).unwrap();
        }
        workspace
    }

    /// Adds the crate whose root module is in `file`.
    fn add_crate(&mut self, name: &str, file: &str, read: ReadFile<'_>) -> Result<()> {
        let (root, (file, items)) = (self.modules.len(), parse_module(file.trim_end_matches(".rs"), read)?);
        if file.ends_with("/lib.rs") {
            self.libraries.insert(name.to_owned(), root);
        }
        let folder = file.rsplit_once('/').unwrap_or_default().0.to_owned();
        self.modules.push(Module {
            name: name.to_owned(),
            ancestry: vec![root],
            file,
            folder,
            bindings: Vec::new(),
        });
        self.macros.clear();
        self.add_items(root, items, read)
    }

    /// Returns the root of the crate to which a module belongs.
    pub(crate) fn root(&self, module: usize) -> usize {
        self.modules[module].ancestry[0]
    }

    fn add_items(&mut self, module: usize, items: Vec<Item>, read: ReadFile<'_>) -> Result<()> {
        for item in items {
            match item {
                Item::Mod(child) if !is_for_tests(&child.attrs) => {
                    let (parent, index) = (&self.modules[module], self.modules.len());
                    let (name, ancestry) =
                        (child.ident.to_string(), [&parent.ancestry[..], &[index]].concat());
                    let folder = format!("{}/{name}", parent.folder);
                    let (file, items) = match child.content {
                        Some((_, items)) => (parent.file.clone(), items),
                        None => parse_module(&folder, read)?,
                    };
                    self.modules.push(Module { name, ancestry, file, folder, bindings: Vec::new() });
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
                Item::Mod(_) | Item::Use(_) => {}
                Item::Impl(block) if is_for_tests(&block.attrs) => {}
                item if declaration(&item).is_some_and(|(_, _, attributes)| is_for_tests(attributes)) => {}
                mut item => {
                    if let Item::Impl(block) = &mut item {
                        block
                            .items
                            .retain(|member| !matches!(member, ImplItem::Fn(it) if is_for_tests(&it.attrs)));
                    }
                    if let Some((name, visibility, _)) = declaration(&item) {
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
    pub(crate) fn exports(&self, module: usize) -> BTreeSet<(String, Definition)> {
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
    pub(crate) fn resolve(&self, module: usize, path: &[String], followed: &[&[String]]) -> Vec<Definition> {
        let mut found = vec![Definition::Module(module)];
        for (position, name) in path.iter().enumerate() {
            let module = found.iter().find_map(|definition| match definition {
                Definition::Module(module) => Some(*module),
                Definition::Item(_) | Definition::External => None,
            });
            found = match (module, name.as_str()) {
                (None, _) => Vec::new(),
                (Some(module), "crate") => vec![Definition::Module(self.root(module))],
                (Some(module), "self") => vec![Definition::Module(module)],
                (Some(module), "super") => Vec::from_iter(
                    self.modules[module].ancestry.iter().rev().nth(1).copied().map(Definition::Module),
                ),
                (Some(module), name) => self.look_up(module, name, followed),
            };
            if position == 0 && found.is_empty() {
                found.extend(self.libraries.get(name).copied().map(Definition::Module));
            }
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

/// Returns the name and the items of the file `path.rs` or `path/mod.rs`.
fn parse_module(path: &str, read: ReadFile<'_>) -> Result<(String, Vec<Item>)> {
    let files = [format!("{path}.rs"), format!("{path}/mod.rs")];
    let found = files.into_iter().find_map(|file| Some((read(&file)?, file)));
    let (text, file) = found.with_context(|| format!("cannot read {path}.rs"))?;
    let items = syn::parse_file(&text).with_context(|| format!("cannot parse {file}"))?.items;
    Ok((file, items))
}

/// Returns the name, visibility and attributes of an item that has a name.
pub(crate) fn declaration(item: &Item) -> Option<(&syn::Ident, &Visibility, &[Attribute])> {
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

pub(crate) const fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// Returns whether the attributes hide an item from other crates, whatever features they choose.
pub(crate) fn is_for_tests(attributes: &[Attribute]) -> bool {
    let conditions = attributes.iter().filter(|attribute| attribute.path().is_ident("cfg"));
    conditions.filter_map(|attribute| attribute.meta.require_list().ok()).any(|list| {
        let condition = list.tokens.to_string();
        condition.contains("test") && !condition.contains("feature") && !condition.starts_with("not")
    })
}
