//! Builds the peers: the libraries in `bench/peers` that the benchmarks compare relaybus with. Each has its
//! own manifest and lock file, and is built into `target/peers`. A peer that fails to build is reported and skipped.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::workspace;

/// The variable that tells the benchmarks where the built peers are.
pub(crate) const VARIABLE: &str = "RELAYBUS_BENCH_PEERS";

/// The libraries that the `postgres-sustained` benchmark compares relaybus with.
pub(crate) const SUSTAINED_CRATES: [&str; 2] = ["riverqueue", "awa"];

/// Builds the named crates of `bench/peers`, and returns the folder with their executables.
pub(crate) fn build_crates(names: &[&str]) -> Result<PathBuf, Box<dyn Error>> {
    let folder: PathBuf = workspace::target().join("peers");
    fs::create_dir_all(&folder)?;
    for name in names {
        report(name, build_crate(&folder, name));
    }
    Ok(folder)
}

fn report(name: &str, built: Result<(), Box<dyn Error>>) {
    match built {
        Ok(()) => println!("peer {name}: built"),
        Err(error) => {
            println!("peer {name}: cannot be built, the comparison continues without it: {error}")
        }
    }
}

fn source(name: &str) -> PathBuf {
    workspace::root().join("bench/peers").join(name)
}

/// Builds a peer, and copies its executable into `folder`.
fn build_crate(folder: &Path, name: &str) -> Result<(), Box<dyn Error>> {
    let target = folder.join("cargo");
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    run(cargo
        .args(["build", "--release", "--locked", "--target-dir"])
        .arg(&target)
        .current_dir(source(name))
        // Otherwise the query macros in obix would connect to the database in `DATABASE_URL`.
        .env("SQLX_OFFLINE", "true")
        // Cargo has set this variable for xtask, but the peer is in another workspace.
        .env_remove("CARGO_MANIFEST_DIR"))?;
    fs::copy(
        target.join("release").join(format!("bench-peer-{name}")),
        folder.join(name),
    )?;
    Ok(())
}

fn run(command: &mut Command) -> Result<(), Box<dyn Error>> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command
        .output()
        .map_err(|error| format!("`{program}` cannot be started: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let words = String::from_utf8_lossy(&output.stderr);
    Err(words
        .lines()
        .last()
        .unwrap_or("it failed without an error message")
        .to_owned()
        .into())
}
