//! Lints each published crate without features and with each feature alone, which can fail although the default
//! features compile.

use std::process::Command;

use serde_json::Value;

use crate::Outcome;
use crate::test_command::finished;
use crate::workspace::{cargo, metadata, packages};

/// Checks that no build depends on a database client that it has not enabled, and that plain `cargo test` enables every
/// feature of the core.
pub(crate) fn check_dependencies() -> Outcome {
    let postgres_only: &str = "--package relaybus-stores --no-default-features \
        --features deadpool-postgres-0_15,diesel-2,diesel-async-0_10,sea-orm-2,sqlx-0_8 \
        --features deadpool-postgres-0_14,diesel-async-0_9,sea-orm-1 --edges no-dev";
    require_absent(postgres_only, &["libsqlite3-sys"])?;
    // Without arguments, these are the packages of plain `cargo test`.
    require_absent("", &["diesel", "sea-orm", "tokio-postgres"])?;
    require_every_core_feature()
}

pub(crate) fn lint() -> Outcome {
    // Skip building librdkafka for each feature set, because linting links nothing.
    let host: String = finished(Command::new("rustc").args(["--print", "host-tuple"]))?;
    let config: String = format!("target.{host}.rdkafka.rustc-link-lib=[]");
    let metadata: Value = metadata(&["--no-deps"])?;
    let published = packages(&metadata)
        .iter()
        .filter(|package| package["publish"].is_null());
    let choices: Vec<Choice> = published.flat_map(choices).collect();
    for choice in &choices {
        println!(
            "--- {} with {}",
            choice.package,
            choice.feature.as_deref().unwrap_or("no feature")
        );
        let mut command: Command = cargo();
        command.args(["clippy", "--config", &config, "--package", &choice.package]);
        command.args(["--no-default-features", "--no-deps"]);
        if let Some(feature) = &choice.feature {
            command.args(["--features", feature]);
        }
        finished(command.args(["--", "-D", "warnings"]))?;
    }
    Ok(format!("{} choices of features", choices.len()))
}

/// Only plain `cargo test` runs the core's tests, so the tests of a feature that it lacks would run nowhere.
fn require_every_core_feature() -> Outcome {
    let roots: &str = "--depth 0 --format {p}:{f}";
    let core: String = tree(&format!("{roots} --package relaybus --all-features"))?;
    if tree(roots)?.lines().any(|line| line == core.trim()) {
        return Ok(String::new());
    }
    Err("plain `cargo test` lacks a feature of `relaybus`: enable it in a default member".into())
}

/// The output of `cargo tree`.
fn tree(arguments: &str) -> Outcome {
    let mut command = cargo();
    command.args(["tree", "--prefix", "none"]);
    let output = command.args(arguments.split_whitespace()).output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Fails if the build that `arguments` select depends on one of `packages`.
fn require_absent(arguments: &str, packages: &[&str]) -> Outcome {
    let tree: String = tree(arguments)?;
    let mut names = tree.lines().filter_map(|line| line.split(' ').next());
    match names.find(|name| packages.contains(name)) {
        Some(name) => Err(format!("`cargo tree {arguments}` must not contain `{name}`").into()),
        None => Ok(String::new()),
    }
}

/// A package with one feature on, or none.
#[derive(Debug, PartialEq, Eq)]
struct Choice {
    package: String,
    feature: Option<String>,
}

/// The feature sets with which to lint a package from `cargo metadata`. Features that start with `_` are internal.
fn choices(package: &Value) -> Vec<Choice> {
    let name = package["name"].as_str().unwrap_or_default();
    let features = package["features"]
        .as_object()
        .into_iter()
        .flat_map(|features| features.keys());
    let features: Vec<&String> = features
        .filter(|name| *name != "default" && !name.starts_with('_'))
        .collect();
    if features.is_empty() {
        return Vec::new();
    }
    let each = features.into_iter().map(|feature| match feature.as_str() {
        // This feature does not compile without a bson version, so select one.
        "mongodb-any-bson" => Some("_bson-2".to_owned()),
        _ => Some(feature.clone()),
    });
    let choice = |feature| Choice {
        package: name.to_owned(),
        feature,
    };
    std::iter::once(None).chain(each).map(choice).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::choices;

    #[test]
    fn a_package_is_linted_without_features_and_with_each_feature_alone() {
        let package = json!({ "name": "stores", "features": { "default": ["sqlite"], "postgres": [], "sqlite": [], "_x": [] } });
        let tried: Vec<_> = choices(&package)
            .into_iter()
            .map(|choice| choice.feature)
            .collect();
        assert_eq!(
            tried,
            [None, Some("postgres".to_owned()), Some("sqlite".to_owned())]
        );
    }

    #[test]
    fn a_package_without_features_is_skipped() {
        assert!(choices(&json!({ "name": "bus", "features": {} })).is_empty());
        assert!(choices(&json!({ "name": "bus", "features": { "default": [] } })).is_empty());
    }
}
