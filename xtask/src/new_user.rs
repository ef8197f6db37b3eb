//! `cargo xtask new-user`: checks the README's program the way a new user builds it.
//!
//! The project lives outside the workspace and has no lock file, so Cargo resolves the newest
//! version of every dependency. Warnings are errors, because a dependency's macros can cause
//! warnings in a user's crate that our own lock file hides.

use std::error::Error;
use std::fs;
use std::path::Path;

use relaybus_servers::Folder;

use crate::{Outcome, child, workspace};

/// The start of the manifest. The README supplies the dependencies.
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

/// Runs `cargo check` on the README's first Rust block, with its first TOML block as dependencies.
///
/// # Errors
///
/// When the README lacks one of the blocks, or the program has an error or a warning.
pub(crate) fn run() -> Outcome {
    let readme = fs::read_to_string(workspace::root().join("README.md"))?;
    let project = Folder::new("new-user")?;
    let manifest = project.path().join("Cargo.toml");
    let dependencies = use_checkout(&first_block(&readme, "toml")?, workspace::root())?;
    fs::write(&manifest, format!("{PACKAGE}{dependencies}"))?;
    fs::create_dir(project.path().join("src"))?;
    fs::write(
        project.path().join("src/main.rs"),
        first_block(&readme, "rust")?,
    )?;

    let mut command = workspace::cargo();
    command.args(["check", "--manifest-path"]).arg(&manifest);
    if std::env::var_os("CARGO_TARGET_DIR").is_none() {
        // The project is deleted afterwards, but the compiled dependencies are worth keeping.
        command.env("CARGO_TARGET_DIR", workspace::target().join("checks"));
    }
    if !child::run(&mut command)?.status.success() {
        return Err(
            "the README's program does not compile without warnings against the newest dependencies"
                .into(),
        );
    }
    Ok("the README's program compiles without warnings against the newest dependencies".to_owned())
}

/// The contents of the first fenced code block in `language`.
fn first_block(markdown: &str, language: &str) -> Result<String, Box<dyn Error>> {
    let opens = |line: &str| {
        line.strip_prefix("```")
            .is_some_and(|info| info.split([',', ' ']).next() == Some(language))
    };
    let block: String = markdown
        .lines()
        .skip_while(|line| !opens(line))
        .skip(1)
        .take_while(|line| !line.starts_with("```"))
        .flat_map(|line| [line, "\n"])
        .collect();
    if block.is_empty() {
        return Err(format!("the README has no `{language}` code block").into());
    }
    Ok(block)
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

    use super::{first_block, use_checkout};

    #[test]
    fn the_first_block_of_a_language_is_extracted() {
        let markdown = "```sh\nls\n```\n```rust,no_run\none\ntwo\n```\n```rust\nthree\n```\n";
        assert_eq!(first_block(markdown, "rust").unwrap(), "one\ntwo\n");
        assert!(first_block(markdown, "toml").is_err());
    }

    #[test]
    fn only_relaybus_dependencies_point_at_the_checkout() {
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
