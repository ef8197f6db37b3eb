//! `cargo xtask packages`: checks that the archive of each published crate has its metadata and the files that it
//! needs.
//!
//! Only `--build` compiles the archives, because that compiles every dependency again. Otherwise, missing files are
//! found by searching the sources for `include_str!`.

use std::error::Error;
use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::test_command::finished;
use crate::{Outcome, workspace};

/// The manifest fields that every published crate must set.
const FIELDS: [&str; 6] = [
    "description",
    "documentation",
    "readme",
    "license",
    "keywords",
    "categories",
];

/// The files that every archive must contain.
const TEXTS: [&str; 3] = ["README.md", "LICENSE-MIT", "LICENSE-APACHE"];

/// Creates and inspects the archives of all published crates.
pub(crate) fn run() -> Outcome {
    package(&["--no-verify", "--quiet"])
}

/// As [`run`], and also builds each crate from its archive. Run this before a release.
pub(crate) fn build() -> Outcome {
    package(&["--all-features"])
}

fn package(options: &[&str]) -> Outcome {
    let metadata = workspace::metadata(&["--no-deps"])?;
    let packages = workspace::packages(&metadata).iter();
    let published: Vec<&Value> = packages
        .filter(|package| package["publish"].is_null())
        .collect();
    let mut command = workspace::cargo();
    command.args(["package", "--allow-dirty"]).args(options);
    let mut faults = Vec::new();
    for package in &published {
        let name = package["name"].as_str().unwrap_or_default();
        command.args(["--package", name]);
        let empty = |field: &&&str| match &package[**field] {
            Value::Null => true,
            Value::Array(values) => values.is_empty(),
            _ => false,
        };
        let missing = FIELDS.iter().filter(empty);
        faults.extend(missing.map(|field| format!("`{name}` has no `{field}`")));
        let manifest = Path::new(package["manifest_path"].as_str().unwrap_or_default());
        let folder = manifest.parent().unwrap_or(manifest);
        let files = files(name)?;
        let read = |file: &str| fs::read_to_string(folder.join(file)).unwrap_or_default();
        let wrong = wrong_files(&files, read);
        faults.extend(wrong.map(|fault| format!("`{name}`: {fault}")));
    }
    if !faults.is_empty() {
        return Err(faults.join("; ").into());
    }
    finished(&mut command)?;
    Ok(format!("{} packages", published.len()))
}

/// The files that Cargo would put in a package's archive.
fn files(package: &str) -> Result<Vec<String>, Box<dyn Error>> {
    let mut command = workspace::cargo();
    command.args(["package", "--list", "--allow-dirty", "--package", package]);
    let output = command.output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().into());
    }
    let list = String::from_utf8(output.stdout)?;
    Ok(list.lines().map(|line| line.replace('\\', "/")).collect())
}

/// Returns a message for each missing or unneeded file of an archive.
fn wrong_files(files: &[String], read: impl Fn(&str) -> String) -> impl Iterator<Item = String> {
    let is_there = |file: &str| files.iter().any(|there| there == file);
    let mut faults: Vec<String> = Vec::new();
    let missing = TEXTS.iter().filter(|text| !is_there(text));
    faults.extend(missing.map(|text| format!("`{text}` is missing")));
    for file in files {
        let is_needed = [
            "src/",
            "docs/",
            "assets/",
            "dashboards/",
            "Cargo.",
            ".cargo_vcs_info",
        ]
        .iter()
        .any(|start| file.starts_with(start));
        if !is_needed && !TEXTS.contains(&file.as_str()) {
            faults.push(format!("`{file}` is not needed"));
        }
        if file.ends_with(".rs") {
            let text = read(file);
            let included = text.split("include_str!(\"").skip(1);
            let included = included.filter_map(|rest| rest.split('"').next());
            let included = included.map(|relative| workspace::beside(file, relative));
            let missing = included.filter(|path| !is_there(path));
            faults.extend(
                missing.map(|path| format!("`{file}` includes `{path}`, which is not in it")),
            );
        }
    }
    faults.into_iter()
}

#[cfg(test)]
mod tests {
    use super::wrong_files;

    fn faults(files: &[&str], source: &str) -> Vec<String> {
        let files: Vec<String> = files.iter().map(|&file| file.to_owned()).collect();
        wrong_files(&files, |_| source.to_owned()).collect()
    }

    const WHOLE: [&str; 6] = [
        "Cargo.toml",
        "LICENSE-APACHE",
        "LICENSE-MIT",
        "README.md",
        "docs/a.md",
        "src/lib.rs",
    ];

    #[test]
    fn a_crate_archive_with_all_required_files_passes_the_check() {
        let source = "const A: &str = include_str!(\"../docs/a.md\");\n";
        assert_eq!(faults(&WHOLE, source), [""; 0]);
    }

    #[test]
    fn missing_and_unneeded_files_are_reported() {
        let source = "const A: &str = include_str!(\"../../README.md\");\n";
        let found = faults(&WHOLE, source);
        assert_eq!(
            found,
            ["`src/lib.rs` includes `../README.md`, which is not in it"]
        );
        assert_eq!(faults(&WHOLE[..3], ""), ["`README.md` is missing"]);
        let more = [&WHOLE[..], &["tests/a.rs"]].concat();
        assert_eq!(faults(&more, ""), ["`tests/a.rs` is not needed"]);
    }
}
