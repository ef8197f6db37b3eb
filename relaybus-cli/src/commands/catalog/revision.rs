//! Reads files from an earlier git revision.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::outcome::Failure;

/// Returns a file's contents at a git revision, or `None` if the file did not exist then.
pub(super) fn text_at(revision: &str, file: &Path) -> Result<Option<String>, Failure> {
    let (Some(folder), Some(name)) = (existing(file), file.file_name()) else {
        return Err(format!(
            "the snapshot path `{}` is not a file path: give a path that ends in a file name",
            file.display()
        )
        .into());
    };
    // The file's directory may not exist, so give git a path relative to the nearest existing ancestor.
    let below = file
        .strip_prefix(folder)
        .unwrap_or(Path::new(name))
        .to_string_lossy()
        .replace('\\', "/");
    let commit = git(
        folder,
        &[
            "rev-parse",
            "--verify",
            "--quiet",
            &format!("{revision}^{{commit}}"),
        ],
    )?;
    if commit.is_none() {
        return Err(format!(
            "cannot find the git revision `{revision}` in `{}`: fetch it first",
            folder.display()
        )
        .into());
    }
    if git(
        folder,
        &["cat-file", "-e", &format!("{revision}:./{below}")],
    )?
    .is_none()
    {
        return Ok(None);
    }
    git(folder, &["show", &format!("{revision}:./{below}")])
}

/// Returns the path and contents of every catalog snapshot under `folders` at a git revision.
pub(super) fn snapshots<'f>(
    revision: &str,
    folders: impl IntoIterator<Item = &'f Path>,
) -> Result<BTreeMap<PathBuf, String>, Failure> {
    let mut found = BTreeMap::new();
    for folder in folders {
        // `git grep` fails if the revision has no such directory, which counts as no matches.
        let names = git(
            folder,
            &[
                "grep",
                "-lz",
                "-e",
                "\"relaybusCatalog\"",
                revision,
                "--",
                "*.json",
            ],
        )?;
        for name in names
            .iter()
            .flat_map(|names| names.split('\0'))
            .filter_map(|name| name.split_once(':'))
        {
            let file = folder.join(name.1);
            if !found.contains_key(&file)
                && let Some(text) = text_at(revision, &file)?
            {
                found.insert(file, text);
            }
        }
    }
    Ok(found)
}

/// Returns the nearest ancestor directory of `file` that exists.
pub(super) fn existing(file: &Path) -> Option<&Path> {
    file.ancestors().skip(1).find(|folder| folder.is_dir())
}

/// Runs git in `folder`. Returns its standard output, or `None` if it exits with an error.
fn git(folder: &Path, arguments: &[&str]) -> Result<Option<String>, Failure> {
    let output = Command::new("git")
        .arg("-C")
        .arg(folder)
        .args(arguments)
        .output();
    let output = output.map_err(|error| format!("cannot run `git`: {error}"))?;
    Ok(output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).into_owned()))
}
