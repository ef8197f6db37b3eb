//! `cargo relaybus catalog`: checks event catalogs for breaking changes, and exports their schemas.
//!
//! A catalog is a Rust type, so only a program that links it can describe it. Each package with catalogs already
//! has such a program: the test that `relaybus_testing::catalog_snapshots!` generates. This command runs those
//! tests and reads the descriptions that they write (`described`). It then compares them with the committed
//! files or an earlier revision (`check`), writes the files (`update`), or prints the schemas (`export`).

mod described;
mod earlier;
mod revision;
mod show;

use std::fs;
use std::path::{Path, PathBuf};

use relaybus::catalog::schema::{CatalogSnapshot, Comparison, Severity};

use crate::commands::packages::{self, Workspace};
use crate::outcome::{Failure, Outcome};
use described::Described;
use earlier::Earlier;
use show::Checked;

/// The arguments of the command.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Compare each catalog with its committed snapshot, and exit with 1 on a breaking change.
    Check {
        #[command(flatten)]
        which: Which,
        /// Compare with the snapshots at this git revision, such as the last release, instead of the files in
        /// the working tree.
        #[arg(long, value_name = "REVISION")]
        against: Option<String>,
        /// Also fail on changes that must be deployed in a particular order, and on outdated snapshots.
        #[arg(long)]
        strict: bool,
        /// Print one JSON object instead of text.
        #[arg(long)]
        json: bool,
    },
    /// Write the snapshots of new catalogs and of catalogs without breaking changes.
    Update {
        #[command(flatten)]
        which: Which,
        /// Also write the snapshots of catalogs with breaking changes.
        #[arg(long)]
        accept: bool,
    },
    /// Print the schemas of one catalog, or write the schemas of all catalogs to a directory.
    Export {
        /// The output format.
        #[arg(value_enum)]
        format: Format,
        #[command(flatten)]
        which: Which,
        /// Write one file per catalog to this directory.
        #[arg(long, value_name = "FOLDER")]
        out: Option<PathBuf>,
    },
}

/// The catalogs to look at.
#[derive(clap::Args)]
pub(crate) struct Which {
    /// The `Cargo.toml` of the package or workspace. Defaults to the one for the current directory.
    #[arg(long, value_name = "PATH")]
    manifest_path: Option<PathBuf>,
    /// Include only this package's catalogs; may be repeated.
    #[arg(long, short, value_name = "NAME")]
    package: Vec<String>,
    /// Include only the catalog with this name; may be repeated.
    #[arg(long, value_name = "NAME")]
    catalog: Vec<String>,
    /// Extra arguments for `cargo test`, such as `-- --features eu --offline`.
    #[arg(last = true, value_name = "ARGUMENTS")]
    cargo: Vec<String>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Format {
    /// The JSON schema of the whole catalog.
    JsonSchema,
    /// An AsyncAPI 3 document.
    Asyncapi,
    /// The snapshot, as `update` writes it.
    Snapshot,
}

pub(crate) fn run(arguments: &Arguments) -> Result<Outcome, Failure> {
    match &arguments.action {
        Action::Check {
            which,
            against,
            strict,
            json,
        } => check(which, against.as_deref(), *strict, *json),
        Action::Update { which, accept } => update(which, *accept),
        Action::Export { format, which, out } => export(which, *format, out.as_deref()),
    }
}

fn found(which: &Which) -> Result<(Workspace, Vec<Described>), Failure> {
    let workspace = packages::read(which.manifest_path.as_deref())?;
    let mut catalogs = described::run(&workspace, which)?;
    let unknown = which
        .catalog
        .iter()
        .find(|name| catalogs.iter().all(|known| known.catalog != **name));
    if let Some(unknown) = unknown {
        return Err(
            format!("no test declares the catalog `{unknown}`: add it to `relaybus_testing::catalog_snapshots!`").into()
        );
    }
    catalogs.retain(|known| which.catalog.is_empty() || which.catalog.contains(&known.catalog));
    Ok((workspace, catalogs))
}

/// Reads a catalog's snapshot file. Returns `None` if the file does not exist.
fn committed(catalog: &Described) -> Result<Option<String>, Failure> {
    match fs::read_to_string(&catalog.file) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("cannot read `{}`: {error}", catalog.file.display()).into()),
    }
}

/// Whether `text` equals the catalog's current snapshot, ignoring CRLF line endings and a byte order mark.
fn is_same(text: Option<&str>, catalog: &Described) -> bool {
    text.is_some_and(|text| {
        text.trim_start_matches('\u{feff}').replace("\r\n", "\n") == catalog.snapshot
    })
}

fn compared(catalog: &Described, text: &str) -> Result<Comparison, Failure> {
    let said = |error: relaybus::Error| format!("`{}`: {error}", catalog.file.display());
    let now = CatalogSnapshot::parse(&catalog.snapshot).map_err(said)?;
    Ok(CatalogSnapshot::parse(text).map_err(said)?.compare(&now))
}

fn check(
    which: &Which,
    against: Option<&str>,
    strict: bool,
    json: bool,
) -> Result<Outcome, Failure> {
    let (workspace, catalogs) = found(which)?;
    let mut earlier = against
        .map(|revision| Earlier::read(revision, &workspace, &catalogs, which))
        .transpose()?;
    let mut checked = Vec::new();
    for catalog in &catalogs {
        let text = match &mut earlier {
            Some(earlier) => earlier.text_of(catalog)?,
            None => committed(catalog)?,
        };
        let comparison = text
            .as_deref()
            .map(|text| compared(catalog, text))
            .transpose()?;
        checked.push(Checked::new(
            catalog,
            &workspace.root,
            comparison,
            is_same(text.as_deref(), catalog),
            against,
        ));
    }
    let gone = earlier
        .map(|earlier| earlier.gone())
        .transpose()?
        .unwrap_or_default();
    for (catalog, comparison) in &gone {
        checked.push(Checked::new(
            catalog,
            &workspace.root,
            Some(comparison.clone()),
            false,
            against,
        ));
    }
    let fails = |one: &Checked<'_>| match one.comparison.as_ref() {
        Some(comparison) => {
            let worst = comparison.worst();
            let is_behind = against.is_none() && !one.is_same;
            worst == Some(Severity::Breaking)
                || (strict && (worst == Some(Severity::Caution) || is_behind))
        }
        // A missing snapshot fails the check, except with `--against`, where it only means that the catalog is new.
        None => against.is_none(),
    };
    let failing = checked.iter().filter(|one| fails(one)).count();
    if json {
        show::print_json(&checked)?
    } else {
        show::print(&checked, failing)
    }
    Ok(if failing == 0 {
        Outcome::Clean
    } else {
        Outcome::Found
    })
}

fn update(which: &Which, accept: bool) -> Result<Outcome, Failure> {
    let (workspace, catalogs) = found(which)?;
    let (mut refused, mut written) = (Vec::new(), 0);
    for catalog in &catalogs {
        let text = committed(catalog)?;
        let comparison = match &text {
            Some(text) if !accept => Some(compared(catalog, text)?),
            _ => None,
        };
        let is_same = is_same(text.as_deref(), catalog);
        if comparison.as_ref().is_some_and(Comparison::is_breaking) {
            refused.push(Checked::new(
                catalog,
                &workspace.root,
                comparison,
                is_same,
                None,
            ));
        } else if !is_same {
            write(&catalog.file, &catalog.snapshot)?;
            println!("wrote {}", show::relative(&catalog.file, &workspace.root));
            written += 1;
        }
    }
    if refused.is_empty() {
        println!(
            "relaybus catalog: {} of {} written",
            written,
            show::counted(catalogs.len(), "snapshot")
        );
        return Ok(Outcome::Clean);
    }
    show::print(&refused, refused.len());
    println!(
        "snapshots with breaking changes were not written: pass `--accept` to write them once nothing relies on the old schema"
    );
    Ok(Outcome::Found)
}

fn export(which: &Which, format: Format, out: Option<&Path>) -> Result<Outcome, Failure> {
    let (_, catalogs) = found(which)?;
    let text = |catalog: &Described| match format {
        Format::JsonSchema => format!("{:#}\n", catalog.json_schema),
        Format::Asyncapi => format!("{:#}\n", catalog.asyncapi),
        Format::Snapshot => catalog.snapshot.clone(),
    };
    let ending = match format {
        Format::JsonSchema => "schema",
        Format::Asyncapi => "asyncapi",
        Format::Snapshot => "snapshot",
    };
    let twice = catalogs
        .iter()
        .enumerate()
        .find(|(at, one)| catalogs[..*at].iter().any(|it| it.catalog == one.catalog));
    if let (Some(_), Some((_, twice))) = (out, twice) {
        let name = &twice.catalog;
        return Err(format!(
            "several catalogs are named `{name}`, so their files would collide: choose one with `--package`"
        )
        .into());
    }
    match (out, catalogs.as_slice()) {
        (Some(folder), catalogs) => {
            for catalog in catalogs {
                let path = folder.join(format!("{}.{ending}.json", catalog.catalog));
                write(&path, &text(catalog))?;
                println!("wrote {}", path.display());
            }
        }
        (None, [catalog]) => print!("{}", text(catalog)),
        (None, catalogs) => {
            let names: Vec<String> = catalogs
                .iter()
                .map(|catalog| format!("`{}`", catalog.catalog))
                .collect();
            let names = names.join(", ");
            return Err(format!(
                "there are several catalogs, {names}: choose one with `--catalog` or `--package`, or give `--out`"
            )
            .into());
        }
    }
    Ok(Outcome::Clean)
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let cannot = |error: std::io::Error| format!("cannot write `{}`: {error}", path.display());
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).map_err(cannot)?;
    }
    fs::write(path, text).map_err(cannot)?;
    Ok(())
}
