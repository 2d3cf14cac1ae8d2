//! The type definitions in Rust source code, and the resolution of paths to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use syn::punctuated::Punctuated;
use syn::{Attribute, DeriveInput, Expr, Item, ItemMod, ItemType, Meta, Stmt, Token, UseTree};

use super::macros;

/// What a set of crates declares, by absolute paths such as `weir_policy::ids::SessionId`.
#[derive(Default)]
pub(super) struct Sources {
    pub declarations: BTreeMap<String, Declaration>,
    modules: BTreeSet<String>,
    /// The path in each `use`, as written. Glob imports are not followed.
    imports: BTreeMap<String, String>,
}

pub(super) enum Declaration {
    /// A struct or an enum.
    Data(Box<DeriveInput>),
    Alias(Box<ItemType>),
    Constant(Box<Expr>),
}

impl Sources {
    /// Adds the crate whose `lib.rs` is in `folder`, without its tests.
    pub(super) fn add_crate(&mut self, name: &str, folder: &Path) {
        self.add_file(name, &folder.join("lib.rs"));
    }

    /// Adds a crate that consists of `text`.
    pub(super) fn add_text(&mut self, name: &str, text: &str) {
        self.add_items(name, Path::new(""), syn::parse_file(text).unwrap().items);
    }

    /// Returns the absolute path of what `path` means in `module`, or `None` if that is not in
    /// these sources.
    pub(super) fn resolve(&self, module: &str, path: &str) -> Option<String> {
        let mut segments = path.split("::");
        let start = match segments.next()? {
            "crate" => module.split("::").next()?.to_owned(),
            "self" => module.to_owned(),
            name if self.modules.contains(name) => name.to_owned(),
            name => self.resolve_name(module, name)?,
        };
        segments.try_fold(start, |module, name| self.resolve_name(&module, name))
    }

    fn resolve_name(&self, module: &str, name: &str) -> Option<String> {
        if name == "super" {
            return Some(split_path(module).0.to_owned());
        }
        let path = format!("{module}::{name}");
        if self.modules.contains(&path) || self.declarations.contains_key(&path) {
            return Some(path);
        }
        // In `use name::name`, the first is an external crate.
        let import = self.imports.get(&path).filter(|to| to.split("::").next() != Some(name))?;
        self.resolve(module, import)
    }

    fn add_file(&mut self, module: &str, file: &Path) {
        let items = syn::parse_file(&fs::read_to_string(file).unwrap()).unwrap().items;
        self.add_items(module, file.parent().unwrap(), items);
    }

    fn add_items(&mut self, module: &str, folder: &Path, items: Vec<Item>) {
        self.modules.insert(module.to_owned());
        for item in items {
            match item {
                Item::Struct(item) => self.add_data(module, item.into()),
                Item::Enum(item) => self.add_data(module, item.into()),
                Item::Type(item) => {
                    let path = format!("{module}::{}", item.ident);
                    self.declarations.insert(path, Declaration::Alias(Box::new(item)));
                }
                Item::Const(item) if item.ident == "_" => {
                    self.add_items(module, folder, items_in_block(*item.expr));
                }
                Item::Const(item) => {
                    let path = format!("{module}::{}", item.ident);
                    self.declarations.insert(path, Declaration::Constant(item.expr));
                }
                Item::Use(item) => self.add_imports(module, "", &item.tree),
                Item::Macro(item) => self.add_items(module, folder, macros::expand(&item.mac)),
                Item::Mod(item) if !item.attrs.iter().any(is_for_tests) => {
                    self.add_module(module, folder, item);
                }
                _ => {}
            }
        }
    }

    fn add_module(&mut self, parent: &str, folder: &Path, item: ItemMod) {
        let module = format!("{parent}::{}", item.ident);
        let subfolder = folder.join(item.ident.to_string());
        match item.content {
            Some((_, items)) => self.add_items(&module, &subfolder, items),
            None if subfolder.join("mod.rs").exists() => {
                self.add_file(&module, &subfolder.join("mod.rs"));
            }
            None => self.add_file(&module, &subfolder.with_extension("rs")),
        }
    }

    fn add_data(&mut self, module: &str, mut data: DeriveInput) {
        enable_features(&mut data);
        let path = format!("{module}::{}", data.ident);
        self.declarations.insert(path, Declaration::Data(Box::new(data)));
    }

    fn add_imports(&mut self, module: &str, prefix: &str, tree: &UseTree) {
        let (original, name) = match tree {
            UseTree::Name(name) => (&name.ident, &name.ident),
            UseTree::Rename(rename) => (&rename.ident, &rename.rename),
            UseTree::Path(path) => {
                return self.add_imports(module, &format!("{prefix}{}::", path.ident), &path.tree);
            }
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.add_imports(module, prefix, tree);
                }
                return;
            }
            UseTree::Glob(_) => return,
        };

        let target = format!("{prefix}{original}");
        let target = target.trim_end_matches("::self");
        let name = if name == "self" { split_path(target).1.to_owned() } else { name.to_string() };
        self.imports.insert(format!("{module}::{name}"), target.to_owned());
    }
}

/// Returns the module and the last segment of a path.
pub(super) fn split_path(path: &str) -> (&str, &str) {
    path.rsplit_once("::").unwrap_or(("", path))
}

/// Returns whether `data` derives `Deserialize`.
pub(super) fn is_derived(data: &DeriveInput) -> bool {
    let derives = data.attrs.iter().filter(|attribute| attribute.path().is_ident("derive"));
    derives
        .flat_map(arguments)
        .any(|derive| derive.path().segments.last().is_some_and(|last| last.ident == "Deserialize"))
}

fn is_for_tests(attribute: &Attribute) -> bool {
    attribute.path().is_ident("cfg") && arguments(attribute)[0].path().is_ident("test")
}

fn items_in_block(expression: Expr) -> Vec<Item> {
    let Expr::Block(block) = expression else { return vec![] };
    let as_item = |statement| if let Stmt::Item(item) = statement { Some(item) } else { None };
    block.block.stmts.into_iter().filter_map(as_item).collect()
}

/// Replaces each `cfg_attr` by its attributes, because the solver derives serde's traits in those.
fn enable_features(data: &mut DeriveInput) {
    let mut fields = vec![];
    match &mut data.data {
        syn::Data::Struct(body) => fields.extend(&mut body.fields),
        syn::Data::Enum(body) => {
            for variant in &mut body.variants {
                unwrap_conditions(&mut variant.attrs);
                fields.extend(&mut variant.fields);
            }
        }
        syn::Data::Union(_) => {}
    }
    for field in fields {
        unwrap_conditions(&mut field.attrs);
    }
    unwrap_conditions(&mut data.attrs);
}

fn unwrap_conditions(attributes: &mut Vec<Attribute>) {
    for attribute in std::mem::take(attributes) {
        if attribute.path().is_ident("cfg_attr") {
            let inner = arguments(&attribute).into_iter().skip(1);
            attributes.extend(inner.map(|meta| Attribute { meta, ..attribute.clone() }));
        } else {
            attributes.push(attribute);
        }
    }
}

fn arguments(attribute: &Attribute) -> Vec<Meta> {
    Vec::from_iter(attribute.parse_args_with(Punctuated::<_, Token![,]>::parse_terminated).unwrap())
}
