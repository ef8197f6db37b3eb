//! Compares the complete compiler output for each invalid use of the macros with its `.stderr` file.
//!
//! `UI_CASE=consumer/fail/not_async.rs` runs one case. `TRYBUILD=overwrite` regenerates the files, which you should
//! then review.

use std::process::{Command, Stdio};

/// The pinned compiler version that produced the expected outputs.
const TOOLCHAIN: &str = "rustc 1.100.1 ";
/// The flags with which trybuild compiles the cases. It first checks their dependencies with other flags, and so checks
/// them twice, unless the environment overrides both sets.
const FLAGS: &str = "--cfg\x1ftrybuild\x1f--verbose\x1f-A\x1fdead_code\x1f--diagnostic-width=140";

#[test]
fn invalid_uses_produce_the_expected_compile_errors() {
    if std::env::var("CARGO_ENCODED_RUSTFLAGS").as_deref() != Ok(FLAGS) {
        // Changing this process's environment would need `unsafe`. trybuild reports on stderr.
        let rerun = Command::new(std::env::current_exe().unwrap())
            .arg("--nocapture")
            .env("CARGO_ENCODED_RUSTFLAGS", FLAGS)
            .env("CARGO_PROFILE_DEV_DEBUG", "0")
            // trybuild copies the workspace's profiles, and Cargo warns about the packages that its project lacks.
            .env("CARGO_TERM_QUIET", "true")
            .stdout(Stdio::null())
            .status();
        return assert!(rerun.unwrap().success());
    }
    let version = Command::new(std::env::var("RUSTC").unwrap_or_else(|_| "rustc".to_owned()))
        .arg("--version")
        .output();
    let version = String::from_utf8(version.unwrap().stdout).unwrap();
    assert!(
        version.starts_with(TOOLCHAIN),
        "the outputs are those of `{TOOLCHAIN}`, this is `{version}`"
    );

    let cases = trybuild::TestCases::new();
    match std::env::var("UI_CASE") {
        Ok(case) => cases.compile_fail(format!("tests/{case}")),
        // One pattern for all macros lets the cases share a build.
        Err(_) => cases.compile_fail("tests/*/fail/*.rs"),
    }
}
