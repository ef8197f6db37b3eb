//! The commands, flags and JSON fields of earlier releases still exist.

#[path = "../../../tests/releases/lists.rs"]
mod lists;

use std::path::Path;
use std::process::{Command, Output};

use crate::evening::{Evening, until};

fn relaybus<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_relaybus"));
    command.args(arguments);
    command
}

/// Parses a command line without running it: the CLI reaches a final `--help` only if it has
/// accepted every argument before it.
fn parse(line: &str) -> Output {
    relaybus(line.split(' ')).arg("--help").output().unwrap()
}

#[test]
fn every_released_command_and_flag_is_accepted() {
    for unknown in [
        "no-such-command",
        "status --no-such-flag",
        "dead no-such-command mail",
        "list --status lost",
    ] {
        assert_eq!(parse(unknown).status.code(), Some(2), "{unknown}");
    }
    for entry in lists::of_each_release("cli.txt").iter().flatten() {
        let output = parse(&entry.request);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}\n{error}", entry.request);
    }
}

#[test]
fn the_lint_prints_every_released_json_field() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/shop");
    for entry in lists::of_each_release("cli-lint-json.txt").iter().flatten() {
        let output = relaybus(entry.request.split(' '))
            .current_dir(&package)
            .output()
            .unwrap();
        entry
            .check_fields(&String::from_utf8_lossy(&output.stdout))
            .unwrap();
    }
}

#[test]
fn commands_on_a_store_print_every_released_json_field() {
    for list in lists::of_each_release("cli-store-json.txt") {
        let evening = Evening::on_sqlite();
        for entry in list {
            let check = || {
                let mut command = evening.command(env!("CARGO_BIN_EXE_relaybus"));
                let output = command.args(entry.request.split(' ')).output().unwrap();
                entry.check_fields(&String::from_utf8_lossy(&output.stdout))
            };
            if entry.request.contains("--yes") {
                check().unwrap();
            } else {
                // Some fields appear only after the worker has reported its metrics.
                until(check);
            }
        }
    }
}
