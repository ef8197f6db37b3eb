//! `cargo xtask new-user`: checks the README's program and a service with TLS the way a new user builds them, and the
//! amount of code that a service generates.
//!
//! Each project lives outside the workspace and has no lock file, so Cargo resolves the newest
//! version of every dependency. Warnings are errors, because a dependency's macros can cause
//! warnings in a user's crate that our own lock file hides.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use relaybus_servers::Folder;

use crate::test_command::finished;
use crate::{Outcome, child, generated_code, tls_service, workspace};

/// The start of the manifest, which the dependencies follow.
const PACKAGE: &str = r#"[package]
name = "new-user"
version = "0.1.0"
edition = "2024"

[workspace]

[lints.rust]
warnings = "deny"

[profile.dev]
debug = false

"#;

/// Runs all three checks.
pub(crate) fn run() -> Outcome {
    Ok(format!(
        "{}, {}, and {}",
        generated_code::check()?,
        check_readme()?,
        tls_service::check()?
    ))
}

/// A package outside the workspace, which is deleted on drop.
pub(crate) struct Project(Folder);

impl Project {
    /// Creates the package, and points its relaybus dependencies at this checkout.
    pub(crate) fn new(dependencies: &str, program: &str) -> Result<Self, Box<dyn Error>> {
        let folder: Folder = Folder::new("new-user")?;
        let dependencies: String = use_checkout(dependencies, workspace::root())?;
        let manifest: String = format!("{PACKAGE}{dependencies}");
        fs::write(folder.path().join("Cargo.toml"), manifest)?;
        fs::create_dir(folder.path().join("src"))?;
        fs::write(folder.path().join("src/main.rs"), program)?;
        Ok(Self(folder))
    }

    /// Returns the path of the executable, which outlives the project.
    pub(crate) fn build(&self) -> Result<PathBuf, Box<dyn Error>> {
        finished(&mut self.cargo("build"))?;
        Ok(target().join("debug/new-user"))
    }

    fn cargo(&self, verb: &str) -> Command {
        let mut command: Command = workspace::cargo();
        command.args([verb, "--manifest-path"]);
        command.arg(self.0.path().join("Cargo.toml"));
        command.env("CARGO_TARGET_DIR", target());
        command.env("CFLAGS", "-O0 -g0");
        command
    }
}

/// The compiled dependencies are worth keeping.
fn target() -> PathBuf {
    workspace::target().join("checks")
}

/// Runs `cargo check` on the README's Rust blocks as one program, with its TOML block as dependencies.
fn check_readme() -> Outcome {
    let readme = fs::read_to_string(workspace::root().join("README.md"))?;
    let project: Project = Project::new(
        &joined_blocks(&readme, "toml")?,
        &joined_blocks(&readme, "rust")?,
    )?;
    if !child::run(&mut project.cargo("check"))?.status.success() {
        return Err(
            "the README's program does not compile without warnings against the newest dependencies"
                .into(),
        );
    }
    Ok("the README's program compiles without warnings against the newest dependencies".to_owned())
}

/// The contents of all fenced code blocks in `language`.
fn joined_blocks(markdown: &str, language: &str) -> Result<String, Box<dyn Error>> {
    let opens = |line: &str| {
        line.strip_prefix("```")
            .is_some_and(|info| info.split([',', ' ']).next() == Some(language))
    };
    let mut lines = markdown.lines();
    let mut code = String::new();
    while lines.any(opens) {
        let block = lines.by_ref().take_while(|line| !line.starts_with("```"));
        code.extend(block.flat_map(|line| [line, "\n"]));
    }
    if code.is_empty() {
        return Err(format!("the README has no `{language}` code block").into());
    }
    Ok(code)
}

/// Points the relaybus dependencies at `checkout`, whether they name a path or a git repository.
fn use_checkout(dependencies: &str, checkout: &Path) -> Result<String, Box<dyn Error>> {
    let mut rewritten = String::new();
    for line in dependencies.lines() {
        let name = line.split([' ', '=']).next().unwrap_or_default();
        if name.starts_with("relaybus") {
            let (before, after) = ["path = \"", "git = \""]
                .iter()
                .find_map(|key| line.split_once(key))
                .and_then(|(before, rest)| Some((before, rest.split_once('"')?.1)))
                .ok_or_else(|| {
                    format!("the README's dependency `{name}` has no `path` or `git`")
                })?;
            // A JSON string is also a valid TOML string.
            let path = serde_json::to_string(&checkout.join(name))?;
            rewritten.extend([before, "path = ", &path, after]);
        } else {
            rewritten.push_str(line);
        }
        rewritten.push('\n');
    }
    Ok(rewritten)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{joined_blocks, use_checkout};

    #[test]
    fn markdown_code_blocks_in_the_same_language_are_concatenated() {
        let markdown = "```sh\nls\n```\n```rust,no_run\none\ntwo\n```\n```rust\nthree\n```\n";
        assert_eq!(
            joined_blocks(markdown, "rust").unwrap(),
            "one\ntwo\nthree\n"
        );
        assert!(joined_blocks(markdown, "toml").is_err());
    }

    #[test]
    fn only_relaybus_dependencies_are_rewritten_to_local_paths() {
        let dependencies = r#"relaybus = { path = "../relaybus/relaybus" }
relaybus-stores = { git = "https://example.org/relaybus", features = ["postgres"] }
other = { path = "../other" }
"#;
        let expected = r#"relaybus = { path = "/checkout/relaybus" }
relaybus-stores = { path = "/checkout/relaybus-stores", features = ["postgres"] }
other = { path = "../other" }
"#;
        let checkout = Path::new("/checkout");
        assert_eq!(use_checkout(dependencies, checkout).unwrap(), expected);
        assert!(use_checkout("relaybus = \"0.3\"", checkout).is_err());
    }
}
