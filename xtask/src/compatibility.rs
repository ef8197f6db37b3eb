//! `cargo xtask compatibility`: the stores' tests on servers that the full suite has no time for.

use relaybus_servers::mongodb::{self, Sharded};
use relaybus_servers::{Folder, Started, postgres, tools};

use crate::Outcome;
use crate::steps::Steps;
use crate::test_command::{counted, of_everything};

/// The oldest PostgreSQL that the store supports.
const OLDEST_POSTGRES: &str = "13";
/// Tests that need a newer server.
const NEED_NEWER_POSTGRES: [&str; 2] = [
    // It waits with `pg_terminate_backend`, which takes a timeout since version 14.
    "numbers_that_changed_places_are_read_again",
    // The server checks for a lost client during a statement since version 14.
    "a_transaction_whose_process_is_gone_ends_in_the_middle_of_a_statement",
];
/// On a sharded cluster, a commit wakes its own process at once, and again through the delayed change stream.
const WAKES_TWICE: &str = "a_commit_wakes_once_or_not_at_all";

pub(crate) fn run() -> Outcome {
    let mut steps = Steps::default();
    steps.step("PostgreSQL 13", |tally| {
        // The server's user may be unable to read the target folder.
        let (installed, folder) = (
            tools::conda("postgresql", OLDEST_POSTGRES)?,
            Folder::new("oldest")?,
        );
        let copy = folder.path().join("programs");
        relaybus_servers::run(
            std::process::Command::new("cp")
                .arg("-aL")
                .arg(installed)
                .arg(&copy),
        )?;
        let server: Started = postgres::start(copy.join("bin"), folder, postgres::SETTINGS)?;
        let mut command = of_everything("test");
        command
            .args(["--test", "postgres", "--"])
            .args(NEED_NEWER_POSTGRES.iter().flat_map(|name| ["--skip", name]))
            .env(postgres::SERVICE.variable, server.address());
        counted(crate::child::run(&mut command)?, tally)
    });
    steps.step("sharded MongoDB", |tally| {
        let cluster: Sharded = Sharded::start()?;
        let mut command = of_everything("test");
        command
            .args([
                "--test",
                "mongodb",
                "--",
                "contract::",
                "--skip",
                WAKES_TWICE,
            ])
            .env(mongodb::SERVICE.variable, cluster.url());
        counted(crate::child::run(&mut command)?, tally)
    });
    steps.finish()
}
