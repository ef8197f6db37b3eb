//! Searches a library's source files for handlers, by following its modules from the root file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use syn::punctuated::Punctuated;
use syn::{Attribute, Expr, ImplItem, Item, ItemMod, Lit, Meta, Stmt, Token, UseTree};

/// Whether the library whose root file is `root` certainly has a handler when it is built with `features`.
pub(crate) fn has_handlers(root: &Path, features: &BTreeSet<&str>) -> bool {
    let folder = root.parent().unwrap_or(root);
    Search { features }.file(root, folder)
}

struct Search<'s> {
    features: &'s BTreeSet<&'s str>,
}

/// The directories in which a module's declarations of other modules are resolved.
struct Folders {
    /// For `mod name;`.
    modules: PathBuf,
    /// For `#[path = ".."]`.
    paths: PathBuf,
}

impl Search<'_> {
    fn file(&self, path: &Path, modules: &Path) -> bool {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let folders = Folders {
            modules: modules.to_owned(),
            paths: path.parent().unwrap_or(path).to_owned(),
        };
        syn::parse_file(&text).is_ok_and(|file| {
            self.is_compiled(&file.attrs) && self.items(file.items.iter(), &folders)
        })
    }

    fn items<'i>(
        &self,
        mut items: impl Iterator<Item = &'i Item> + Clone,
        folders: &Folders,
    ) -> bool {
        let mut names = vec!["consumer".to_owned(), "consumers".to_owned()];
        for item in items.clone() {
            if let Item::Use(import) = item {
                add_aliases(&import.tree, &mut names);
            }
        }
        items.any(|item| self.item(item, &names, folders))
    }

    fn item(&self, item: &Item, names: &[String], folders: &Folders) -> bool {
        let is_handler = |attrs: &[Attribute]| {
            let mut last = attrs.iter().filter_map(|attr| attr.path().segments.last());
            self.is_compiled(attrs) && last.any(|last| names.contains(&last.ident.to_string()))
        };
        match item {
            Item::Fn(function) if self.is_compiled(&function.attrs) => {
                let nested: Vec<&Item> = function.block.stmts.iter().filter_map(as_item).collect();
                let is_test = function.attrs.iter().any(|attr| is_named(attr, "test"));
                is_handler(&function.attrs) || (!is_test && self.items(nested.into_iter(), folders))
            }
            Item::Impl(block) if is_handler(&block.attrs) => {
                let is_method = |item: &ImplItem| matches!(item, ImplItem::Fn(method) if is_handler(&method.attrs));
                block.trait_.is_some() || block.items.iter().any(is_method)
            }
            Item::Mod(module) if self.is_compiled(&module.attrs) => self.module(module, folders),
            // An exported macro may declare handlers only in other crates.
            Item::Macro(item) if !item.attrs.iter().any(|attr| is_named(attr, "macro_export")) => {
                self.is_compiled(&item.attrs) && mentions(&item.mac.tokens.to_string(), names)
            }
            _ => false,
        }
    }

    fn module(&self, module: &ItemMod, folders: &Folders) -> bool {
        let name = module.ident.to_string();
        let name = name.trim_start_matches("r#");
        let mut attrs = module.attrs.iter();
        let path = attrs.find_map(|attr| value_of(&attr.meta, "path"));
        let own = folders.modules.join(name);
        match (&module.content, path.map(|path| folders.paths.join(path))) {
            (Some((_, items)), path) => {
                let modules = path.unwrap_or(own);
                let paths = modules.clone();
                self.items(items.iter(), &Folders { modules, paths })
            }
            (None, Some(path)) => self.file(&path, path.parent().unwrap_or(&path)),
            (None, None) => [own.with_extension("rs"), own.join("mod.rs")]
                .iter()
                .any(|path| self.file(path, &own)),
        }
    }

    fn is_compiled(&self, attrs: &[Attribute]) -> bool {
        let mut cfgs = attrs.iter().filter(|attr| is_named(attr, "cfg"));
        cfgs.all(|attr| self.evaluate(&attr.meta) == Some(true))
    }

    /// The value of a `cfg` predicate, or `None` if it is unknown. Another package may enable further features.
    fn evaluate(&self, predicate: &Meta) -> Option<bool> {
        if let Some(feature) = value_of(predicate, "feature") {
            return self.features.contains(feature.as_str()).then_some(true);
        }
        if let Some(system) = value_of(predicate, "target_os") {
            return Some(system == std::env::consts::OS);
        }
        if let Some(architecture) = value_of(predicate, "target_arch") {
            return Some(architecture == std::env::consts::ARCH);
        }
        let operands = || -> Option<Vec<Option<bool>>> {
            let list = predicate.require_list().ok()?;
            let operands = list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated);
            Some(operands.ok()?.iter().map(|it| self.evaluate(it)).collect())
        };
        let unless_any = |decisive: bool| match operands()? {
            values if values.contains(&Some(decisive)) => Some(decisive),
            values => (!values.contains(&None)).then_some(!decisive),
        };
        match predicate.path().get_ident()?.to_string().as_str() {
            "test" | "doc" | "doctest" => Some(false),
            "unix" => Some(cfg!(unix)),
            "windows" => Some(cfg!(windows)),
            "cfg" | "all" => unless_any(false),
            "any" => unless_any(true),
            "not" => unless_any(false).map(|value| !value),
            _ => None,
        }
    }
}

/// Adds the names under which `use .. as ..` imports the attributes.
fn add_aliases(tree: &UseTree, names: &mut Vec<String>) {
    match tree {
        UseTree::Path(path) => add_aliases(&path.tree, names),
        UseTree::Group(group) => group.items.iter().for_each(|tree| add_aliases(tree, names)),
        UseTree::Rename(alias) if names.contains(&alias.ident.to_string()) => {
            names.push(alias.rename.to_string());
        }
        _ => {}
    }
}

fn as_item(statement: &Stmt) -> Option<&Item> {
    match statement {
        Stmt::Item(item) => Some(item),
        _ => None,
    }
}

fn is_named(attr: &Attribute, name: &str) -> bool {
    attr.path()
        .segments
        .last()
        .is_some_and(|last| last.ident == name)
}

/// Whether the tokens of a macro, which need not be Rust syntax, have one of the attributes and no `cfg`.
fn mentions(tokens: &str, names: &[String]) -> bool {
    let tokens = tokens.replace(char::is_whitespace, "");
    let attributes = tokens.split("#[").skip(1);
    let mut written = attributes.filter_map(|it| it.split(['(', ']']).next()?.rsplit(':').next());
    !tokens.contains("#[cfg(") && written.any(|written| names.iter().any(|name| name == written))
}

/// The string in `name = ".."`.
fn value_of(meta: &Meta, name: &str) -> Option<String> {
    let pair = meta.require_name_value().ok()?;
    match &pair.value {
        Expr::Lit(literal) if pair.path.is_ident(name) => match &literal.lit {
            Lit::Str(text) => Some(text.value()),
            _ => None,
        },
        _ => None,
    }
}
