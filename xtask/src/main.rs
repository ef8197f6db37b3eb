//! The project's commands, run as `cargo xtask <command>`. `USAGE` lists them.
//!
//! Developers and CI run the same commands, so a change that passes locally also passes in CI.
#![allow(
    clippy::disallowed_methods,
    reason = "a build tool measures real time and runs real threads and processes; nothing of it runs under virtual time"
)]

mod bench;
mod bench_page;
mod checks;
mod child;
mod cpu;
mod features;
mod fuzz;
mod generated_code;
mod leftovers;
mod licences;
mod new_user;
mod packages;
mod peers;
mod platforms;
mod release;
mod services;
mod steps;
mod suites;
mod tally;
mod test_command;
mod tidy;
mod tls_service;
mod workspace;

use std::process::ExitCode;

/// A command's result: a message to print, which may be empty, or the reason for its failure.
type Outcome = Result<String, Box<dyn std::error::Error>>;

const USAGE: &str = "\
usage: cargo xtask <command>

  test                        the full suite: `cargo test`, the tests on real servers, formatting, tidy, licences and clippy
  test --remaining            the full suite without `cargo test`, for use after it
  test --quick                the full suite without formatting, tidy, licences and clippy
  test --embedded             only `cargo test`, which needs no server
  ci                          the same as test
  check                       clippy and rustdoc on all code
  release [parts]             the release gate, which has the slow checks: all parts, or the named ones
  release --list              prints the parts without running them
  tidy                        checks the conventions that clippy cannot
  fuzz <seconds>              the decoders under libFuzzer
  new-user                    checks the README's program and a service with TLS on the newest dependencies, and the code that a service generates
  licences                    licence and origin of every dependency
  packages [--build]          creates and inspects the archives of the published crates
  services up|down|status     the servers that tests talk to: all, or those whose names follow
  bench [arguments]           the benchmarks, in the release profile
  bench-page                  regenerate bench/README.md from the saved results in bench/results";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let outcome = match arguments.as_slice() {
        ["test" | "ci"] => test_command::run(test_command::Extent::Whole),
        ["test" | "ci", "--quick"] => test_command::run(test_command::Extent::Quick),
        ["test", "--remaining"] => test_command::run(test_command::Extent::Remaining),
        ["test", "--embedded"] => test_command::run(test_command::Extent::Embedded),
        ["check"] => checks::run(),
        ["release", rest @ ..] => release::run(rest),
        ["tidy"] => tidy::run(),
        ["fuzz", seconds] => fuzz::run(seconds),
        ["new-user"] => new_user::run(),
        ["licences"] => licences::run(),
        ["packages", "--build"] => packages::build(),
        ["packages"] => packages::run(),
        ["services", action, names @ ..] => services::run(action, names),
        ["bench", rest @ ..] => bench::run(rest),
        ["bench-page"] => bench_page::run(),
        ["help" | "--help" | "-h"] => Ok(USAGE.to_owned()),
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match outcome {
        Ok(note) => {
            if !note.is_empty() {
                println!("{note}");
            }
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
