//! `cargo xtask check`: the checks that need nothing but the processor.
//!
//! Tests spend much of their time waiting for servers and timers. So the test command runs these beside
//! them, at the lowest priority and in a target folder of their own, whose lock no test waits for.

use std::error::Error;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::steps::Steps;
use crate::test_command::{finished, of_everything, succeeded};
use crate::{Outcome, features, fuzz, new_user, packages, workspace};

/// Runs them and sums them up.
///
/// # Errors
///
/// When one failed.
pub(crate) fn run() -> Outcome {
    // Nothing is linked here, and each choice of features would compile librdkafka anew.
    let host = finished(Command::new("rustc").args(["--print", "host-tuple"]))?;
    let config = format!("target.{host}.rdkafka.rustc-link-lib=[]");
    let mut steps = Steps::default();
    steps.step("lints", |_| {
        let arguments = ["--config", &config, "--all-targets", "--keep-going"];
        succeeded(
            of_everything("clippy")
                .args(arguments)
                .args(["--", "-D", "warnings"]),
        )
    });
    steps.step("docs", |_| {
        // With `--examples` the dependencies have the features that the lints have checked them with.
        let arguments = [
            "--config",
            &config,
            "--no-deps",
            "--keep-going",
            "--lib",
            "--examples",
        ];
        succeeded(
            of_everything("doc")
                .args(arguments)
                .env("RUSTDOCFLAGS", "-D warnings"),
        )
    });
    // The feature checks often keep only one core busy, and the fuzzer has its own target folder.
    let fuzzer = std::thread::spawn(|| fuzz::briefly().map_err(|error| error.to_string()));
    steps.step("features", |_| features::run(&config));
    steps.step("new user", |_| new_user::run());
    steps.step("packages", |_| packages::run());
    steps.step("fuzz", |_| {
        Ok(fuzzer
            .join()
            .map_err(|_| "the fuzzer's thread panicked")??)
    });
    steps.finish().map(|_| String::new())
}

/// The checks, while they run beside the tests.
pub(crate) struct Beside {
    child: Child,
    log: PathBuf,
}

impl Beside {
    pub(crate) fn start() -> Result<Self, Box<dyn Error>> {
        let target = workspace::target();
        let log = target.join("checks.log");
        println!(
            "lints, docs and the fuzzer run beside the tests, and write `{}`",
            log.display()
        );
        let output = File::create(&log)?;
        let child = Command::new("nice")
            .args(["-n", "19"])
            .arg(target.join("debug/xtask"))
            .arg("check")
            .env("CARGO_TARGET_DIR", target.join("checks"))
            // SQLite is compiled for them, and never run.
            .env("CFLAGS", "-O0")
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()?;
        Ok(Self { child, log })
    }

    /// Waits for their end, and shows what they have printed.
    pub(crate) fn finish(mut self) -> Outcome {
        let status = self.child.wait()?;
        println!("{}", String::from_utf8_lossy(&fs::read(&self.log)?));
        if status.success() {
            Ok("lints, docs, features, new user, packages, fuzz".to_owned())
        } else {
            Err(format!("`cargo xtask check` ended with {status}").into())
        }
    }
}
