//! The `relaybus` executable.

use std::process::ExitCode;

fn main() -> ExitCode {
    relaybus_cli::run(std::env::args_os())
}
