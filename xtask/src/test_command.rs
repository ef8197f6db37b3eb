//! `cargo xtask test`: everything a change must pass, the quick checks first.
//!
//! Tests, doc tests and benchmarks come from one build, of all members with all features: each other
//! choice would compile the clients of the servers again.

use std::fs;
use std::process::Command;

use relaybus_servers::{Running, SERVICES, halves, postgres, variable};

use crate::steps::Steps;
use crate::tally::Tally;
use crate::{
    Outcome, bench, checks, child, licences, newest, quickstart, services, tidy, workspace,
};

/// How much to run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// Everything.
    Whole,
    /// Without formatting, lints, style, licences, docs and the fuzzer.
    Quick,
    /// The tests that need no server.
    Embedded,
}

/// Runs the steps and sums them up.
///
/// # Errors
///
/// When a step failed.
pub(crate) fn run(extent: Extent) -> Outcome {
    let mut steps = Steps::default();
    services::announce();
    steps.step("toolchain", |_| toolchain());
    if extent == Extent::Embedded {
        steps.step("tests", embedded_tests);
        return steps.finish();
    }
    if extent == Extent::Whole {
        steps.step("format", |_| {
            succeeded(workspace::cargo().args(["fmt", "--all", "--", "--check"]))
        });
        steps.step("tidy", |_| tidy::run());
        steps.step("licences", |_| licences::run());
    }
    steps.step("build", |_| {
        succeeded(of_everything("test").args(TARGETS).arg("--no-run"))
    });
    let checks = (extent == Extent::Whole).then(checks::Beside::start);
    steps.step("tests", all_tests);
    steps.step("newest postgres", newest_postgres_tests);
    steps.step("doc tests", |tally| {
        tests(of_everything("test").arg("--doc"), tally)
    });
    steps.step("quickstart", |_| quickstart::run());
    steps.step("bench", |_| bench::smoke());
    if let Some(checks) = checks {
        steps.step("checks", |_| checks?.finish());
    }
    steps.finish()
}

/// Everything but doc tests.
const TARGETS: [&str; 4] = ["--lib", "--bins", "--tests", "--examples"];

pub(crate) fn of_everything(verb: &str) -> Command {
    let mut command = workspace::cargo();
    command.args([verb, "--workspace", "--all-features"]);
    command
}

/// The expected compiler messages of the UI tests are those of one version.
fn toolchain() -> Outcome {
    let file = fs::read_to_string(workspace::root().join("rust-toolchain.toml"))?;
    let wanted = channel(&file).ok_or("rust-toolchain.toml names no channel")?;
    let output = Command::new("rustc")
        .arg("--version")
        .current_dir(workspace::root())
        .output()?;
    let version = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if version.split_whitespace().nth(1) == Some(wanted) {
        Ok(version)
    } else {
        Err(format!("the compiler is `{version}`, rust-toolchain.toml wants {wanted}: run `rustup toolchain install`")
            .into())
    }
}

fn channel(toolchain_file: &str) -> Option<&str> {
    let line = toolchain_file
        .lines()
        .find_map(|line| line.trim().strip_prefix("channel"))?;
    line.split('"').nth(1)
}

fn embedded_tests(tally: &mut Tally) -> Outcome {
    // The example on PostgreSQL would switch on the tests of that store.
    let arguments = ["test", "--workspace", "--exclude", "shop"];
    tests(workspace::cargo().args(arguments), tally)
}

/// With the servers that the environment names, or those of this run. Tests that harm a server start
/// their own.
fn all_tests(tally: &mut Tally) -> Outcome {
    postgres::install()?;
    postgres::install_pooler()?;
    let servers = Running::start(SERVICES)?;
    tests(
        of_everything("test")
            .args(TARGETS)
            .envs(servers.variables()),
        tally,
    )
}

fn tests(command: &mut Command, tally: &mut Tally) -> Outcome {
    let ended = child::run(command.arg("--no-fail-fast"))?;
    let note = format!(
        "{} passed, {} failed",
        ended.output.tally.passed, ended.output.tally.failed
    );
    let ignored = ended.output.tally.ignored;
    tally.add(ended.output.tally);
    if !ended.status.success() {
        return Err(format!("{note}; cargo test ended with {}", ended.status).into());
    }
    if ignored > 0 {
        return Err(
            format!("{note}; {ignored} ignored: a test that does not run proves nothing").into(),
        );
    }
    Ok(note)
}

/// The store's tests on the newest server, where one can be had.
fn newest_postgres_tests(tally: &mut Tally) -> Outcome {
    let (server, version) = match newest::start() {
        Ok(found) => found,
        Err(error) if newest::is_asked_for() => return Err(error),
        Err(error) => {
            let asked = newest::ASKED;
            return Ok(format!(
                "left out: {error}; set {asked}=1 to make that a failure"
            ));
        }
    };
    let mut command = of_everything("test");
    command
        .args(["--test", "postgres"])
        .env(postgres::SERVICE.variable, server.address())
        .env(halves::SWAP, variable(halves::SWAP).map_or("1", |_| ""));
    tests(&mut command, tally).map(|note| format!("{version}: {note}"))
}

pub(crate) fn succeeded(command: &mut Command) -> Outcome {
    finished(command).map(|_| String::new())
}

/// Runs a child that must succeed; answers its last line.
pub(crate) fn finished(command: &mut Command) -> Outcome {
    let ended = child::run(command)?;
    if ended.status.success() {
        return Ok(ended.output.last_line);
    }
    let arguments: Vec<_> = command
        .get_args()
        .map(|argument| argument.to_string_lossy())
        .collect();
    Err(format!(
        "`{} {}` ended with {}",
        command.get_program().display(),
        arguments.join(" "),
        ended.status
    )
    .into())
}

#[cfg(test)]
mod tests {
    use super::channel;

    #[test]
    fn the_channel_is_read_from_the_toolchain_file() {
        assert_eq!(
            channel("[toolchain]\nchannel = \"1.95.0\"\nprofile = \"minimal\"\n"),
            Some("1.95.0")
        );
        assert_eq!(channel("[toolchain]\n"), None);
    }
}
