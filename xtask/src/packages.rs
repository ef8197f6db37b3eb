//! The packages as a registry gets them: each tells what it is, and has the files it needs.
//!
//! The test command makes the archives and does not build them, which would compile every dependency
//! anew. That nothing is missing is seen from the files that the sources include.

use std::error::Error;
use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::test_command::finished;
use crate::{Outcome, workspace};

/// What people look for before they take a package.
const FIELDS: [&str; 6] = [
    "description",
    "documentation",
    "readme",
    "license",
    "keywords",
    "categories",
];

/// Files that each package has.
const TEXTS: [&str; 3] = ["README.md", "LICENSE-MIT", "LICENSE-APACHE"];

/// Makes the archives of all packages that are published.
///
/// # Errors
///
/// When Cargo refuses one, or one lacks something or has too much.
pub(crate) fn run() -> Outcome {
    package(&["--no-verify", "--quiet"])
}

/// The same, and builds each from its archive: what a release must pass.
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

/// The files that a package would have.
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

/// What is missing among the files of a package, and what should not be there.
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
    fn a_package_has_what_it_needs() {
        let source = "const A: &str = include_str!(\"../docs/a.md\");\n";
        assert_eq!(faults(&WHOLE, source), [""; 0]);
    }

    #[test]
    fn what_is_missing_or_too_much_is_named() {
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
