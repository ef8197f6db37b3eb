//! `cargo xtask test`: the full suite, with the quick checks first.
//!
//! It consists of plain `cargo test`, the suites that need servers or more features (`suites`), and the
//! lints (`checks`). `release` has the slower checks.

use std::fs;
use std::process::Command;

use crate::child::Finished;
use crate::leftovers::Mark;
use crate::steps::Steps;
use crate::suites::Servers;
use crate::tally::Tally;
use crate::{Outcome, checks, child, licences, services, suites, tidy, workspace};

/// How much to run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// Everything.
    Whole,
    /// Everything except plain `cargo test`, which the caller has run.
    Remaining,
    /// Without formatting, lints, style and licences.
    Quick,
    /// Only plain `cargo test`.
    Embedded,
}

/// Runs the steps and prints a summary.
pub(crate) fn run(extent: Extent) -> Outcome {
    let mut steps = Steps::default();
    let has_checks = matches!(extent, Extent::Whole | Extent::Remaining);
    services::announce();
    steps.step("toolchain", |_| toolchain());
    if has_checks {
        steps.step("format", |_| {
            succeeded(workspace::cargo().args(["fmt", "--all", "--", "--check"]))
        });
        steps.step("tidy", |_| tidy::run());
        steps.step("licences", |_| licences::run());
    }
    if extent == Extent::Remaining {
        steps.step("leftovers", |_| leftovers_of_cargo_test());
    } else {
        steps.step("cargo test", |tally| {
            let mut command = workspace::cargo();
            command.args(["test", "--no-fail-fast"]);
            counted(child::run(with_large_inputs(&mut command))?, tally)
        });
    }
    if extent == Extent::Embedded {
        return steps.finish();
    }
    steps.step("libraries", |_| services::install_libraries());
    // The servers are downloaded and started during the build.
    let starting = std::thread::spawn(|| {
        Servers::start(&["mongodb", "kafka", "rabbitmq", "nats"]).map_err(|error| error.to_string())
    });
    steps.step("build", |_| suites::build());
    steps.step("suites", |tally| {
        let servers: Servers = starting
            .join()
            .map_err(|_| "the thread that starts the servers panicked")??;
        servers.run(suites::remaining()?, tally)
    });
    if has_checks {
        checks::add_to(&mut steps);
    }
    steps.finish()
}

fn leftovers_of_cargo_test() -> Outcome {
    let left: Vec<String> = Mark::of_cargo_test().stop_all();
    if left.is_empty() {
        return Ok(String::new());
    }
    Err(format!("`cargo test` left processes behind: {}", left.join(", ")).into())
}

pub(crate) fn of_everything(verb: &str) -> Command {
    let mut command = workspace::cargo();
    command.args([verb, "--workspace", "--all-features"]);
    command
}

/// Sets `CI`, without which some tests use smaller inputs.
pub(crate) fn with_large_inputs(command: &mut Command) -> &mut Command {
    command.env("CI", "true")
}

/// Checks that `rustc` is the pinned version, because the UI tests expect that version's messages.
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

/// Adds the tests of a finished `cargo test` to the tally. Fails if a test failed or was ignored.
pub(crate) fn counted(ended: Finished, tally: &mut Tally) -> Outcome {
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

pub(crate) fn succeeded(command: &mut Command) -> Outcome {
    finished(command).map(|_| String::new())
}

/// Runs a command, and returns the last line of its stdout. Fails if the command fails.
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
