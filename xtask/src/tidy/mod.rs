//! `cargo xtask tidy`: checks the repository's files against the conventions in `CONTRIBUTING.md`.
//!
//! Every finding fails the command. Rust files are first split into code and comments (`source`),
//! so that a rule never matches a word in a string.

mod finding;
mod logs;
mod manifests;
mod pages;
mod plain;
mod rust;
mod sleeps;
mod source;

use std::fs;
use std::io;
use std::path::Path;

use crate::{Outcome, workspace};
use finding::Finding;
use source::Source;

/// Folders of generated files: builds, new output of the UI tests, and the examples' data.
const SKIPPED: [&str; 4] = [".git", "target", "wip", "data"];

/// The extensions of the files to check.
const EXTENSIONS: [&str; 11] = [
    "rs", "txt", "toml", "md", "yaml", "yml", "sql", "sh", "stderr", "stdout", "json",
];

/// Further files to check, which have none of those extensions.
const NAMES: [&str; 5] = [
    ".ci/run",
    ".gitignore",
    "Cargo.lock",
    "LICENSE-APACHE",
    "LICENSE-MIT",
];

/// A file of the repository: its path from the root with `/`, and its text.
struct File {
    path: String,
    text: String,
}

/// Checks the repository and prints the findings.
pub(crate) fn run() -> Outcome {
    let files = read(workspace::root())?;
    let sources: Vec<Source> = files
        .iter()
        .filter(|file| file.path.ends_with(".rs"))
        .map(parse)
        .collect();
    let mut findings = check(&files, &sources);
    for file in &files {
        let exists = |path: &str| workspace::root().join(path).exists();
        pages::check(&file.path, &file.text, exists, &mut findings);
    }
    pages::check_included(&files, &mut findings);
    pages::check_sections(&files, &mut findings);
    findings.sort();
    if findings.is_empty() {
        return Ok(format!("tidy: {} files, no findings", files.len()));
    }
    for finding in &findings {
        println!("{finding}");
    }
    Err(format!(
        "{} findings: see the lines that start with FAIL",
        findings.len()
    )
    .into())
}

fn parse(file: &File) -> Source {
    Source::parse(&file.path, &file.text)
}

fn check(files: &[File], sources: &[Source]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let msrv = files
        .iter()
        .find(|file| file.path == "Cargo.toml")
        .and_then(|file| manifests::msrv(&file.text));
    for file in files {
        plain::check(&file.path, &file.text, &mut findings);
        manifests::check(&file.path, &file.text, msrv, &mut findings);
    }
    for source in sources {
        rust::check(source, &mut findings);
        sleeps::check(source, &mut findings);
        if let Some(file) = files.iter().find(|file| file.path == source.path) {
            logs::check(source, &file.text, &mut findings);
        }
    }
    findings
}

fn read(root: &Path) -> io::Result<Vec<File>> {
    let mut files = Vec::new();
    read_folder(root, "", &mut files)?;
    files.sort_by(|left, right| left.path.cmp(&right.path));
    Ok(files)
}

fn read_folder(folder: &Path, prefix: &str, files: &mut Vec<File>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{prefix}{name}");
        let kind = entry.file_type()?;
        if kind.is_dir() {
            if !SKIPPED.contains(&name.as_str()) && !is_frozen_release(&path) {
                read_folder(&entry.path(), &format!("{path}/"), files)?;
            }
        } else if kind.is_file() && is_text(&path) {
            let text = fs::read_to_string(entry.path()).map_err(|error| {
                io::Error::new(error.kind(), format!("cannot read `{path}`: {error}"))
            })?;
            files.push(File { path, text });
        }
    }
    Ok(())
}

/// Whether a folder holds the files of a past release, which must not be edited to satisfy a rule.
fn is_frozen_release(path: &str) -> bool {
    path.strip_prefix("tests/releases/")
        .is_some_and(|name| name.starts_with(|first: char| first.is_ascii_digit()))
}

fn is_text(path: &str) -> bool {
    NAMES.contains(&path)
        || path
            .rsplit_once('.')
            .is_some_and(|(_, ending)| EXTENSIONS.contains(&ending))
}

#[cfg(test)]
mod tests {
    use super::{File, Source, check, is_frozen_release, is_text};

    #[test]
    fn only_folders_of_past_releases_are_treated_as_release_snapshots() {
        assert!(is_frozen_release("tests/releases/0.1.0"));
        assert!(!is_frozen_release("tests/releases/src"));
        assert!(!is_frozen_release("docs/0.1.0"));
    }

    #[test]
    fn text_files_are_recognized_by_name_or_extension() {
        for path in [
            "relaybus/src/lib.rs",
            "Cargo.toml",
            ".ci/run",
            "relaybus-stores/src/sqlite/sql/claim.sql",
        ] {
            assert!(is_text(path), "{path}");
        }
        for path in ["store.db", "run", "events.jsonl", "logo.png"] {
            assert!(!is_text(path), "{path}");
        }
    }

    #[test]
    fn a_small_tidy_repository_has_no_findings() {
        let file = |path: &str, text: &str| File {
            path: path.to_owned(),
            text: text.to_owned(),
        };
        let files = [
            file(
                "Cargo.toml",
                "[workspace]\n[workspace.package]\nrust-version = \"1.94\"\n",
            ),
            file("README.md", "MSRV: 1.94.\n"),
            file(
                "relaybus/Cargo.toml",
                "[package]\nname = \"relaybus\"\n\n[lints]\nworkspace = true\n",
            ),
            file(
                "relaybus/src/lib.rs",
                "//! The bus.\n\n/// Adds one.\npub fn one(n: u8) -> u8 {\n    n + 1\n}\n",
            ),
        ];
        let sources = [Source::parse(&files[3].path, &files[3].text)];
        assert!(check(&files, &sources).is_empty());
    }

    #[test]
    fn every_group_of_rules_is_applied() {
        let file = |path: &str, text: &str| File {
            path: path.to_owned(),
            text: text.to_owned(),
        };
        let bad = "fn t() { std::thread::sleep(d); }\n";
        let files = [
            file("Cargo.toml", "rust-version = \"1.94\"\n"),
            file("README.md", concat!("MSRV 1.80, built in /ro", "ot/x\n")),
            file("tests/tests/order.rs", bad),
        ];
        let sources: Vec<Source> = files[2..].iter().map(super::parse).collect();
        let findings = check(&files, &sources);
        let failed = |rule: &str| findings.iter().any(|f| f.rule == rule);
        for rule in ["module-doc", "sleep", "machine-path", "msrv"] {
            assert!(failed(rule), "{rule}");
        }
    }
}
