//! `cargo xtask check`: clippy on all code, and rustdoc on the libraries.
//!
//! They use the target folder of the tests, and so reuse its macros, build scripts and C libraries.

use crate::steps::Steps;
use crate::test_command::{of_everything, succeeded};
use crate::{Outcome, features};

/// Runs the checks and prints a summary.
pub(crate) fn run() -> Outcome {
    let mut steps: Steps = Steps::default();
    add_to(&mut steps);
    steps.step("docs", |_| rustdoc());
    steps.finish().map(|_| String::new())
}

/// Runs the lints as steps of a longer command.
pub(crate) fn add_to(steps: &mut Steps) {
    steps.step("lints", |_| {
        succeeded(of_everything("clippy").args([
            "--all-targets",
            "--keep-going",
            "--",
            "-D",
            "warnings",
        ]))
    });
    steps.step("features", |_| features::check_dependencies());
}

/// Builds the documentation of every library, and fails on a warning.
pub(crate) fn rustdoc() -> Outcome {
    // With `--examples`, the dependencies have the features that clippy has checked them with.
    let arguments: [&str; 4] = ["--no-deps", "--keep-going", "--lib", "--examples"];
    succeeded(
        of_everything("doc")
            .args(arguments)
            .env("RUSTDOCFLAGS", "-D warnings"),
    )
}
