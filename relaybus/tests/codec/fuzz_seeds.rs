//! Replays the fuzzer's seeds through the checks of the fuzz target, so that the target keeps
//! compiling and passing between runs of the fuzzer.

#[path = "../../../fuzz/checks.rs"]
mod checks;

use std::fs;
use std::path::PathBuf;

const SEEDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/codec/golden");

#[test]
fn every_fuzzer_seed_passes_the_assertions_of_the_fuzz_target() {
    let seeds: Vec<PathBuf> = fs::read_dir(SEEDS)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    assert!(!seeds.is_empty());
    for seed in seeds {
        let decoded: usize = checks::decode(&fs::read(&seed).unwrap());
        assert!(decoded > 0, "no decoder accepts `{}`", seed.display());
    }
}
