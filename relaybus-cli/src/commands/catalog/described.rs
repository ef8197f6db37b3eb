//! Runs the `catalog_snapshots!` tests, and reads the catalog descriptions that they write.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde::Deserialize;
use serde_json::Value;

use super::Which;
use crate::commands::packages::{self, Workspace};
use crate::outcome::Failure;

/// The environment variable that gives the tests the directory to write to.
const REPORT: &str = "RELAYBUS_CATALOG_REPORT";
/// The `cargo test` filter that selects the snapshot tests.
const TEST: &str = "catalog_snapshots";

/// The description of a catalog, as written by its snapshot test.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Described {
    pub(super) package: String,
    pub(super) catalog: String,
    /// The path of the committed snapshot file.
    pub(super) file: PathBuf,
    pub(super) snapshot: String,
    pub(super) json_schema: Value,
    pub(super) asyncapi: Value,
}

impl Described {
    /// Returns a placeholder for a catalog that has been removed since an earlier git revision.
    pub(super) fn gone(catalog: String, file: PathBuf) -> Self {
        let (json_schema, asyncapi) = (Value::Null, Value::Null);
        Self {
            package: String::new(),
            catalog,
            file,
            snapshot: String::new(),
            json_schema,
            asyncapi,
        }
    }

    pub(super) fn is_gone(&self) -> bool {
        self.snapshot.is_empty()
    }
}

/// A temporary directory that is deleted on drop.
struct Folder(PathBuf);

impl Folder {
    fn new(path: PathBuf) -> Result<Self, Failure> {
        fs::create_dir_all(&path).map_err(|error| {
            format!("cannot create the directory `{}`: {error}", path.display())
        })?;
        Ok(Self(path))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // Ignore errors, because leftover files in the target directory are harmless.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Runs the selected packages' snapshot tests, and returns their catalogs, sorted by package and name.
pub(super) fn run(workspace: &Workspace, which: &Which) -> Result<Vec<Described>, Failure> {
    let mut chosen = workspace.named(&which.package)?;
    // Only these packages can have catalog snapshot tests.
    chosen.retain(|package| {
        package
            .dependencies
            .iter()
            .any(|on| on.name == "relaybus-testing")
    });
    if chosen.is_empty() {
        return Err(nothing("no package depends on `relaybus-testing`"));
    }
    let folder = Folder::new(
        workspace
            .target
            .join(format!("relaybus-catalogs-{}", std::process::id())),
    )?;
    let mut command = packages::cargo();
    command
        .arg("test")
        .current_dir(&workspace.root)
        .arg("--tests");
    for package in &chosen {
        command.args(["--package", &package.name]);
    }
    command
        .args(&which.cargo)
        .args(["--", TEST])
        .env(REPORT, &folder.0)
        .stderr(Stdio::inherit());
    let output = command
        .output()
        .map_err(|error| format!("cannot run `cargo test`: {error}"))?;
    if !output.status.success() {
        eprintln!("{}", String::from_utf8_lossy(&output.stdout).trim_end());
        return Err(format!(
            "the tests with `{TEST}` in their names failed: {}",
            output.status
        )
        .into());
    }
    let catalogs = read(&folder.0)?;
    if catalogs.is_empty() {
        Err(nothing("no test declares a catalog"))
    } else {
        Ok(catalogs)
    }
}

fn nothing(why: &str) -> Failure {
    format!(
        "{why}: add `relaybus_testing::catalog_snapshots! {{ strict, OrderEvents => \"schemas/orders.json\" }}` to a test file"
    )
    .into()
}

fn read(folder: &Path) -> Result<Vec<Described>, Failure> {
    let mut catalogs: Vec<Described> = Vec::new();
    for entry in fs::read_dir(folder)? {
        let text = fs::read_to_string(entry?.path())?;
        let described: Described = serde_json::from_str(&text).map_err(|error| {
            format!("`relaybus-testing` and `cargo relaybus` have incompatible versions ({error}): use the same release of both")
        })?;
        // A test that is compiled into two executables reports its catalog twice.
        if !catalogs.contains(&described) {
            catalogs.push(described);
        }
    }
    catalogs
        .sort_by(|a, b| (&a.package, &a.catalog, &a.file).cmp(&(&b.package, &b.catalog, &b.file)));
    Ok(catalogs)
}
