//! Workers and publishers on MongoDB are killed and frozen at random, and so are its servers; afterwards nothing is
//! lost, duplicated or out of order.
//!
//! `RELAYBUS_CRASH_SECONDS`, `RELAYBUS_CRASH_SEED` and `RELAYBUS_CRASH_KEEP` are as for the other stores.
#![allow(
    clippy::panic,
    reason = "the story of a failed run is to be read as text"
)]

use relaybus_stores::mongodb::MongoStore;
use relaybus_tests::crash::{Settings, run};

fn crash(servers: usize, is_sharded: bool) {
    let _turn = crate::wait_for_turn();
    let program = env!("CARGO_BIN_EXE_crash-worker").into();
    let run = Settings::from_environment(program, 8, 3).and_then(|settings| {
        let seed = settings.seed;
        Ok((
            seed,
            run::<MongoStore>(&Settings {
                servers,
                is_sharded,
                ..settings
            })?,
        ))
    });
    match run {
        Ok((seed, report)) => println!("seed {seed}: {report}"),
        Err(story) => panic!("{story}"),
    }
}

#[test]
fn killed_processes_lose_nothing_and_do_nothing_twice() {
    crash(1, false);
}

#[test]
fn replica_set_failovers_lose_and_duplicate_nothing() {
    crash(3, false);
}

#[test]
fn chunk_migrations_with_a_slow_shard_lose_and_duplicate_nothing() {
    crash(1, true);
}
