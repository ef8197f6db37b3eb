//! Finds import cycles. Files that depend on each other cannot be understood or changed separately.
//!
//! Each imported path, and each path that starts with `crate` or `super`, is followed through re-exports to the file
//! that defines the name. Inline tests are ignored.

use std::collections::{BTreeMap, BTreeSet};

use super::source::{Source, is_word};

/// The segments of the path of a module or an item.
type Path = Vec<String>;

/// The names that a file defines, re-exports and imports.
#[derive(Default)]
struct Module {
    names: BTreeSet<String>,
    /// Re-exports by name. Glob re-exports are stored under `*`.
    exports: BTreeMap<String, Vec<Path>>,
    needs: Vec<Path>,
}

/// The files in the largest import cycle under `folder`, such as `relaybus/src/`. Returns a single file if there is no
/// cycle.
pub(crate) fn largest_cycle(folder: &str, sources: &[Source]) -> Vec<String> {
    let modules = modules(folder, sources);
    let needed: BTreeMap<&Path, BTreeSet<&Path>> = modules
        .iter()
        .map(|(path, module)| {
            let files = module
                .needs
                .iter()
                .filter_map(|need| file_of(need, &modules, &mut Vec::new()));
            // Ignores the crate root, which only declares modules and re-exports names.
            (
                path,
                files
                    .filter(|file| !file.is_empty() && *file != path)
                    .collect(),
            )
        })
        .collect();
    let reached: BTreeMap<&Path, BTreeSet<&Path>> = modules
        .keys()
        .map(|path| (path, reach(path, &needed)))
        .collect();
    let cycles = reached.iter().map(|(path, others)| {
        let mutual = others
            .iter()
            .filter(|other| reached[**other].contains(*path));
        mutual.map(|file| file.join("/")).collect::<Vec<_>>()
    });
    cycles.max_by_key(Vec::len).unwrap_or_default()
}

/// The names that a file re-exports with `pub use`.
pub(crate) fn exported_names(source: &Source) -> BTreeSet<String> {
    let text = code(source);
    let tokens = tokens(&text);
    let uses =
        (0..tokens.len()).filter(|&at| tokens[at] == "use" && at > 0 && tokens[at - 1] == "pub");
    uses.flat_map(|at| imports(&tokens[at + 1..]))
        .map(|(name, _)| name)
        .collect()
}

/// A file and all its direct and transitive dependencies.
fn reach<'m>(
    from: &'m Path,
    needed: &BTreeMap<&'m Path, BTreeSet<&'m Path>>,
) -> BTreeSet<&'m Path> {
    let (mut found, mut left) = (BTreeSet::from([from]), vec![from]);
    while let Some(path) = left.pop() {
        left.extend(needed[path].iter().filter(|next| found.insert(**next)));
    }
    found
}

fn modules(folder: &str, sources: &[Source]) -> BTreeMap<Path, Module> {
    let files = sources.iter().filter_map(|source| {
        let rest = source.path.strip_prefix(folder)?.strip_suffix(".rs")?;
        let mut path: Path = rest.split('/').map(str::to_owned).collect();
        if path.iter().any(|part| part == "tests") || rest == "main" {
            return None;
        }
        path.pop_if(|last| last == "mod" || last == "lib");
        Some((path, source))
    });
    let files: BTreeMap<Path, &Source> = files.collect();
    let read = |(path, source): (&Path, &&Source)| (path.clone(), module(path, source, &files));
    files.iter().map(read).collect()
}

fn module(path: &Path, source: &Source, files: &BTreeMap<Path, &Source>) -> Module {
    let text = code(source);
    let tokens = tokens(&text);
    let mut module = Module::default();
    let (mut depth, mut at) = (0_usize, 0);
    while at < tokens.len() {
        let next = tokens.get(at + 1).copied().unwrap_or_default();
        match tokens[at] {
            "{" => depth += 1,
            "}" => depth = depth.saturating_sub(1),
            "use" => {
                let is_passed_on = at > 0 && ["pub", ")"].contains(&tokens[at - 1]);
                for (name, import) in imports(&tokens[at + 1..]) {
                    let Some(import) = absolute(path, &import, files) else {
                        continue;
                    };
                    if is_passed_on {
                        module.exports.entry(name).or_default().push(import);
                    } else {
                        module.needs.push(import);
                    }
                }
                at += tokens[at..]
                    .iter()
                    .take_while(|token| **token != ";")
                    .count();
            }
            "crate" | "super" if next == "::" => {
                let written = tokens[at..].chunks(2).take_while(|pair| is_name(pair[0]));
                // Adds one for the last segment, which no `::` follows.
                let length = written
                    .clone()
                    .take_while(|pair| pair.get(1) == Some(&"::"))
                    .count()
                    + 1;
                let parts: Path = written
                    .take(length)
                    .map(|pair| pair[0].to_owned())
                    .collect();
                at += 2 * parts.len() - 1;
                module.needs.extend(absolute(path, &parts, files));
                continue;
            }
            "struct" | "enum" | "trait" | "fn" | "type" | "const" | "static" | "union"
                if depth == 0 =>
            {
                module.names.insert(next.to_owned());
            }
            "macro_rules" => {
                module
                    .names
                    .extend(tokens.get(at + 2).map(|name| (*name).to_owned()));
            }
            _ => {}
        }
        at += 1;
    }
    module
}

/// The code of a file without its inline tests.
fn code(source: &Source) -> String {
    let tests = source.unit_tests();
    let lines = source
        .lines
        .iter()
        .zip(tests)
        .filter(|(_, is_test)| !is_test);
    lines
        .flat_map(|(line, _)| [line.code.as_str(), "\n"])
        .collect()
}

/// Splits code into identifiers, `::` and single punctuation characters.
fn tokens(code: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut rest = code.trim_start();
    while let Some(first) = rest.chars().next() {
        let length = if is_word(first) {
            rest.find(|character| !is_word(character))
                .unwrap_or(rest.len())
        } else if rest.starts_with("::") {
            2
        } else {
            first.len_utf8()
        };
        let (token, behind) = rest.split_at(length);
        found.push(token);
        rest = behind.trim_start();
    }
    found
}

fn is_name(token: &str) -> bool {
    token.chars().next().is_some_and(is_word)
}

/// Parses the tokens between `use` and `;`, and returns each imported name with its path.
fn imports(tokens: &[&str]) -> Vec<(String, Path)> {
    let (mut found, mut outer, mut path) = (Vec::new(), Vec::new(), Path::new());
    let mut alias = None;
    let mut end = |path: &mut Path, alias: &mut Option<String>| {
        path.pop_if(|last| last == "self");
        if let Some(last) = path.last() {
            found.push((alias.take().unwrap_or_else(|| last.clone()), path.clone()));
        }
    };
    let mut tokens = tokens.iter();
    while let Some(&token) = tokens.next() {
        match token {
            "::" => {}
            "{" => outer.push(path.clone()),
            "," | "}" | ";" => {
                // After a closing brace or a trailing comma, there is no new path to record.
                if outer.last() != Some(&path) {
                    end(&mut path, &mut alias);
                }
                if token == "}" {
                    outer.pop();
                }
                path = outer.last().cloned().unwrap_or_default();
                if token == ";" {
                    break;
                }
            }
            "as" => alias = tokens.next().map(|name| (*name).to_owned()),
            name => path.push(name.to_owned()),
        }
    }
    found
}

/// Resolves a path from the crate root. Returns `None` for a path into another crate.
fn absolute(module: &Path, path: &Path, files: &BTreeMap<Path, &Source>) -> Option<Path> {
    let ups = path.iter().take_while(|part| *part == "super").count();
    let (base, rest) = match path.first()?.as_str() {
        "crate" => (&module[..0], &path[1..]),
        "self" => (&module[..], &path[1..]),
        "super" => (&module[..module.len().saturating_sub(ups)], &path[ups..]),
        child => {
            files.get(&[&module[..], &[child.to_owned()]].concat())?;
            (&module[..], &path[..])
        }
    };
    Some([base, rest].concat())
}

/// Follows re-exports to the file that defines the item at `path`.
fn file_of<'m>(
    path: &Path,
    modules: &'m BTreeMap<Path, Module>,
    seen: &mut Vec<Path>,
) -> Option<&'m Path> {
    if seen.contains(path) {
        return None;
    }
    seen.push(path.clone());
    let length = (0..=path.len())
        .rev()
        .find(|&length| modules.contains_key(&path[..length]))?;
    let (file, module) = modules.get_key_value(&path[..length])?;
    let Some(name) = path
        .get(length)
        .filter(|name| !module.names.contains(*name))
    else {
        return Some(file);
    };
    let named = module.exports.get(name).into_iter().flatten().cloned();
    let globs = module.exports.get("*").into_iter().flatten();
    let globs = globs.map(|glob| [&glob[..glob.len() - 1], std::slice::from_ref(name)].concat());
    let through = named
        .chain(globs)
        .map(|next| [&next[..], &path[length + 1..]].concat());
    through
        .into_iter()
        .find_map(|next| file_of(&next, modules, seen))
        .or(Some(file))
}

#[cfg(test)]
mod tests {
    use super::{Source, exported_names, largest_cycle};

    fn cycle(files: &[(&str, &str)]) -> Vec<String> {
        let parse = |(path, text): &(&str, &str)| Source::parse(&format!("a/src/{path}"), text);
        let sources: Vec<Source> = files.iter().map(parse).collect();
        largest_cycle("a/src/", &sources)
    }

    #[test]
    fn files_that_import_each_other_form_a_cycle() {
        let files = [
            ("lib.rs", "mod bus;\nmod store;\nmod clock;\n"),
            (
                "bus.rs",
                "use crate::store::{Store, Turn as T};\npub struct Bus;\n",
            ),
            (
                "store.rs",
                "pub struct Store;\nfn f(bus: &super::bus::Bus) { crate::clock::now() }\n",
            ),
            ("clock.rs", "pub fn now() {}\n"),
        ];
        assert_eq!(cycle(&files), ["bus", "store"]);
        assert_eq!(cycle(&files[..2]).len(), 1);
    }

    #[test]
    fn an_import_cycle_is_detected_through_re_exports() {
        let files = [
            ("lib.rs", "pub use bus::Bus;\n"),
            ("bus/mod.rs", "mod face;\npub use face::*;\n"),
            (
                "bus/face.rs",
                "use crate::dispatch::run;\npub struct Bus;\n",
            ),
            ("dispatch.rs", "use crate::Bus;\npub fn run(_: Bus) {}\n"),
        ];
        assert_eq!(cycle(&files), ["bus/face", "dispatch"]);
    }

    #[test]
    fn imports_in_tests_and_from_other_crates_form_no_cycle() {
        let files = [
            ("a.rs", "use crate::b::B;\nuse std::b::C;\npub struct A;\n"),
            (
                "b.rs",
                "pub struct B;\n#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}\n",
            ),
            ("a/tests.rs", "use crate::b::B;\n"),
        ];
        assert_eq!(cycle(&files).len(), 1);
    }

    #[test]
    fn only_public_re_exports_count_as_exported_names() {
        let text = "pub use a::{B, c::{self, D as E}, f};\npub(crate) use g::H;\nuse i::J;\npub use k::L;\n";
        let names = exported_names(&Source::parse("lib.rs", text));
        assert_eq!(
            names.into_iter().collect::<Vec<_>>(),
            ["B", "E", "L", "c", "f"]
        );
    }
}
