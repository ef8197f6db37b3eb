//! `cargo xtask release platforms`: what a Linux machine can check of macOS and Windows.

use std::error::Error;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use relaybus_servers::{Folder, is_root};
use serde_json::Value;

use crate::release::NEED_FREE_CORES;
use crate::tally::Tally;
use crate::test_command::{counted, finished, with_large_inputs};
use crate::{Outcome, child, workspace};

const TARGETS: [&str; 2] = ["aarch64-apple-darwin", "x86_64-pc-windows-msvc"];
/// The features to check in addition to the defaults, which already include every store. Omits the PostgreSQL client
/// adapters, and the Kafka features that need system libraries.
const FEATURES: &str = "relaybus/cron,relaybus-testing/schema,relaybus-web/prometheus,\
    relaybus-transports/kafka,relaybus-transports/nats,relaybus-transports/rabbitmq-tls";
/// The examples that handle signals.
const EXAMPLES: [&str; 2] = ["mail-outbox", "shop"];
/// The packages that the GitHub workflow tests on macOS and Windows, in addition to those of plain `cargo test`.
const ALSO_TESTED: [&str; 3] = ["relaybus-releases", "relaybus-testing", "relaybus-web"];
const TESTS: [&str; 2] = ["codec", "sqlite"];
/// The soft limit of open files on macOS, and the stack of the main thread on Windows.
const LIMITS: &str = "ulimit -Sn 256 && ulimit -s 1024";

/// Runs `cargo check` for macOS and Windows, and tests a clone of `HEAD` with their resource limits and Git settings.
pub(crate) fn run(tally: &mut Tally) -> Outcome {
    let mut rustup: Command = Command::new("rustup");
    rustup.current_dir(workspace::root());
    finished(rustup.args(["target", "add"]).args(TARGETS)).map_err(|error| {
        format!("macOS and Windows were not checked, because their standard libraries cannot be installed: {error}")
    })?;
    // Without a package, Cargo selects the members and features of plain `cargo test`.
    finished(check().arg("--all-targets"))?;
    let packages = ALSO_TESTED.map(|name| format!("--package={name}"));
    finished(check().arg("--all-targets").args(packages))?;
    check_published()?;
    run_in_clone(tally)
}

fn check_published() -> Outcome {
    let metadata = workspace::metadata(&["--no-deps"])?;
    let published = workspace::packages(&metadata)
        .iter()
        .filter(|package| package["publish"].is_null())
        .filter_map(|package| package["name"].as_str());
    let mut command = check();
    for package in published.chain(EXAMPLES) {
        command.args(["--package", package]);
    }
    finished(command.args(["--features", FEATURES]))
}

/// `cargo check` for all [`TARGETS`]. It links nothing, so it skips the C code, which would need each system's SDK.
fn check() -> Command {
    let archiver = workspace::root().join("xtask/src/empty_archive.sh");
    let mut command = cargo("check");
    command.env("TARGET_CC", "true").env("TARGET_AR", archiver);
    for target in TARGETS {
        let skip_librdkafka = format!("target.{target}.rdkafka.rustc-link-lib=[]");
        command.args(["--target", target, "--config", &skip_librdkafka]);
    }
    command
}

/// Cargo, with a target folder that is kept for the next run.
fn cargo(verb: &str) -> Command {
    let mut command = workspace::cargo();
    command
        .args([verb, "--locked"])
        .env("CARGO_TARGET_DIR", workspace::target().join("platforms"))
        .env("CFLAGS", "-O0");
    command
}

fn run_in_clone(tally: &mut Tally) -> Outcome {
    let folder = Folder::new("platforms with spaces")?;
    let clone = folder.path().join("clone");
    let mut git = Command::new("git");
    // Copy Git's object files, because `chown` would change the originals through hard links.
    git.args(["clone", "--quiet", "--no-hardlinks"]);
    // These are the defaults of Git for Windows.
    git.args(["-c", "core.autocrlf=true", "-c", "core.symlinks=false"]);
    finished(git.arg(workspace::root()).arg(&clone))?;
    // Copy the executables, because the unprivileged user who runs them may be unable to read the target folder.
    for (name, executable) in build(&clone)? {
        fs::copy(executable, folder.path().join(name))?;
    }
    // On macOS, the temporary folder is behind a symbolic link.
    fs::create_dir(folder.path().join("private"))?;
    let link = folder.path().join("tmp");
    finished(Command::new("ln").args(["-s", "private"]).arg(&link))?;
    if is_root() {
        finished(
            Command::new("chown")
                .args(["-R", "65534"])
                .arg(folder.path()),
        )?;
    }
    let program = |name: &str| {
        let mut command = restricted(folder.path().join(name));
        command.current_dir(&clone).env("TMPDIR", &link);
        with_large_inputs(&mut command);
        command
    };
    // The quickstart checks its own result.
    finished(&mut program("quickstart"))?;
    finished(program("quickstart").args(["--times", "2", "--workers", "2"]))?;
    let mut notes = Vec::new();
    // A laptop runs this many tests at once, and they share the limit of open files.
    let together = TESTS.map(|name| (name, vec!["--test-threads=10", "--skip", NEED_FREE_CORES]));
    let alone = ("sqlite", vec!["--test-threads=1", NEED_FREE_CORES]);
    for (name, arguments) in together.into_iter().chain([alone]) {
        let mut tests = program(name);
        tests.arg("--quiet").args(arguments);
        let ended = child::run(&mut tests)?;
        notes.push(format!("{name}: {}", counted(ended, tally)?));
    }
    Ok(notes.join("; "))
}

/// Builds the quickstart and the [`TESTS`] with the fallback code for non-Linux systems. Returns the name and path of
/// each executable.
fn build(clone: &Path) -> Result<Vec<(String, PathBuf)>, Box<dyn Error>> {
    let output = cargo("build")
        .current_dir(clone)
        // Use a separate target folder, or Cargo would confuse the clone's macros with those of the working tree.
        .env("CARGO_TARGET_DIR", workspace::target().join("platforms/clone"))
        .env("RELAYBUS_TEST_FALLBACKS", "1")
        .args([
            "--bin=quickstart",
            "--message-format=json-render-diagnostics",
        ])
        .args(TESTS.map(|name| format!("--test={name}")))
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err("the clone does not build: fix the errors above, and commit".into());
    }
    let executable = |line: &str| {
        let message: Value = serde_json::from_str(line).ok()?;
        let name = message["target"]["name"].as_str()?;
        Some((name.to_owned(), message["executable"].as_str()?.into()))
    };
    let messages = String::from_utf8(output.stdout)?;
    Ok(messages.lines().filter_map(executable).collect())
}

/// A command that runs under the [`LIMITS`], and never as root.
fn restricted(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("{LIMITS} && exec \"$@\""), "sh"]);
    if is_root() {
        command.args([
            "setpriv",
            "--reuid=65534",
            "--regid=65534",
            "--clear-groups",
        ]);
    }
    command.arg(program);
    command
}
