//! `cargo xtask licences`: runs cargo-deny, which checks the licence and origin of every dependency against `deny.toml`.
//!
//! It does not check security advisories, because their database is not in a package registry.

use std::io;
use std::path::Path;
use std::process::Command;

use relaybus_servers::tools;

use crate::test_command::finished;
use crate::{Outcome, workspace};

/// The version of conda-forge's package.
const VERSION: &str = "0.19";

/// Checks the whole workspace. The first run downloads cargo-deny.
pub(crate) fn run() -> Outcome {
    finished(&mut cargo_deny(workspace::root())?)
}

fn cargo_deny(project: &Path) -> io::Result<Command> {
    let program = tools::conda("cargo-deny", VERSION)?.join("bin/cargo-deny");
    let mut command = workspace::cargo_at(program);
    command
        .arg("--manifest-path")
        .arg(project.join("Cargo.toml"));
    command.args(["--workspace", "check", "licenses", "sources", "--config"]);
    command.arg(workspace::root().join("deny.toml"));
    Ok(command)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use relaybus_servers::Folder;

    use super::cargo_deny;

    fn write_package(folder: &Path, name: &str, rest: &str) {
        let package = folder.join(name);
        fs::create_dir_all(package.join("src")).unwrap();
        fs::write(package.join("src/lib.rs"), "").unwrap();
        let manifest = format!("[package]\nname = '{name}'\nversion = '1.0.0'\n{rest}");
        fs::write(package.join("Cargo.toml"), manifest).unwrap();
    }

    #[test]
    fn licences_are_checked_even_for_dev_dependencies_of_other_platforms() {
        let folder = Folder::new("licences").unwrap();
        let manifest = "license = 'MIT'\n[target.'cfg(windows)'.dev-dependencies]\nleft-pad.path = '../left-pad'";
        write_package(folder.path(), "service", manifest);
        for (licence, is_allowed) in [
            ("license = 'GPL-3.0-only OR MIT'", true),
            ("license = '(MIT OR Apache-2.0) AND Unicode-3.0'", true),
            ("license = 'MIT/Apache-2.0'", true),
            ("license = 'Apache-2.0 WITH LLVM-exception'", true),
            ("license = 'GPL-3.0-only'", false),
            ("license = 'MIT AND GPL-3.0-only'", false),
            ("license = '(MIT OR GPL-3.0-only) AND NCSA'", false),
            ("license = 'GPL-2.0/LGPL-2.1'", false),
            ("license = 'MIT WITH LLVM-exception'", false),
            ("license = 'Homemade-1.0'", false),
            ("", false),
        ] {
            write_package(folder.path(), "left-pad", licence);
            let output = cargo_deny(&folder.path().join("service"))
                .unwrap()
                .output()
                .unwrap();
            let errors = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.success(), is_allowed, "{licence}: {errors}");
            assert!(is_allowed || errors.contains("left-pad"), "{errors}");
        }
    }

    #[test]
    fn a_git_dependency_is_rejected() {
        let folder = Folder::new("origins").unwrap();
        write_package(folder.path(), "left-pad", "license = 'MIT'");
        let repository = folder.path().join("left-pad");
        let commit =
            "-c user.name=test -c user.email=test@example.org commit --no-gpg-sign -m test";
        for line in ["init", "add .", commit] {
            let mut git = std::process::Command::new("git");
            // Inside a Git hook, these variables would select the hook's repository.
            for variable in ["GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"] {
                git.env_remove(variable);
            }
            relaybus_servers::run(git.arg("-C").arg(&repository).args(line.split(' '))).unwrap();
        }
        let manifest = format!(
            "license = 'MIT'\n[dependencies]\nleft-pad.git = 'file://{}'",
            repository.display()
        );
        write_package(folder.path(), "service", &manifest);
        let mut command = cargo_deny(&folder.path().join("service")).unwrap();
        // Keeps the clone out of the user's Cargo cache.
        command.env("CARGO_HOME", folder.path().join("cargo"));
        let output = command.output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(errors.contains("error[source-not-allowed]"), "{errors}");
    }
}
