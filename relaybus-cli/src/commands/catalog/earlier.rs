//! Finds the catalog snapshots of an earlier git revision, including those that have since been moved or removed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use relaybus::catalog::schema::{CatalogSnapshot, Comparison};
use serde_json::Value;

use super::described::Described;
use super::{Which, revision};
use crate::commands::packages::Workspace;
use crate::outcome::Failure;

/// The catalog snapshots of an earlier git revision.
pub(super) struct Earlier<'r> {
    revision: &'r str,
    /// The snapshots whose files no longer exist, and that have not been matched to a current catalog.
    left: BTreeMap<PathBuf, String>,
    /// Whether all catalogs are being checked. Only then does an unmatched snapshot mean that its catalog was removed.
    is_whole: bool,
}

impl<'r> Earlier<'r> {
    pub(super) fn read(
        revision: &'r str,
        workspace: &Workspace,
        catalogs: &[Described],
        which: &Which,
    ) -> Result<Self, Failure> {
        let mut folders: BTreeSet<&Path> = catalogs
            .iter()
            .filter_map(|one| revision::existing(&one.file))
            .collect();
        if which.package.is_empty() {
            folders.insert(&workspace.root);
        }
        let mut left = revision::snapshots(revision, folders)?;
        left.retain(|file, _| catalogs.iter().all(|one| one.file != *file) && !file.exists());
        Ok(Self {
            revision,
            left,
            is_whole: which.catalog.is_empty(),
        })
    }

    /// Returns a catalog's snapshot at the earlier revision, even if the file has moved since.
    pub(super) fn text_of(&mut self, catalog: &Described) -> Result<Option<String>, Failure> {
        if let Some(text) = revision::text_at(self.revision, &catalog.file)? {
            return Ok(Some(text));
        }
        let moved = self
            .left
            .iter()
            .find(|(_, text)| name_in(text).as_deref() == Some(&catalog.catalog));
        let file = moved.map(|(file, _)| file.clone());
        Ok(file.and_then(|file| self.left.remove(&file)))
    }

    /// Returns the removed catalogs, each with the changes that its removal causes.
    pub(super) fn gone(self) -> Result<Vec<(Described, Comparison)>, Failure> {
        let mut gone = Vec::new();
        for (file, text) in self.left.into_iter().filter(|_| self.is_whole) {
            let before = CatalogSnapshot::parse(&text)
                .map_err(|error| format!("`{}`: {error}", file.display()))?;
            let mut after = before.clone();
            after.events.clear();
            gone.push((
                Described::gone(before.catalog.clone(), file),
                before.compare(&after),
            ));
        }
        Ok(gone)
    }
}

/// Returns the catalog's name from the contents of a snapshot file.
fn name_in(text: &str) -> Option<String> {
    let file: Value = serde_json::from_str(text).ok()?;
    file["catalog"].as_str().map(str::to_owned)
}
