//! `cargo xtask fuzz`: the decoders under libFuzzer, built with the pinned toolchain. The target in
//! `fuzz/` is one of `cargo fuzz`, which is not needed for this.

use std::fs;

use crate::test_command::finished;
use crate::{Outcome, workspace};

/// Tells the fuzzer which branches an input took, and what it was compared with.
const COVERAGE: &str = "--cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=3 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";
const SEEDS: &str = "relaybus/tests/codec/golden";

/// A few seconds from the seeds, for the release gate.
pub(crate) fn briefly() -> Outcome {
    // What an earlier run has left would change this one.
    let _ = fs::remove_dir_all(workspace::target().join("fuzz/brief"));
    fuzz("brief", &["-runs=50000", "-seed=1", "-verbosity=0"])
}

/// Goes on from what earlier runs have found.
pub(crate) fn run(seconds: &str) -> Outcome {
    let seconds: u32 = seconds
        .parse()
        .map_err(|_| format!("`{seconds}` is no number of seconds"))?;
    fuzz("corpus", &[&format!("-max_total_time={seconds}")])
}

fn fuzz(corpus: &str, limits: &[&str]) -> Outcome {
    let folder = workspace::target().join("fuzz");
    fs::create_dir_all(folder.join(corpus))?;
    let mut command = workspace::cargo();
    command
        .args(["run", "--release", "--locked", "--manifest-path", "fuzz/Cargo.toml"])
        // With a target, Cargo keeps the flags from build scripts and macros.
        .args(["--target", "host-tuple", "--target-dir"])
        .arg(&folder)
        .env("RUSTFLAGS", COVERAGE)
        .args(["--", "-rss_limit_mb=512", "-timeout=60"])
        .arg(format!("-artifact_prefix={}/", folder.display()))
        .args(limits)
        .arg(folder.join(corpus))
        .arg(SEEDS);
    finished(&mut command).map(|_| "no input made a decoder fail".to_owned())
}
