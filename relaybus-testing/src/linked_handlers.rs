//! Detects handlers that are missing from the program. A crate that is never referenced is not linked, so
//! `discover_handlers` cannot find its handlers.
//!
//! The check asks Cargo for the workspace crates that a package depends on. It reports each crate that has consumers in
//! its source files but none in the test binary.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use relaybus::registry::linked;
use serde::Deserialize;

use crate::handler_search::has_handlers;

/// Generates a test that checks that every crate with handlers is linked into the program. Invoke it in the crate that
/// builds the bus.
///
/// The test examines the workspace crates that this package depends on, directly or indirectly. If a crate contains
/// `#[consumer]` handlers but no code refers to it, the crate is not linked. `discover_handlers()` then misses its
/// handlers, and they silently receive no events. To fix this, add `use the_crate as _;`, or list the handlers in
/// `handlers![..]`. A handler behind a Cargo feature counts if this package's default build enables that feature.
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
    manifest_path: PathBuf,
    targets: Vec<Target>,
    features: BTreeMap<String, Vec<String>>,
    dependencies: Vec<Dependency>,
}

impl Package {
    /// The package's library.
    fn library(&self) -> Option<&Target> {
        let is_linkable = |kind: &String| matches!(kind.as_str(), "lib" | "rlib" | "dylib");
        self.targets
            .iter()
            .find(|target| target.kind.iter().any(is_linkable))
    }

    /// The path dependencies that are always part of the program, with their directories.
    fn local_dependencies(&self) -> impl Iterator<Item = (&Path, &Dependency)> {
        self.dependencies
            .iter()
            .filter(|dependency| dependency.kind.is_none() && !dependency.optional)
            .filter_map(|dependency| Some((dependency.path.as_deref()?, dependency)))
    }
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
    src_path: PathBuf,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    path: Option<PathBuf>,
    /// None for an ordinary one: those for tests and builds are not in the program.
    kind: Option<String>,
    optional: bool,
    rename: Option<String>,
    uses_default_features: bool,
    features: Vec<String>,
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
    let mut missing = Vec::new();
    for (folder, features) in dependencies(Path::new(package), &packages) {
        let Some(library) = packages.get(folder).and_then(|package| package.library()) else {
            continue;
        };
        let sources = library.src_path.parent().unwrap_or(folder);
        if !linked.iter().any(|file| file.starts_with(sources))
            && has_handlers(&library.src_path, &features)
        {
            missing.push(library.name.replace('-', "_"));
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

/// The directories of the workspace packages that `root` depends on, each with the features that the default build of
/// `root` enables.
fn dependencies<'m>(
    root: &'m Path,
    packages: &BTreeMap<&Path, &'m Package>,
) -> BTreeMap<&'m Path, BTreeSet<&'m str>> {
    let mut found: BTreeMap<&Path, BTreeSet<&str>> = BTreeMap::new();
    let mut left = vec![(root, Some("default"))];
    while let Some((folder, feature)) = left.pop() {
        let Some(&package) = packages.get(folder) else {
            continue;
        };
        if !found.contains_key(folder) {
            for (path, dependency) in package.local_dependencies() {
                left.push((path, dependency.uses_default_features.then_some("default")));
                left.extend(dependency.features.iter().map(|name| (path, Some(&**name))));
            }
        }
        let enabled = found.entry(folder).or_default();
        let new = feature.filter(|feature| enabled.insert(*feature));
        for implied in new
            .and_then(|new| package.features.get(new))
            .into_iter()
            .flatten()
        {
            let Some((name, feature)) = implied.split_once('/') else {
                left.push((folder, Some(implied)));
                continue;
            };
            let named = package
                .local_dependencies()
                .filter(|(_, it)| it.rename.as_ref().unwrap_or(&it.name) == name);
            left.extend(named.map(|(path, _)| (path, Some(feature))));
        }
    }
    found.remove(root);
    found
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
