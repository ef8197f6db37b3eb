//! Adds the flags that selected the store to the commands that the CLI suggests, so that they work when pasted.
//!
//! The flags go before the subcommand, because a command can contain `--`.

use std::sync::{PoisonError, RwLock};

use relaybus::admin::words::shell_word;

use super::arguments::Options;

/// The `--store` flag to suggest if the real address may contain a secret. The command fails until the user sets
/// `STORE_URL`, so it cannot run on the wrong store by default.
const SECRET_STORE: &str = r#"--store "${STORE_URL:?set it to your --store}" "#;
/// The URL parameters that are safe to print. Others, such as `sslpassword`, may be secret.
const PUBLIC_PARAMETERS: [&str; 4] = ["mode", "sslmode", "replicaSet", "directConnection"];

/// The flags of the running command, each followed by a space.
static FLAGS: RwLock<String> = RwLock::new(String::new());

/// Records the flags that suggested commands must repeat to select the same store.
pub(super) fn remember(options: &Options) {
    let mut flags = String::new();
    for (name, value, variable, default) in [
        ("store", options.store.as_ref(), "RELAYBUS_STORE", ""),
        ("schema", options.schema.as_ref(), "RELAYBUS_SCHEMA", ""),
        (
            "table-prefix",
            Some(&options.table_prefix),
            "RELAYBUS_TABLE_PREFIX",
            "relaybus_",
        ),
    ] {
        let implied: String = std::env::var(variable).unwrap_or_else(|_| default.to_owned());
        match value.filter(|value| **value != implied) {
            Some(value) if name == "store" && may_contain_secret(value) => flags += SECRET_STORE,
            Some(value) => {
                let separator = if value.starts_with('-') { '=' } else { ' ' };
                // Windows accepts `/` in a path, and its shells do not understand how `shell_word` quotes `\`.
                let value = value.replace(std::path::MAIN_SEPARATOR, "/");
                flags += &format!("--{name}{separator}{} ", shell_word(&value));
            }
            None => {}
        }
    }
    *FLAGS.write().unwrap_or_else(PoisonError::into_inner) = flags;
}

/// Inserts the flags that select the store, such as `--store`, into a suggested `relaybus` command.
pub(super) fn command(line: &str) -> String {
    line.replacen("relaybus ", &program(), 1)
}

/// Inserts the flags that select the store into each `relaybus` command that `text` quotes in backticks.
pub(super) fn in_prose(text: &str) -> String {
    text.replace("`relaybus ", &format!("`{}", program()))
}

fn program() -> String {
    let flags = FLAGS.read().unwrap_or_else(PoisonError::into_inner);
    format!("relaybus {flags}")
}

/// Whether `address` may contain a secret. Checks the raw text, because a malformed URL can contain a password too.
fn may_contain_secret(address: &str) -> bool {
    let rest: &str = address.split_once("://").map_or(address, |(_, rest)| rest);
    let has_password = rest
        .rsplit_once('@')
        .is_some_and(|(login, _)| login.contains(':'));
    let mut parameters = rest
        .split(['?', '&'])
        .filter_map(|pair| pair.rsplit_once('='));
    has_password || parameters.any(|(name, _)| !PUBLIC_PARAMETERS.contains(&name))
}
