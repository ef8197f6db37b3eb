//! Builds a program against an archived release, or against the working tree.
//!
//! Cargo would resolve features for the archive on its own and compile sqlx and the MongoDB driver
//! a second time. This module therefore calls `rustc` on the archived crates, with the libraries of
//! the full suite's build. A `RUSTC_WRAPPER` records the arguments with which Cargo passes those
//! libraries to the example `libraries`.

use std::collections::BTreeSet;
use std::env::consts::{DLL_EXTENSION, DLL_PREFIX, EXE_EXTENSION};
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// Selects the working tree instead of a release.
pub(crate) const TREE: &str = "tree";

const PACKAGE: &str = env!("CARGO_MANIFEST_DIR");
/// The features that the archived crates are compiled with.
const FEATURES: [&str; 5] = ["cron", "sqlite", "postgres", "mongodb", "mongodb-any-bson"];

/// The command with which Cargo compiles a program that has this package's dependencies.
static CARGOS_COMMAND: LazyLock<Vec<String>> = LazyLock::new(|| {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut cargo: Command = Command::new(env!("CARGO"));
    cargo
        .args(["build", "--locked", "--workspace", "--all-features"])
        .args(["--example", "libraries"])
        .env(
            "RUSTC_WRAPPER",
            Path::new(PACKAGE).join("tests/previous/record_rustc.sh"),
        )
        .env("RELAYBUS_TEST_RUSTC_ARGUMENTS", file.path());
    // Cargo has set these variables for this test. Build scripts that watch them would run again.
    for (name, _) in std::env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    run(&mut cargo);
    let arguments: String = fs::read_to_string(file).unwrap();
    arguments.lines().map(str::to_owned).collect()
});

/// Compiles `source`, a path in this package, and returns the path of the program. An earlier build is reused while its inputs are
/// unchanged.
pub(crate) fn program(release: &str, source: &str) -> PathBuf {
    let out: PathBuf = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("release-{release}"));
    fs::create_dir_all(&out).unwrap();
    let lock: File = File::create(out.join("lock")).unwrap();
    lock.lock().unwrap();

    let mut compiler: Compiler = Compiler::new(&out, &FEATURES);
    if release != TREE {
        compiler.use_release(release);
    }
    let source: PathBuf = Path::new(PACKAGE).join(source);
    let name: &str = source.file_stem().unwrap().to_str().unwrap();
    compiler.build(name, "bin", &source, source_files(&source));
    out.join(name).with_extension(EXE_EXTENSION)
}

/// The contents of the program, and of the files beside it, which may be its modules.
fn source_files(source: &Path) -> BTreeSet<Vec<u8>> {
    fs::read_dir(source.parent().unwrap())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|file| file.extension().is_some_and(|extension| extension == "rs"))
        .map(|file| fs::read(file).unwrap())
        .collect()
}

pub(crate) struct Compiler {
    out: PathBuf,
    features: &'static [&'static str],
    /// The direct dependencies, as (crate name, file).
    pub(crate) libraries: Vec<(String, PathBuf)>,
}

impl Compiler {
    /// A compiler that writes to `out`, and has the dependencies of this package.
    pub(crate) fn new(out: &Path, features: &'static [&'static str]) -> Self {
        let libraries = values_of("--extern").filter_map(|value| value.split_once('='));
        Self {
            out: out.to_owned(),
            features,
            libraries: Vec::from_iter(libraries.map(|(name, file)| (name.into(), file.into()))),
        }
    }

    pub(crate) fn rustc(&self) -> Command {
        let mut rustc: Command = Command::new(&CARGOS_COMMAND[0]);
        rustc.args(["--edition=2024", "--cap-lints=allow"]);
        for feature in self.features {
            rustc.arg(format!("--cfg=feature=\"{feature}\""));
        }
        for (name, file) in &self.libraries {
            rustc.arg(format!("--extern={name}={}", file.display()));
        }
        rustc.args(values_of("-L").map(|folder| format!("-L{folder}")));
        rustc.arg(format!("-Ldependency={}", self.out.display()));
        rustc.arg("--out-dir").arg(&self.out);
        rustc
    }

    /// Replaces the working tree's crates with those of `release`.
    fn use_release(&mut self, release: &str) {
        let archive: PathBuf = Path::new(PACKAGE).join(release).join("sources.tar.xz");
        let contents: Vec<u8> = fs::read(&archive)
            .unwrap_or_else(|_| panic!("release `{release}` has no archive: choose another"));
        unpack(&archive, &self.out);
        self.libraries
            .retain(|(name, _)| !name.starts_with("relaybus"));
        let suffix: String = format!("_for_{}", release.replace('.', "_"));
        let older = self
            .libraries
            .extract_if(.., |(name, _)| name.ends_with(&suffix));
        let older = Vec::from_iter(older.map(|(name, file)| (name.replace(&suffix, ""), file)));
        (self.libraries).retain(|(name, _)| older.iter().all(|(replaced, _)| replaced != name));
        self.libraries.extend(older);
        for (name, kind, prefix, extension) in [
            ("relaybus_lint", "rlib", "lib", "rlib"),
            ("relaybus_macros", "proc-macro", DLL_PREFIX, DLL_EXTENSION),
            ("relaybus", "rlib", "lib", "rlib"),
            ("relaybus_stores", "rlib", "lib", "rlib"),
        ] {
            let source: PathBuf = self.out.join(name.replace('_', "-")).join("src/lib.rs");
            self.build(name, kind, &source, &contents);
            let file: PathBuf = self.out.join(format!("{prefix}{name}.{extension}"));
            self.libraries.push((name.to_owned(), file));
        }
    }

    /// Compiles a crate, unless its `contents`, its libraries and this file are the same as in its last build.
    fn build(&self, name: &str, kind: &str, source: &Path, contents: impl Hash) {
        let mut inputs: DefaultHasher = DefaultHasher::new();
        (contents, include_str!("compile.rs")).hash(&mut inputs);
        for (_, file) in &self.libraries {
            (file, file.metadata().unwrap().modified().unwrap()).hash(&mut inputs);
        }
        let stamp: PathBuf = self.out.join(format!("{name}.inputs"));
        let inputs: String = inputs.finish().to_string();
        if fs::read_to_string(&stamp).is_ok_and(|built| built == inputs) {
            return;
        }
        fs::write(&stamp, "").unwrap();
        let mut rustc: Command = self.rustc();
        rustc.args(["-Cembed-bitcode=no", "-Cdebug-assertions=off"]);
        rustc.args(["--crate-name", name, "--crate-type", kind]);
        run(rustc.arg("--extern=proc_macro").arg(source));
        fs::write(stamp, inputs).unwrap();
    }
}

/// The values of `option` in Cargo's command.
fn values_of(option: &str) -> impl Iterator<Item = &str> {
    let pairs = CARGOS_COMMAND.array_windows();
    pairs.filter_map(move |[name, value]| (name == option).then_some(value.as_str()))
}

pub(crate) fn unpack(archive: &Path, folder: &Path) {
    run(Command::new("tar")
        .arg("-xf")
        .arg(archive)
        .current_dir(folder));
}

pub(crate) fn run(command: &mut Command) {
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    let program = command.get_program().display();
    assert!(output.status.success(), "`{program}` failed:\n{errors}");
}
