//! `cargo relaybus lint`: finds external calls and detached publishes inside transactions, across whole crates.
//!
//! The macros see only one function and its file. This command reads all files of a target, and follows the calls from
//! every transaction through the target's functions and methods (`reach`). It prints each `Finding` in the style of a
//! compiler error (`show`), or as JSON.

mod allow;
mod reach;
mod show;
mod sources;

use std::path::PathBuf;

use serde::Serialize;

use crate::commands::packages::{self, Package};
use crate::outcome::{Failure, Outcome};
use sources::Sources;

/// The arguments of the command.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The `Cargo.toml` of the package or workspace. Defaults to the one for the current directory.
    #[arg(long, value_name = "PATH")]
    manifest_path: Option<PathBuf>,
    /// Check only this package of the workspace; may be repeated.
    #[arg(long, short, value_name = "NAME")]
    package: Vec<String>,
    /// Also check tests and benchmarks.
    #[arg(long)]
    all_targets: bool,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
}

/// A rule of the lint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Rule {
    /// A call to another service inside a transaction.
    ExternalCall,
    /// An event that is published in a separate transaction, although the current transaction is in scope.
    PublishDetached,
    /// An allow attribute or comment that gives no reason.
    MissingReason,
}

impl Rule {
    fn name(self) -> &'static str {
        match self {
            Self::ExternalCall => "external_call",
            Self::PublishDetached => "publish_detached",
            Self::MissingReason => "missing_reason",
        }
    }
}

/// A range in a source file. Lines and columns start at 1, and columns count characters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub(crate) struct Place {
    /// The file's path, relative to the workspace root.
    pub(crate) file: String,
    pub(crate) line: usize,
    pub(crate) column: usize,
    pub(crate) end_line: usize,
    pub(crate) end_column: usize,
}

/// A violation of a lint rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Finding {
    #[serde(flatten)]
    pub(crate) place: Place,
    pub(crate) rule: Rule,
    pub(crate) message: String,
    /// The call chain from the transaction to the function that contains the violation.
    pub(crate) path: Vec<Step>,
    /// Advice on fixing the violation.
    pub(crate) help: Vec<String>,
}

/// One step in the call chain from a transaction to a finding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Step {
    pub(crate) text: String,
    #[serde(flatten)]
    pub(crate) place: Place,
}

#[derive(Serialize)]
struct Report<'a> {
    findings: &'a [Finding],
    packages: usize,
    files: usize,
    transactions: usize,
}

pub(crate) fn run(arguments: &Arguments) -> Result<Outcome, Failure> {
    let workspace = packages::read(arguments.manifest_path.as_deref())?;
    let packages: Vec<&Package> = workspace.named(&arguments.package)?;
    let (mut findings, mut files, mut transactions) = (Vec::new(), 0, 0);
    for package in &packages {
        for target in package
            .targets
            .iter()
            .filter(|target| !target.is("custom-build"))
            .filter(|target| arguments.all_targets || !(target.is("test") || target.is("bench")))
        {
            let sources = Sources::read(target, package, &workspace.root, arguments.all_targets)?;
            let (found, started) = reach::findings(&sources);
            findings.extend(found);
            files += sources.len();
            transactions += started;
        }
    }
    // A file that several targets share is reported once.
    findings.sort();
    findings.dedup();
    let report = Report {
        findings: &findings,
        packages: packages.len(),
        files,
        transactions,
    };
    if arguments.json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        show::print(&report, &workspace.root)?;
    }
    Ok(if findings.is_empty() {
        Outcome::Clean
    } else {
        Outcome::Found
    })
}
