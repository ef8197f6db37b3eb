//! Programs that are downloaded once, into `target/tools`. Nothing is installed on the machine.
//!
//! One caller at a time installs a tool, and writes a marker file last. A folder without the marker is left from an
//! interrupted installation, so the tool is installed again.

use std::fs;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::machine::{lock, run, variable};

/// Returns the folder that contains all tools, creating it if necessary.
pub fn folder() -> Result<PathBuf> {
    let target = variable("CARGO_TARGET_DIR").unwrap_or_else(|| "target".to_owned());
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let tools = root.join(target).join("tools");
    fs::create_dir_all(&tools)?;
    tools.canonicalize()
}

/// Returns the folder of the tool `name`. On first use, calls `install` to create and fill it.
pub fn once(name: &str, install: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    once_in(&folder()?, name, install)
}

fn once_in(tools: &Path, name: &str, install: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let _lock = lock(&tools.join(format!("{name}.lock")))?;
    let tool = tools.join(name);
    // Programs from conda-forge embed their path, so reinstall a tool whose folder has moved.
    let (mark, path) = (tool.join(".installed"), tool.display().to_string());
    if fs::read_to_string(&mark).ok().as_ref() != Some(&path) {
        if tool.exists() {
            fs::remove_dir_all(&tool)?;
        }
        eprintln!("downloading `{name}` into `{}`", tools.display());
        install(&tool)?;
        fs::write(mark, path)?;
    }
    Ok(tool)
}

/// Installs a conda-forge package if necessary, and returns its prefix. The programs are in its `bin` folder.
///
/// # Errors
/// When the package is not installed yet, and `micromamba` is missing or fails.
pub fn conda(package: &str, version: &str) -> Result<PathBuf> {
    once(&format!("{package}-{version}"), |prefix| {
        let micromamba = on_path("micromamba").ok_or_else(|| {
            Error::other(format!(
                "`micromamba`, which would download `{package}`, is not installed"
            ))
        })?;
        // All micromamba installations share one package cache.
        let _lock = lock(&prefix.with_file_name("micromamba.lock"))?;
        run(Command::new(micromamba)
            .args([
                "create",
                "-q",
                "-y",
                "--override-channels",
                "-c",
                "conda-forge",
                "-p",
            ])
            .arg(prefix)
            .arg(format!("{package}={version}")))
    })
}

/// Finds `program` on `PATH`. It is part of `tool`, which the tests need in a newer version than Debian's.
///
/// # Errors
/// When the program is missing.
pub fn required(program: &str, tool: &str) -> Result<PathBuf> {
    on_path(program)
        .ok_or_else(|| Error::other(format!("`{program}` is not on `PATH`: install {tool}")))
}

/// Finds a program on `PATH`.
pub fn on_path(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|folder| folder.join(program))
        .find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::{Error, fs, once_in};
    use crate::machine::Folder;

    #[test]
    fn concurrent_callers_redo_an_interrupted_installation_exactly_once() {
        let tools = Folder::new("tools").unwrap();
        let half = once_in(tools.path(), "tool", |tool| {
            fs::create_dir_all(tool.join("half"))?;
            Err(Error::other("interrupted"))
        });
        assert!(half.is_err());
        let installations = AtomicUsize::new(0);
        std::thread::scope(|threads| {
            for _ in 0..8 {
                threads.spawn(|| {
                    let tool = once_in(tools.path(), "tool", |tool| {
                        installations.fetch_add(1, Ordering::SeqCst);
                        fs::create_dir(tool)
                    });
                    assert!(!tool.unwrap().join("half").exists());
                });
            }
        });
        assert_eq!(installations.into_inner(), 1);
    }
}
