//! `cargo xtask fuzz`: runs the decoders under libFuzzer, with the pinned toolchain. The target in `fuzz/` also works
//! with `cargo fuzz`, but this command does not need that tool.

use std::fs;

use crate::test_command::finished;
use crate::{Outcome, workspace};

/// Compiler flags that instrument branches and comparisons, which guide the fuzzer.
const COVERAGE: &str = "--cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=3 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";
const SEEDS: &str = "relaybus/tests/codec/golden";

/// Fuzzes for a few seconds, starting from the seed inputs. The release gate runs this.
pub(crate) fn briefly() -> Outcome {
    // Deletes the previous run's corpus, so that this run is reproducible.
    let _ = fs::remove_dir_all(workspace::target().join("fuzz/brief"));
    fuzz("brief", &["-runs=50000", "-seed=1", "-verbosity=0"])
}

/// Fuzzes for the given time, continuing from the corpus of earlier runs.
pub(crate) fn run(seconds: &str) -> Outcome {
    let seconds: u32 = seconds
        .parse()
        .map_err(|_| format!("`{seconds}` is not a number of seconds"))?;
    fuzz("corpus", &[&format!("-max_total_time={seconds}")])
}

fn fuzz(corpus: &str, limits: &[&str]) -> Outcome {
    let folder = workspace::target().join("fuzz");
    fs::create_dir_all(folder.join(corpus))?;
    let mut command = workspace::cargo();
    command
        .args(["run", "--release", "--locked", "--manifest-path", "fuzz/Cargo.toml"])
        // With an explicit target, Cargo does not apply `RUSTFLAGS` to build scripts and macros.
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
