//! Snapshot tests for catalogs, which compare each catalog with a committed snapshot file. Requires the `schema`
//! feature.

use std::ffi::OsStr;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use relaybus::catalog::schema::{AsyncApi, CatalogSnapshot, DescribedCatalog, decoding_problems};
use serde_json::json;

/// What to do with the files: `update` or `accept`; nothing compares.
const MODE: &str = "RELAYBUS_CATALOGS";
/// The folder into which `cargo relaybus catalog` has the catalogs written; nothing
/// is compared then.
const REPORT: &str = "RELAYBUS_CATALOG_REPORT";

/// Generates a test named `catalog_snapshots` that checks catalogs for breaking changes, by comparing them with
/// committed snapshot files.
///
/// Invoke the macro in `tests/catalogs.rs` of the package that defines the catalogs, or in a test module:
///
/// ```
/// # #[derive(relaybus::Event, serde::Serialize, serde::Deserialize, schemars::JsonSchema)] #[event("order.placed.v1")]
/// # struct OrderPlaced {}
/// # #[relaybus::catalog(schema)] enum OrderEvents { OrderPlaced(OrderPlaced) }
/// relaybus_testing::catalog_snapshots! {
///     strict,
///     OrderEvents => "schemas/orders.json",
/// }
/// ```
///
/// Snapshot paths are relative to the package's directory. The generated test fails on a breaking change and reports
/// who is affected. See [`CatalogSnapshot::compare`](relaybus::catalog::schema::CatalogSnapshot::compare) for the
/// compatibility rules. With `strict`, the test also fails in these cases, and without it prints a warning:
///
/// - The snapshot is out of date. A new event or field is protected only after it has been recorded.
/// - An event cannot decode its own output, or requires a field that its schema calls optional.
///
/// To create or update the snapshot files:
///
/// - `RELAYBUS_CATALOGS=update cargo test catalog_snapshots` creates missing snapshots and records non-breaking
///   changes.
/// - `RELAYBUS_CATALOGS=accept cargo test catalog_snapshots` records all changes, including breaking ones.
///
/// The `cargo relaybus catalog check|update|export` commands of `relaybus-cli` check, update or export the catalog
/// snapshots of a whole workspace. They run the tests whose names contain `catalog_snapshots`, so they see the catalogs
/// exactly as your build compiles them, with the same Cargo features.
#[macro_export]
macro_rules! catalog_snapshots {
    (strict, $($catalog:ty => $file:expr),+ $(,)?) => {
        $crate::catalog_snapshots!(@test check_catalog_snapshot_strictly $($catalog => $file),+);
    };
    (@test $check:ident $($catalog:ty => $file:expr),+) => {
        #[test]
        fn catalog_snapshots() {
            let problems: ::std::vec::Vec<::std::string::String> = [
                $($crate::$check::<$catalog>($file)),+
            ].into_iter().filter_map(::std::result::Result::err).collect();
            ::std::assert!(problems.is_empty(), "{}", problems.join("\n\n"));
        }
    };
    ($($catalog:ty => $file:expr),+ $(,)?) => {
        $crate::catalog_snapshots!(@test check_catalog_snapshot $($catalog => $file),+);
    };
}

/// Compares an event catalog with its snapshot file to detect breaking changes. Call this function from your own test,
/// as an alternative to [`catalog_snapshots!`](crate::catalog_snapshots). Include `catalog_snapshots` in the test's
/// name, so that `cargo relaybus catalog` finds the test.
///
/// # Errors
/// Returns a human-readable message if the file is missing or is not a valid snapshot, or if the catalog has a breaking
/// change.
pub fn check_catalog_snapshot<C: DescribedCatalog>(file: impl AsRef<Path>) -> Result<(), String> {
    run::<C>(file.as_ref(), Form::Lenient)
}

/// The `strict` form of [`check_catalog_snapshot`]. Used by generated code.
#[doc(hidden)]
pub fn check_catalog_snapshot_strictly<C: DescribedCatalog>(
    file: impl AsRef<Path>,
) -> Result<(), String> {
    run::<C>(file.as_ref(), Form::Strict)
}

/// Decides whether a problem other than a breaking change fails the test.
#[derive(Clone, Copy)]
enum Form {
    Lenient,
    Strict,
}

impl Form {
    fn report(self, problem: String) -> Result<(), String> {
        match self {
            Self::Strict => Err(problem),
            Self::Lenient => {
                // The test harness hides what a passing test prints with `eprintln!`.
                let _ = writeln!(std::io::stderr(), "warning: {problem}");
                Ok(())
            }
        }
    }
}

fn run<C: DescribedCatalog>(file: &Path, form: Form) -> Result<(), String> {
    check_decoding::<C>(form)?;
    let now = CatalogSnapshot::of::<C>();
    if let Some(folder) = std::env::var_os(REPORT) {
        return report::<C>(&PathBuf::from(folder), file, &now);
    }
    check(file, &now, std::env::var_os(MODE).as_deref(), form)
}

fn check_decoding<C: DescribedCatalog>(form: Form) -> Result<(), String> {
    let problems = decoding_problems::<C>();
    if problems.is_empty() {
        return Ok(());
    }
    form.report(format!(
        "the catalog `{}` has events that can fail to decode:\n{}",
        C::NAME,
        problems.join("\n")
    ))
}

fn check(
    file: &Path,
    now: &CatalogSnapshot,
    mode: Option<&OsStr>,
    form: Form,
) -> Result<(), String> {
    let (may_write, accepts) = match mode.and_then(OsStr::to_str) {
        None | Some("") => (false, false),
        Some("update") => (true, false),
        Some("accept") => (true, true),
        Some(other) => {
            return Err(format!(
                "`{MODE}` is `{other}`: set it to `update` or `accept`, or unset it"
            ));
        }
    };
    let (name, shown) = (&now.catalog, file.display());
    let committed = match std::fs::read_to_string(file) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return if may_write {
                write(file, now)
            } else {
                Err(missing(name, file))
            };
        }
        Err(error) => return Err(format!("cannot read `{shown}`: {error}")),
    };
    if accepts {
        return write(file, now);
    }
    let comparison = CatalogSnapshot::parse(&committed)
        .map_err(|error| format!("`{shown}`: {error}"))?
        .compare(now);
    if comparison.is_breaking() {
        return Err(format!(
            "the catalog `{name}` has breaking changes compared with `{shown}`:\n\n{comparison}\n\nUndo the \
             change, or add a new event type next to the old one. If nothing relies on the old contract any \
             more, accept the change: `{MODE}=accept cargo test catalog_snapshots`, or \
             `cargo relaybus catalog update --accept`"
        ));
    }
    if may_write {
        return write(file, now);
    }
    if committed
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n")
        == now.to_text()
    {
        return Ok(());
    }
    form.report(format!(
        "the snapshot `{shown}` of the catalog `{name}` is out of date: record the changes with \
         `{MODE}=update cargo test catalog_snapshots`, or with `cargo relaybus catalog update`\n{comparison}"
    ))
}

fn missing(name: &str, file: &Path) -> String {
    format!(
        "the catalog `{name}` has no snapshot `{}` yet: write it with `{MODE}=update cargo test catalog_snapshots`, or with \
         `cargo relaybus catalog update`, and commit it",
        file.display()
    )
}

fn write(file: &Path, now: &CatalogSnapshot) -> Result<(), String> {
    let cannot = |error: std::io::Error| format!("cannot write `{}`: {error}", file.display());
    if let Some(folder) = file.parent() {
        std::fs::create_dir_all(folder).map_err(cannot)?;
    }
    std::fs::write(file, now.to_text()).map_err(cannot)
}

/// Tells `cargo relaybus catalog` what there is.
fn report<C: DescribedCatalog>(
    folder: &Path,
    file: &Path,
    now: &CatalogSnapshot,
) -> Result<(), String> {
    static NUMBER: AtomicUsize = AtomicUsize::new(0);
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let version = variable("CARGO_PKG_VERSION");
    let file = std::path::absolute(file)
        .map_err(|error| format!("`{}` is not a valid path: {error}", file.display()))?;
    let report = json!({
        "package": variable("CARGO_PKG_NAME"),
        "catalog": now.catalog,
        "file": file,
        "snapshot": now.to_text(),
        "jsonSchema": C::json_schema(),
        "asyncapi": AsyncApi::of_catalog::<C>(if version.is_empty() { "0.0.0" } else { &version }).to_json(),
    });
    let name = format!(
        "{}-{}.json",
        std::process::id(),
        NUMBER.fetch_add(1, Ordering::Relaxed)
    );
    let path = folder.join(name);
    std::fs::write(&path, report.to_string())
        .map_err(|error| format!("cannot write `{}`: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use relaybus::{Event, catalog};
    use schemars::JsonSchema;
    use serde::{Deserialize, Serialize};

    use super::*;

    mod before {
        use super::{Deserialize, Event, JsonSchema, Serialize, catalog};

        #[derive(Event, Serialize, Deserialize, JsonSchema)]
        #[event("order.placed.v1")]
        pub(super) struct OrderPlaced {
            id: String,
        }

        #[catalog(schema)]
        pub(super) enum Orders {
            OrderPlaced(OrderPlaced),
        }
    }

    mod after {
        use super::{Deserialize, Event, JsonSchema, Serialize, catalog};

        #[derive(Event, Serialize, Deserialize, JsonSchema)]
        #[event("order.placed.v1")]
        pub(super) struct OrderPlaced {
            id: String,
            note: Option<String>,
        }

        #[catalog(schema)]
        pub(super) enum Orders {
            OrderPlaced(OrderPlaced),
        }
    }

    #[derive(Event, Serialize, Deserialize, JsonSchema)]
    #[event("order.tagged.v1")]
    struct OrderTagged {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        tags: Vec<String>,
    }

    #[catalog(schema)]
    enum Undecodable {
        OrderTagged(OrderTagged),
    }

    fn check(file: &Path, now: &CatalogSnapshot, mode: Option<&OsStr>) -> Result<(), String> {
        super::check(file, now, mode, Form::Lenient)
    }

    /// A folder of this test's own, deleted at its end.
    struct Folder(PathBuf);

    impl Folder {
        fn new(name: &str) -> Self {
            Self(
                std::env::temp_dir()
                    .join(format!("relaybus-catalogs-{name}-{}", std::process::id())),
            )
        }
        fn file(&self) -> PathBuf {
            self.0.join("schemas/orders.json")
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn a_file_is_written_on_request_and_compared_otherwise() {
        let (folder, before) = (
            Folder::new("written"),
            CatalogSnapshot::of::<before::Orders>(),
        );
        let file = folder.file();
        let missing = check(&file, &before, None).unwrap_err();
        assert!(
            missing.contains("has no snapshot") && !file.exists(),
            "{missing}"
        );
        check(&file, &before, Some("update".as_ref())).unwrap();
        check(&file, &before, None).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), before.to_text());
    }

    #[test]
    fn a_compatible_change_passes_and_is_written_by_an_update() {
        let folder = Folder::new("compatible");
        let (file, before, after) = (
            folder.file(),
            CatalogSnapshot::of::<before::Orders>(),
            CatalogSnapshot::of::<after::Orders>(),
        );
        check(&file, &before, Some("update".as_ref())).unwrap();
        check(&file, &after, None).unwrap();
        assert_eq!(
            std::fs::read_to_string(&file).unwrap(),
            before.to_text(),
            "a comparison writes nothing"
        );
        check(&file, &after, Some("update".as_ref())).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), after.to_text());
    }

    #[test]
    fn the_strict_form_fails_until_a_compatible_change_is_recorded() {
        let folder = Folder::new("strict");
        let (file, after) = (folder.file(), CatalogSnapshot::of::<after::Orders>());
        write(&file, &CatalogSnapshot::of::<before::Orders>()).unwrap();
        let error = super::check(&file, &after, None, Form::Strict).unwrap_err();
        assert!(
            error.contains("is out of date") && error.contains("`note` was added"),
            "{error}"
        );
        super::check(&file, &after, Some("update".as_ref()), Form::Strict).unwrap();
        super::check(&file, &after, None, Form::Strict).unwrap();

        let from_windows = format!("\u{feff}{}", after.to_text().replace('\n', "\r\n"));
        std::fs::write(&file, from_windows).unwrap();
        super::check(&file, &after, None, Form::Strict).unwrap();
    }

    #[test]
    fn only_the_strict_form_fails_on_an_undecodable_event() {
        let folder = Folder::new("undecodable");
        let mut empty = CatalogSnapshot::of::<Undecodable>();
        empty.events.clear();
        write(&folder.file(), &empty).unwrap();
        let now = CatalogSnapshot::of::<Undecodable>();
        check_decoding::<Undecodable>(Form::Lenient).unwrap();
        check(&folder.file(), &now, None).unwrap();
        let error = check_catalog_snapshot_strictly::<Undecodable>(folder.file()).unwrap_err();
        assert!(error.contains("`tags`"), "{error}");
    }

    #[test]
    fn the_warnings_of_a_passing_test_are_visible() {
        let output = std::process::Command::new(std::env::current_exe().unwrap())
            .arg("only_the_strict_form_fails_on_an_undecodable_event")
            .env_remove("RUST_TEST_NOCAPTURE")
            .output()
            .unwrap();
        let warnings = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success());
        assert!(
            warnings.contains("can fail to decode") && warnings.contains("is out of date"),
            "{warnings}"
        );
    }

    #[test]
    fn a_breaking_change_fails_until_it_is_accepted() {
        let folder = Folder::new("breaking");
        let (file, before, after) = (
            folder.file(),
            CatalogSnapshot::of::<before::Orders>(),
            CatalogSnapshot::of::<after::Orders>(),
        );
        check(&file, &after, Some("update".as_ref())).unwrap();
        for mode in [None, Some("update".as_ref())] {
            let error = check(&file, &before, mode).unwrap_err();
            assert!(
                error.contains(
                    "breaking: OrderPlaced (order.placed.v1): the field `note` was removed"
                ),
                "{error}"
            );
        }
        assert_eq!(std::fs::read_to_string(&file).unwrap(), after.to_text());
        check(&file, &before, Some("accept".as_ref())).unwrap();
        check(&file, &before, None).unwrap();
    }

    #[test]
    fn what_is_no_snapshot_and_no_mode_is_refused() {
        let (folder, before) = (
            Folder::new("refused"),
            CatalogSnapshot::of::<before::Orders>(),
        );
        let file = folder.file();
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, "{}").unwrap();
        assert!(
            check(&file, &before, None)
                .unwrap_err()
                .contains("this is not a valid catalog snapshot")
        );
        let error = check(&file, &before, Some("write".as_ref())).unwrap_err();
        assert_eq!(
            error,
            "`RELAYBUS_CATALOGS` is `write`: set it to `update` or `accept`, or unset it"
        );
    }
}
