//! Builds a program against an archived release, or against the working tree.
//!
//! Cargo would resolve features for the archive on its own and compile sqlx and the MongoDB driver
//! a second time. This module therefore calls `rustc` on the archived crates and links the
//! third-party libraries that this test was built with. It finds those through Cargo's fingerprint
//! files, whose format is not stable: a toolchain update may require a change in [`Unit`].

use std::collections::{BTreeMap, BTreeSet};
use std::env::consts::{DLL_EXTENSION, DLL_PREFIX, EXE_EXTENSION};
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Selects the working tree instead of a release.
pub(crate) const TREE: &str = "tree";

/// Build scripts, and renamed dependencies that no release's program uses.
const NOT_NEEDED: [&str; 6] = [
    "build_script_build",
    "deadpool_postgres_0_14",
    "sea_orm_1",
    "sqlx_0_8",
    "sqlx_core_0_8",
    "sqlx_postgres_0_8",
];

/// The features that the archived crates are compiled with.
const FEATURES: [&str; 5] = ["cron", "sqlite", "postgres", "mongodb", "mongodb-any-bson"];

/// Compiled libraries by crate name.
pub(crate) type Libraries = BTreeMap<String, PathBuf>;

/// Compiles `source`, a path in this package, and returns the path of the program. An earlier build is reused while its inputs are
/// unchanged.
pub(crate) fn program(release: &str, source: &str) -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let test = Unit::this_test();
    let (core, stores) = (
        test.dependency("relaybus"),
        test.dependency("relaybus_stores"),
    );
    let (deps, own) = libraries_of_this_test();
    let mut target = third_party(&[&test, &core, &stores]);

    let compiler = Compiler {
        out: Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("release-{release}")),
        deps,
    };
    fs::create_dir_all(&compiler.out).unwrap();
    let lock = File::create(compiler.out.join("lock")).unwrap();
    lock.lock().unwrap();

    let mut inputs = DefaultHasher::new();
    (&target, include_str!("compile.rs")).hash(&mut inputs);
    if release == TREE {
        for name in ["relaybus", "relaybus_stores"] {
            let file = own[name].clone();
            file.metadata()
                .unwrap()
                .modified()
                .unwrap()
                .hash(&mut inputs);
            target.insert(name.to_owned(), file);
        }
    } else {
        let archive = package.join(release).join("sources.tar.xz");
        assert!(
            archive.exists(),
            "release `{release}` has no archive: choose a release that has one"
        );
        let macros = core.dependency("relaybus_macros");
        let host = third_party(&[&macros, &macros.dependency("relaybus_lint")]);
        (&host, fs::read(&archive).unwrap()).hash(&mut inputs);
        compiler.unless_built("crates", &inputs, || {
            compiler.archive(&archive, host, target.clone())
        });
        for name in ["relaybus", "relaybus_stores"] {
            target.insert(name.to_owned(), library_file(&compiler.out, name).unwrap());
        }
    }

    let source = package.join(source);
    for file in source_files(&source) {
        fs::read(file).unwrap().hash(&mut inputs);
    }
    let name = source.file_stem().unwrap().to_str().unwrap();
    compiler.unless_built(name, &inputs, || {
        compiler.rustc(name, "bin", &source, &target)
    });
    compiler.out.join(name).with_extension(EXE_EXTENSION)
}

/// The program, and the files beside it, which may be its modules.
fn source_files(source: &Path) -> BTreeSet<PathBuf> {
    fs::read_dir(source.parent().unwrap())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|file| file.extension().is_some_and(|extension| extension == "rs"))
        .collect()
}

struct Compiler {
    out: PathBuf,
    /// The folder of the libraries that Cargo has built.
    deps: PathBuf,
}

impl Compiler {
    fn unless_built(&self, name: &str, inputs: &DefaultHasher, build: impl FnOnce()) {
        let (stamp, inputs) = (
            self.out.join(format!("{name}.inputs")),
            inputs.finish().to_string(),
        );
        if !fs::read_to_string(&stamp).is_ok_and(|built| built == inputs) {
            fs::write(&stamp, "").unwrap();
            build();
            fs::write(stamp, inputs).unwrap();
        }
    }

    fn archive(&self, archive: &Path, mut host: Libraries, mut target: Libraries) {
        run(Command::new("tar")
            .arg("-xf")
            .arg(archive)
            .current_dir(&self.out));
        let library = |package: &str, kind: &str, libraries: &Libraries| {
            let name = package.replace('-', "_");
            let source = self.out.join(package).join("src/lib.rs");
            self.rustc(&name, kind, &source, libraries);
            let path = library_file(&self.out, &name).unwrap();
            [(name, path)]
        };
        host.extend(library("relaybus-lint", "rlib", &host));
        target.extend(library("relaybus-macros", "proc-macro", &host));
        target.extend(library("relaybus", "rlib", &target));
        library("relaybus-stores", "rlib", &target);
    }

    fn rustc(&self, name: &str, kind: &str, source: &Path, libraries: &Libraries) {
        let mut rustc = rustc(&FEATURES, libraries, [&self.out, &self.deps]);
        rustc.args(["-Cembed-bitcode=no", "-Cdebug-assertions=off"]);
        rustc.args(["--crate-name", name, "--crate-type", kind]);
        run(rustc.arg("--extern=proc_macro").arg(source));
    }
}

/// A `rustc` command that writes to `out`, and finds indirect dependencies there and in `deps`.
pub(crate) fn rustc(features: &[&str], libraries: &Libraries, [out, deps]: [&Path; 2]) -> Command {
    let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or("rustc".into()));
    rustc.args(["--edition=2024", "--cap-lints=allow"]);
    for feature in features {
        rustc.arg(format!("--cfg=feature=\"{feature}\""));
    }
    for (name, path) in libraries {
        rustc.arg(format!("--extern={name}={}", path.display()));
    }
    for folder in [out, deps] {
        rustc.arg(format!("-Ldependency={}", folder.display()));
    }
    rustc.arg("--out-dir").arg(out);
    rustc
}

pub(crate) fn run(command: &mut Command) {
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?} failed:\n{errors}");
}

fn library_file(folder: &Path, stem: &str) -> Option<PathBuf> {
    let names = [
        format!("lib{stem}.rlib"),
        format!("{DLL_PREFIX}{stem}.{DLL_EXTENSION}"),
    ];
    names
        .map(|name| folder.join(name))
        .into_iter()
        .find(|path| path.exists())
}

/// The folder of the libraries that Cargo has built, and this test's direct dependencies.
pub(crate) fn libraries_of_this_test() -> (PathBuf, Libraries) {
    let test = Unit::this_test();
    (test.profile.join("deps"), test.libraries())
}

/// The direct dependencies of these units, without the current relaybus crates.
fn third_party(units: &[&Unit]) -> Libraries {
    let libraries = units.iter().flat_map(|unit| unit.libraries());
    libraries
        .filter(|(name, _)| !name.starts_with("relaybus"))
        .collect()
}

/// Cargo names the files of a renamed dependency after the crate's own name.
fn own_name(dependency: &str) -> &str {
    match dependency {
        "bson3" => "bson",
        name => name,
    }
}

/// A crate as Cargo compiled it, described in `.fingerprint/<package>-<hash>/<target>.json`.
struct Unit {
    /// The folder of the build profile, such as `target/debug`.
    profile: PathBuf,
    /// The suffix of the unit's file names.
    hash: String,
    /// The fingerprint of each direct dependency, by crate name.
    dependencies: BTreeMap<String, u64>,
}

impl Unit {
    fn this_test() -> Self {
        let executable = std::env::current_exe().unwrap();
        let stem = executable.file_stem().unwrap().to_str().unwrap();
        let (name, hash) = stem.rsplit_once('-').unwrap();
        let profile = executable.ancestors().nth(2).unwrap();
        let folder = profile.join(format!(".fingerprint/{}-{hash}", env!("CARGO_PKG_NAME")));
        Self::read(profile, &folder, &format!("test-integration-test-{name}"))
    }

    /// The direct dependencies, without [`NOT_NEEDED`].
    fn libraries(&self) -> Libraries {
        let names = self.dependencies.keys();
        names
            .filter(|name| !NOT_NEEDED.contains(&name.as_str()))
            .map(|name| {
                let stem = format!("{}-{}", own_name(name), self.dependency(name).hash);
                let file = library_file(&self.profile.join("deps"), &stem);
                (name.clone(), file.expect(&stem))
            })
            .collect()
    }

    /// Among all builds of the crate `name`, finds the one that this unit was linked with.
    fn dependency(&self, name: &str) -> Self {
        let wanted = format!("{:016x}", self.dependencies[name].swap_bytes());
        let target = format!("lib-{}", own_name(name));
        let folders = fs::read_dir(self.profile.join(".fingerprint")).unwrap();
        let folder = folders
            .map(|entry| entry.unwrap().path())
            .find(|folder| fs::read_to_string(folder.join(&target)).is_ok_and(|own| own == wanted))
            .unwrap_or_else(|| panic!("`{name}` was rebuilt after this test: run Cargo again"));
        Self::read(&self.profile, &folder, &target)
    }

    fn read(profile: &Path, folder: &Path, target: &str) -> Self {
        let file = folder.join(format!("{target}.json"));
        let text = fs::read_to_string(&file)
            .unwrap_or_else(|error| panic!("cannot read `{}`: {error}", file.display()));
        let fingerprint: Value = serde_json::from_str(&text).unwrap();
        // Each entry is `[package id, crate name, is public, fingerprint]`.
        let entries = fingerprint["deps"].as_array().unwrap().iter();
        let dependencies = entries
            .map(|entry| {
                (
                    entry[1].as_str().unwrap().to_owned(),
                    entry[3].as_u64().unwrap(),
                )
            })
            .collect();
        let (_, hash) = folder.to_str().unwrap().rsplit_once('-').unwrap();
        Self {
            profile: profile.to_owned(),
            hash: hash.to_owned(),
            dependencies,
        }
    }
}
