//! Prints the warnings that the relaybus libraries log, such as a blocked upgrade step or a repaired sequence.

use std::io::{self, Write};

use relaybus::admin::words::{printable, without_passwords};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;

use super::suggestions::in_prose;

/// The log target of the connection pooler warning. The CLI hides it, because it recommends an option that the CLI
/// lacks, and the store adapts automatically.
const POOLER: &str = "relaybus_stores::postgres::connection::pooler";

/// Sends the warnings to standard error, unless the program that embeds the CLI has a subscriber of its own.
pub(super) fn print() {
    let wanted: Targets = Targets::new()
        .with_target("relaybus", LevelFilter::WARN)
        .with_target(POOLER, LevelFilter::OFF);
    let lines = tracing_subscriber::fmt::layer()
        .without_time()
        .with_level(false)
        .with_target(false)
        .with_ansi(false)
        .with_writer(|| Warning);
    let subscriber = tracing_subscriber::registry().with(lines).with(wanted);
    drop(subscriber.try_init());
}

/// Receives each formatted log event in one write.
struct Warning;

impl Write for Warning {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text: String = without_passwords(String::from_utf8_lossy(line).trim());
        writeln!(io::stderr(), "warning: {}", in_prose(&printable(&text)))?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
