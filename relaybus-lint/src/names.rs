//! Resolves the names in a module to full paths.

use std::collections::HashMap;

use proc_macro2::{TokenStream, TokenTree};

use crate::Path;
use crate::index::{Index, Outline, child};
use crate::services::client_of;
use crate::tokens::{after_dot, is_keyword, path, word};

const MAX_DEPTH: Depth = Depth {
    imports: 16,
    globs: 2,
};

/// The remaining recursion depth for resolving a name.
#[derive(Clone, Copy)]
struct Depth {
    imports: usize,
    /// The remaining depth for glob imports: the `b` in `use b::*` may itself come from `use a::*`. Each level
    /// multiplies the work by the number of glob imports.
    globs: usize,
}

impl Depth {
    fn next(self) -> Self {
        Self {
            imports: self.imports - 1,
            ..self
        }
    }
}

/// Resolves the names that are in scope in a function.
#[derive(Clone, Debug)]
pub struct Names<'i> {
    index: &'i Index,
    module: Path,
    /// The full path of the type that the function is a method of.
    this: Option<Path>,
}

impl<'i> Names<'i> {
    /// Creates a name resolver for code in `module`. If the code is in a method, pass the method's `Self` type as
    /// `this`.
    #[must_use]
    pub fn new(index: &'i Index, module: &Path, this: Option<&Path>) -> Self {
        let this = this.map(|this| index.resolve(module, this));
        Self {
            index,
            module: module.clone(),
            this,
        }
    }

    /// Creates a name resolver for the function that `outline` describes, using that function's module and `Self` type.
    #[must_use]
    pub fn at(index: &'i Index, outline: &Outline) -> Self {
        Self::new(index, &outline.module, outline.this.as_ref())
    }

    /// Returns the full path of `Self`, if the function is a method.
    #[must_use]
    pub fn this(&self) -> Option<&Path> {
        self.this.as_ref()
    }

    /// Resolves `path` to a full path in this scope.
    #[must_use]
    pub fn resolve(&self, path: &[String]) -> Path {
        match (path.first().map(String::as_str), &self.this) {
            (Some("Self"), Some(this)) => this.iter().chain(&path[1..]).cloned().collect(),
            _ => self.index.resolve(&self.module, path),
        }
    }

    /// Looks up the static or constant `full`, and returns the full path of each type in its declaration.
    pub(crate) fn value(&self, full: &Path) -> Option<Vec<Path>> {
        let module = &full[..full.len().saturating_sub(1)];
        let paths = self.index.values.get(full)?;
        Some(
            paths
                .iter()
                .map(|path| self.index.resolve(module, path))
                .collect(),
        )
    }

    /// Returns the full path of the outermost type in the return type of the function `full`.
    pub(crate) fn returned(&self, full: &[String]) -> Option<Path> {
        let (module, path) = self.index.returns.get(full)?;
        Some(self.index.resolve(module, path))
    }

    /// Looks up `field` in the struct `owner`, and returns the full path of each type in the field's declaration.
    pub(crate) fn field(&self, owner: &Path, field: &str) -> Vec<Path> {
        let paths = self
            .index
            .fields
            .get(owner)
            .and_then(|fields| fields.get(field));
        let module = &owner[..owner.len().saturating_sub(1)];
        paths
            .into_iter()
            .flatten()
            .map(|path| self.index.resolve(module, path))
            .collect()
    }
}

impl Index {
    /// Resolves `path`, as written in `module`, to a full path that starts with `crate` or with the name of another
    /// crate.
    #[must_use]
    pub fn resolve(&self, module: &[String], path: &[String]) -> Path {
        let mut full = self.follow(module, path, MAX_DEPTH);
        if let Some(package) = full.first().and_then(|first| self.renamed.get(first)) {
            full[0].clone_from(package);
        }
        full
    }

    fn follow(&self, module: &[String], path: &[String], left: Depth) -> Path {
        let Some(first) = path.first() else {
            return Path::new();
        };
        if left.imports == 0 {
            return path.to_vec();
        }
        let from = |start: &[String]| start.iter().chain(&path[1..]).cloned().collect::<Path>();
        match first.as_str() {
            "crate" => return self.reexported(path.to_vec(), left),
            "self" => return self.reexported(from(module), left),
            "super" => {
                let parent = &module[..module.len().saturating_sub(1)];
                let goes_on = path.get(1).is_some_and(|second| second == "super");
                let rest = if goes_on {
                    path[1..].to_vec()
                } else {
                    from(&["self".to_owned()])
                };
                return self.follow(parent, &rest, left.next());
            }
            _ => {}
        }
        let Some(names) = self.modules.get(module) else {
            return path.to_vec();
        };
        if let Some(target) = names.imports.get(first) {
            let target: Path = target.iter().chain(&path[1..]).cloned().collect();
            if target == path {
                return target;
            }
            return self.follow(module, &target, left.next());
        }
        if names.items.contains(first) {
            return self.reexported(
                child(module, first)
                    .into_iter()
                    .chain(path[1..].iter().cloned())
                    .collect(),
                left,
            );
        }
        self.by_glob(module, path, left)
            .unwrap_or_else(|| path.to_vec())
    }

    /// Resolves `path` through the module's glob imports.
    fn by_glob(&self, module: &[String], path: &[String], left: Depth) -> Option<Path> {
        let first = path.first()?;
        let globs: usize = left.globs.checked_sub(1)?;
        self.modules.get(module)?.globs.iter().find_map(|glob| {
            let target = self.follow(
                module,
                glob,
                Depth {
                    globs,
                    ..left.next()
                },
            );
            match self.modules.get(&target) {
                Some(names) if target != module => {
                    let has = names.imports.contains_key(first) || names.items.contains(first);
                    has.then(|| self.follow(&target, path, left.next()))
                }
                Some(_) => None,
                // Other crates are not indexed, so only their known client types can be resolved.
                None => client_of(&child(&target, first))
                    .map(|_| target.iter().chain(path).cloned().collect()),
            }
        })
    }

    /// Follows any re-export in a path that starts with `crate`.
    fn reexported(&self, full: Path, left: Depth) -> Path {
        for at in 1..full.len() {
            let (module, rest) = full.split_at(at);
            if let Some(names) = self.modules.get(module)
                && names.imports.contains_key(&rest[0])
            {
                return self.follow(module, rest, left.next());
            }
        }
        full
    }
}

/// The names that `use` brings into a block.
pub(crate) type Imports = HashMap<String, Path>;

/// Returns each path in a type, outermost first: `Arc` and then `reqwest::Client` for `Arc<reqwest::Client>`.
pub(crate) fn type_paths(tokens: TokenStream) -> Vec<Path> {
    let trees: Vec<TokenTree> = tokens.into_iter().collect();
    let mut paths = Vec::new();
    let mut at = 0;
    while at < trees.len() {
        match &trees[at] {
            TokenTree::Group(group) => paths.extend(type_paths(group.stream())),
            TokenTree::Ident(_) => {
                let is_lifetime =
                    at > 0 && matches!(&trees[at - 1], TokenTree::Punct(p) if p.as_char() == '\'');
                let starts_path = word(&trees, at).is_some_and(|word| !is_keyword(&word));
                if starts_path && !is_lifetime && !after_dot(&trees, at) {
                    let (segments, end) = path(&trees, at);
                    paths.push(segments);
                    at = end;
                    continue;
                }
            }
            TokenTree::Punct(_) | TokenTree::Literal(_) => {}
        }
        at += 1;
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(text: &str) -> Index {
        let mut index = Index::default();
        index.add(
            syn::parse_str::<syn::File>(text).unwrap().items,
            &vec!["crate".to_owned()],
            &|_| false,
        );
        index
    }

    fn resolve(index: &Index, module: &str, path: &str) -> String {
        let split = |path: &str| path.split("::").map(str::to_owned).collect::<Path>();
        index.resolve(&split(module), &split(path)).join("::")
    }

    #[test]
    fn imports_aliases_and_reexports_are_followed() {
        let index = index(
            "use reqwest::{self as http, Client as Web, blocking::*}; use reqwest; type Boss = Web; use std::process;
             mod clients { pub use reqwest::Client as Http; pub mod deep { use super::super::Web; use super::*; } }
             use clients::Http; mod tokio { pub fn spawn() {} } extern crate ureq as u;",
        );
        for (path, full) in [
            ("http::get", "reqwest::get"),
            ("reqwest::get", "reqwest::get"),
            ("Web::new", "reqwest::Client::new"),
            ("Boss::new", "reqwest::Client::new"),
            ("Http::new", "reqwest::Client::new"),
            ("crate::clients::Http::new", "reqwest::Client::new"),
            ("process::Command::new", "std::process::Command::new"),
            ("Client::new", "reqwest::blocking::Client::new"),
            ("tokio::spawn", "crate::tokio::spawn"),
            ("u::get", "ureq::get"),
            ("other::thing", "other::thing"),
        ] {
            assert_eq!(resolve(&index, "crate", path), full, "{path}");
        }
        assert_eq!(
            resolve(&index, "crate::clients::deep", "Web::new"),
            "reqwest::Client::new"
        );
        assert_eq!(
            resolve(&index, "crate::clients::deep", "Http::new"),
            "reqwest::Client::new"
        );
        assert_eq!(
            resolve(&index, "crate::clients", "super::http::get"),
            "reqwest::get"
        );
    }

    #[test]
    fn resolving_cyclic_imports_terminates() {
        let index = index("use a::b; mod a { pub use super::c as b; } use a::b as c;");
        assert!(!resolve(&index, "crate", "b::d").is_empty());
    }

    #[test]
    fn the_paths_in_a_type_are_listed_outermost_first() {
        let paths = type_paths(quote::quote!(&'a mut Arc<Mutex<(reqwest::Client, u8)>>));
        let shown: Vec<String> = paths.iter().map(|path| path.join("::")).collect();
        assert_eq!(shown, ["Arc", "Mutex", "reqwest::Client", "u8"]);
    }
}
