//! Finds programs from the distribution's packages, and installs missing ones if possible.
//!
//! Packages are installed only when the tests run as root, as in a container or on a build server. Other users get an
//! error that names the command to run.

use std::error::Error;
use std::fs;
use std::process::{Command, Stdio};

use crate::machine::{is_root, lock};

/// Returns the result of `find`, installing `package` first if `find` returns `None`.
///
/// # Errors
/// When the package is missing and cannot be installed. The error suggests `otherwise` as an alternative.
pub fn ensure<T>(
    package: &str,
    otherwise: &str,
    find: impl Fn() -> Option<T>,
) -> Result<T, Box<dyn Error>> {
    if let Some(found) = find() {
        return Ok(found);
    }
    let advice = format!("install it (`apt-get install {package}`), or {otherwise}");
    if !is_root() {
        return Err(format!("`{package}` is not installed: {advice}").into());
    }
    // Only one instance of apt can run at a time.
    let _lock = lock(&std::env::temp_dir().join("relaybus-apt.lock"))?;
    println!("installing `{package}` by apt-get");
    install(package)
        .map_err(|error| format!("`{package}` could not be installed ({error}): {advice}"))?;
    find().ok_or_else(|| {
        format!("`{package}` was installed, but its programs are not where they should be").into()
    })
}

fn install(package: &str) -> Result<(), Box<dyn Error>> {
    apt(&["update", "-q"])?;
    let quiet = NoCluster::new();
    let installed = apt(&["install", "-q", "-y", "--no-install-recommends", package]);
    drop(quiet);
    installed
}

/// While this guard exists, installing Debian's PostgreSQL packages does not create and start a default server.
struct NoCluster {
    made: bool,
}

impl NoCluster {
    const FOLDER: &str = "/etc/postgresql-common/createcluster.d";
    const FILE: &str = "/etc/postgresql-common/createcluster.d/zz-relaybus-tests.conf";

    /// Ignores errors, because the packages also install without the configuration file.
    fn new() -> Self {
        let made = fs::create_dir_all(Self::FOLDER).and_then(|()| {
            fs::write(
                Self::FILE,
                "create_main_cluster = false\nstart_conf = 'manual'\n",
            )
        });
        Self { made: made.is_ok() }
    }
}

impl Drop for NoCluster {
    fn drop(&mut self) {
        if self.made {
            // A leftover file would only stop later installations from creating a default server.
            let _ = fs::remove_file(Self::FILE);
        }
    }
}

fn apt(arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    let output = Command::new("apt-get")
        .args(arguments)
        .env("DEBIAN_FRONTEND", "noninteractive")
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("`apt-get` cannot be started: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let words = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(format!(
        "`apt-get {}` ended with {}: {words}",
        arguments.join(" "),
        output.status
    )
    .into())
}

#[cfg(test)]
mod tests {
    use super::ensure;
    use crate::machine::is_root;

    #[test]
    fn an_existing_program_is_not_installed_again() {
        assert_eq!(
            ensure("no-such-package", "do without", || Some(3)).unwrap(),
            3
        );
    }

    #[test]
    fn a_user_who_is_not_root_gets_installation_instructions() {
        if is_root() {
            return;
        }
        let error = ensure::<()>("no-such-package", "set A_VARIABLE", || None)
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("apt-get install no-such-package") && error.contains("set A_VARIABLE"),
            "{error}"
        );
    }
}
