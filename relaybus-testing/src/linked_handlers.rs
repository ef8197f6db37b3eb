//! Detects handlers that are missing from the program. A crate that is never referenced is not linked, so
//! `discover_handlers` cannot find its handlers.
//!
//! The check asks Cargo for the workspace crates that a package depends on. It reports each crate that has consumers in
//! its source files but none in the test binary.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use relaybus::registry::linked;
use serde::Deserialize;

/// Generates a test that checks that every crate with handlers is linked into the program. Invoke it in the crate that
/// builds the bus.
///
/// The test examines the workspace crates that this package depends on, directly or indirectly. If a crate contains
/// `#[consumer]` handlers but no code refers to it, the crate is not linked. `discover_handlers()` then misses its
/// handlers, and they silently receive no events. To fix this, add `use the_crate as _;`, or list the handlers in
/// `handlers![..]`.
///
/// ```no_run
/// # mod example {
/// relaybus_testing::linked_handlers!();
/// # }
/// ```
#[macro_export]
macro_rules! linked_handlers {
    () => {
        #[test]
        fn the_handlers_of_all_crates_are_linked() {
            $crate::check_linked_handlers(::std::env!("CARGO_MANIFEST_DIR"));
        }
    };
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
    workspace_root: PathBuf,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
}

impl Package {
    fn uses_relaybus(&self) -> bool {
        self.dependencies
            .iter()
            .any(|dependency| dependency.name == "relaybus" && dependency.kind.is_none())
    }
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    path: Option<PathBuf>,
    /// None for an ordinary one: those for tests and builds are not in the program.
    kind: Option<String>,
    optional: bool,
}

/// Checks that the crates that define handlers are linked into this program. This is the check that
/// [`linked_handlers!`] runs. `package` is the directory of the Cargo package to check.
///
/// # Panics
/// Panics if a crate with handlers is not linked into this program, or if `cargo metadata` fails.
#[allow(clippy::panic, reason = "a test that finds something fails")]
pub fn check_linked_handlers(package: &str) {
    let metadata = metadata(package);
    let packages: BTreeMap<&Path, &Package> = metadata
        .packages
        .iter()
        .filter_map(|package| Some((package.manifest_path.parent()?, package)))
        .collect();
    let located = |location: &str| {
        metadata
            .workspace_root
            .join(location.rsplit_once(':').map_or(location, |(file, _)| file))
    };
    let linked: Vec<PathBuf> = linked().map(|entry| located(entry.location)).collect();
    let (mut seen, mut left) = (Vec::new(), vec![Path::new(package)]);
    let mut missing = Vec::new();
    while let Some(folder) = left.pop() {
        let Some(package) = packages.get(folder) else {
            continue;
        };
        for dependency in package
            .dependencies
            .iter()
            .filter(|one| one.kind.is_none() && !one.optional)
        {
            let Some(path) = dependency
                .path
                .as_deref()
                .filter(|path| !seen.contains(path))
            else {
                continue;
            };
            seen.push(path);
            left.push(path);
            let Some(package) = packages.get(path).filter(|package| package.uses_relaybus()) else {
                continue;
            };
            let sources = path.join("src");
            if !linked.iter().any(|file| file.starts_with(&sources)) && has_consumers(&sources) {
                missing.push(package.name.replace('-', "_"));
            }
        }
    }
    missing.sort();
    let cure: Vec<String> = missing
        .iter()
        .map(|name| format!("use {name} as _;"))
        .collect();
    assert!(
        missing.is_empty(),
        "some crates with handlers are not linked into this program, because no code refers to them. Add this \
         where you build the bus:\n{}",
        cure.join("\n")
    );
}

#[allow(clippy::panic, reason = "a test that cannot go on fails")]
fn metadata(package: &str) -> Metadata {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let arguments = ["metadata", "--no-deps", "--offline", "--format-version=1"];
    let answer = Command::new(cargo)
        .args(arguments)
        .current_dir(package)
        .output();
    let answer = answer.unwrap_or_else(|error| panic!("could not run `cargo metadata`: {error}"));
    serde_json::from_slice(&answer.stdout).unwrap_or_else(|error| {
        panic!(
            "could not parse the output of `cargo metadata`: {error}\n{}",
            String::from_utf8_lossy(&answer.stderr)
        )
    })
}

/// Whether a consumer is written somewhere below `folder`, outside of unit tests.
fn has_consumers(folder: &Path) -> bool {
    let Ok(entries) = std::fs::read_dir(folder) else {
        return false;
    };
    entries.flatten().any(|entry| {
        let path = entry.path();
        if path.is_dir() {
            return has_consumers(&path);
        }
        let is_source = path.extension().is_some_and(|extension| extension == "rs");
        is_source && std::fs::read_to_string(&path).is_ok_and(|text| writes_consumer(&text))
    })
}

fn writes_consumer(text: &str) -> bool {
    let lines = text
        .lines()
        .map(str::trim_start)
        .take_while(|line| !line.starts_with("#[cfg(test)]"));
    let mut attributes = lines.filter_map(|line| line.strip_prefix("#["));
    attributes.any(|line| {
        line.trim_start_matches("relaybus::")
            .starts_with("consumer")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumers_are_attributes_outside_of_tests() {
        for (text, is_written) in [
            ("#[consumer(A)]\nasync fn a(_: A) {}", true),
            (
                "mod a {\n    #[relaybus::consumers]\n    impl A {}\n}",
                true,
            ),
            ("//! #[consumer(A)]", false),
            ("#[cfg(test)]\nmod tests {\n    #[consumer(A)]\n}", false),
        ] {
            assert_eq!(writes_consumer(text), is_written, "{text}");
        }
    }
}
