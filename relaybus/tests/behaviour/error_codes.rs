//! Checks that `docs/errors.md` lists exactly the error codes that the published crates define.
//!
//! Error codes and environment variables both appear in the sources as string literals that start
//! with `RELAYBUS_`. Every such literal counts as an error code unless it is known to be a variable,
//! so a new code cannot go unnoticed, however it is declared. A variable is known if
//! `docs/options.md` lists it or if it is internal.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const PREFIX: &str = "RELAYBUS_";

/// Environment variables that users never set, and that the manual therefore omits. Names that
/// start with `RELAYBUS_TEST_` are internal too.
const INTERNAL_VARIABLES: [&str; 2] = ["RELAYBUS_CATALOG_REPORT", "RELAYBUS_EXPLAIN_SEEDS"];

#[test]
fn every_error_code_is_documented() {
    let (defined, documented) = (defined_codes(), documented_in("errors.md"));
    let missing: Vec<_> = defined.difference(&documented).collect();
    assert!(
        missing.is_empty(),
        "{missing:?} are not documented: add a table row to `docs/errors.md` for an error code, \
         or to `docs/options.md` for an environment variable"
    );
}

#[test]
fn every_documented_error_code_exists() {
    let (defined, documented) = (defined_codes(), documented_in("errors.md"));
    assert!(documented.contains(relaybus::Error::LeaseLost.code()));
    let unknown: Vec<_> = documented.difference(&defined).collect();
    assert!(
        unknown.is_empty(),
        "`docs/errors.md` lists {unknown:?}, but no published crate defines these error codes"
    );
}

#[test]
fn the_error_code_scan_matches_only_whole_string_literals_outside_comments() {
    let source = r#"
        // "RELAYBUS_IN_A_COMMENT"
        const __RELAYBUS_IDENTIFIER: &str = "RELAYBUS_FIRST";
        let texts = ['"', "RELAYBUS_SECOND_2", "RELAYBUS_STORE is not set", "RELAYBUS_"];
    "#;
    let found: Vec<_> = literals(source).collect();
    assert_eq!(found, ["RELAYBUS_FIRST", "RELAYBUS_SECOND_2"]);
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The `RELAYBUS_*` names in the first column of the tables on a page of the manual.
fn documented_in(page: &str) -> BTreeSet<String> {
    let text = fs::read_to_string(repository().join("docs").join(page)).unwrap();
    text.lines()
        .filter_map(|line| line.strip_prefix("| `")?.split('`').next())
        .filter(|name| is_name(name))
        .map(str::to_owned)
        .collect()
}

/// The error codes in the sources of the published crates, which are the `relaybus*` directories.
fn defined_codes() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(repository()).unwrap() {
        let entry = entry.unwrap();
        let sources = entry.path().join("src");
        if entry.file_name().to_string_lossy().starts_with("relaybus") && sources.is_dir() {
            collect_literals(&sources, &mut names);
        }
    }
    let variables = documented_in("options.md");
    names.retain(|name| !variables.contains(name) && !is_internal_variable(name));
    names
}

fn is_internal_variable(name: &str) -> bool {
    name.starts_with("RELAYBUS_TEST_") || INTERNAL_VARIABLES.contains(&name)
}

fn collect_literals(directory: &Path, names: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect_literals(&path, names);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(&path).unwrap();
            names.extend(literals(&source).map(str::to_owned));
        }
    }
}

/// The string literals in Rust source that consist of one `RELAYBUS_*` name and nothing else.
fn literals(source: &str) -> impl Iterator<Item = &str> {
    source
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .flat_map(|line| line.split('"').skip(1))
        .filter(|text| is_name(text))
}

fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
    text.strip_prefix(PREFIX)
        .is_some_and(|rest| !rest.is_empty() && rest.bytes().all(is_allowed))
}
