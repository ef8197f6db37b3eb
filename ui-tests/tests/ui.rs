//! Compares the complete compiler output for each invalid use of the macros with its `.stderr` file.
//!
//! `UI_CASE=consumer/fail/not_async.rs` runs one case. `TRYBUILD=overwrite` regenerates the files, which you should
//! then review.

use std::process::Command;

/// The pinned compiler version that produced the expected outputs.
const TOOLCHAIN: &str = "rustc 1.95.0 ";

#[test]
fn invalid_uses_produce_the_expected_compile_errors() {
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
