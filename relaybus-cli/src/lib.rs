//! The implementation of the `relaybus` and `cargo relaybus` CLI. The source code checks are in the `commands`
//! module, and the commands that work on a store are in `operate`.
//!
//! The exit code is 0 on success, 1 when a check found a problem or an action changed nothing, and 2 when the
//! command could not run.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod commands;
mod messages;
#[cfg(feature = "operate")]
mod operate;
mod outcome;

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use outcome::{Failure, Outcome};

/// The exit code for success.
const CLEAN: u8 = 0;
/// The exit code when a check found a problem, or an action changed nothing.
const FOUND: u8 = 1;
/// The exit code when the command could not run.
const CANNOT_RUN: u8 = 2;

/// Inspect and operate a relaybus store, and check the source code that uses it. All times are UTC.
#[derive(Parser)]
#[command(name = "relaybus", version, arg_required_else_help = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[cfg(feature = "operate")]
    #[command(flatten)]
    options: operate::Options,
}

#[derive(Subcommand)]
enum Command {
    #[cfg(feature = "operate")]
    #[command(flatten)]
    Operate(operate::Command),
    #[command(flatten)]
    Check(Check),
    /// Print a shell completion script.
    Completions { shell: clap_complete::Shell },
}

#[derive(Parser)]
#[command(name = "relaybus")]
enum Check {
    /// Check transactions for calls to external services and for events published outside the transaction.
    Lint(commands::lint::Arguments),
    /// Check event catalogs for breaking changes, update their snapshots, or export JSON Schema and AsyncAPI
    /// documents.
    Catalog(commands::catalog::Arguments),
}

/// Runs the CLI with `arguments` and returns its exit code. The first argument is the name of the executable.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<_> = arguments.into_iter().collect();
    let name = arguments.get(1).and_then(|name| name.to_str());
    // Parse `lint` and `catalog` separately, so that they do not inherit the global store options.
    let ran = if name.is_some_and(Check::has_subcommand) {
        Check::try_parse_from(&arguments).map(check)
    } else {
        Arguments::try_parse_from(&arguments).map(carry_out)
    };
    ExitCode::from(match ran {
        Ok(Ok(Outcome::Clean)) => CLEAN,
        Ok(Ok(Outcome::Found)) => FOUND,
        Ok(Err(failure)) => {
            eprintln!(
                "error: {}",
                messages::masked(&failure.to_string(), &arguments)
            );
            CANNOT_RUN
        }
        Err(usage) => {
            let code: u8 = if usage.use_stderr() {
                CANNOT_RUN
            } else {
                CLEAN
            };
            messages::print_usage(usage, &arguments);
            code
        }
    })
}

fn carry_out(arguments: Arguments) -> Result<Outcome, Failure> {
    match arguments.command {
        #[cfg(feature = "operate")]
        Command::Operate(command) => operate::run(command, &arguments.options),
        Command::Check(command) => check(command),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Arguments::command(), "relaybus", &mut script);
            match std::io::stdout().write_all(&script) {
                Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
                _ => Ok(Outcome::Clean),
            }
        }
    }
}

fn check(command: Check) -> Result<Outcome, Failure> {
    match command {
        Check::Lint(arguments) => commands::lint::run(&arguments),
        Check::Catalog(arguments) => commands::catalog::run(&arguments),
    }
}
