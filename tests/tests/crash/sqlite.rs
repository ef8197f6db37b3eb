//! Workers and publishers on one SQLite file are killed and frozen at random; afterwards nothing is lost, duplicated or
//! out of order.
//!
//! `RELAYBUS_CRASH_SECONDS` sets how long faults are injected (default: 12), `RELAYBUS_CRASH_SEED` repeats the plans
//! and the faults of a seed, and `RELAYBUS_CRASH_KEEP` keeps the files. A seed does not repeat a run exactly, because
//! the timing depends on the machine.
#![allow(
    clippy::panic,
    reason = "the story of a failed run is to be read as text"
)]

use relaybus_stores::SqliteStore;
use relaybus_tests::crash::{Settings, run};

#[test]
fn killed_processes_lose_nothing_and_do_nothing_twice() {
    let _turn = crate::wait_for_turn();
    let program = env!("CARGO_BIN_EXE_crash-worker").into();
    let run = Settings::from_environment(program, 12, 4).and_then(|settings| {
        let report = run::<SqliteStore>(&settings)?;
        Ok((settings.seed, report))
    });
    match run {
        Ok((seed, report)) => println!("seed {seed}: {report}"),
        Err(story) => panic!("{story}"),
    }
}
