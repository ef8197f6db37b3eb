//! Data that earlier releases wrote opens with the current code, and nothing in it is lost.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "tests on real databases, in real time"
)]

mod features;
mod marks;
#[cfg(feature = "postgres")]
mod migrator;
#[cfg(feature = "mongodb")]
mod mongodb;
#[cfg(feature = "postgres")]
mod postgres;
mod records;
mod recurring;
mod routes;
mod scenario;
mod snapshot;
mod sqlite;
mod timers;

use std::collections::BTreeSet;
use std::path::Path;

/// Reads a file from the data folder of a release.
fn read(release: &str, file: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(release);
    std::fs::read_to_string(folder.join("data").join(file)).unwrap()
}

/// Compares two descriptions of a schema and reports only the lines that differ.
fn assert_same_schema(upgraded: &BTreeSet<String>, fresh: &BTreeSet<String>) {
    assert!(fresh.len() > 10, "the description is incomplete: {fresh:?}");
    let missing: Vec<&String> = fresh.difference(upgraded).collect();
    let extra: Vec<&String> = upgraded.difference(fresh).collect();
    assert!(
        missing.is_empty() && extra.is_empty(),
        "the upgraded schema differs from a fresh one\nmissing: {missing:#?}\nextra: {extra:#?}"
    );
}
