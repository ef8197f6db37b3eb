//! Reads a workspace's packages and targets from `cargo metadata`.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

use crate::outcome::Failure;

#[derive(Deserialize)]
pub(crate) struct Workspace {
    #[serde(rename = "workspace_root")]
    pub(crate) root: PathBuf,
    #[serde(rename = "target_directory")]
    pub(crate) target: PathBuf,
    pub(crate) packages: Vec<Package>,
}

#[derive(Deserialize)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) targets: Vec<Target>,
    pub(crate) dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    pub(crate) rename: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Target {
    /// The source file of the target's root module.
    #[serde(rename = "src_path")]
    pub(crate) root: PathBuf,
    kind: Vec<String>,
}

impl Target {
    pub(crate) fn is(&self, kind: &str) -> bool {
        self.kind.iter().any(|found| found == kind)
    }
}

impl Workspace {
    /// Returns the packages with these names, or all packages if `names` is empty. Fails on an unknown name.
    pub(crate) fn named(&self, names: &[String]) -> Result<Vec<&Package>, Failure> {
        let all = &self.packages;
        if let Some(unknown) = names
            .iter()
            .find(|name| all.iter().all(|package| package.name != **name))
        {
            return Err(format!("the workspace has no package `{unknown}`").into());
        }
        Ok(all
            .iter()
            .filter(|package| names.is_empty() || names.contains(&package.name))
            .collect())
    }
}

/// Returns a command for the Cargo executable that started the CLI, or else for the one in `PATH`.
pub(crate) fn cargo() -> Command {
    Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// Runs `cargo metadata` for the workspace that contains `manifest`.
pub(crate) fn read(manifest: Option<&Path>) -> Result<Workspace, Failure> {
    let mut command = cargo();
    command.args(["metadata", "--no-deps", "--format-version", "1"]);
    if let Some(manifest) = manifest {
        command.arg("--manifest-path").arg(manifest);
    }
    let output = command
        .output()
        .map_err(|error| format!("cannot run `cargo metadata`: {error}"))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(said.trim().trim_start_matches("error: ").to_owned().into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}
