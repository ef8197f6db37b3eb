//! Selects and opens the store, and formats errors without revealing its password.

use std::sync::Arc;

use relaybus::admin::words::printable;
use relaybus::admin::{Admin, Level};
use relaybus::observe::ErrorInfo;
use relaybus::store::{AnyStore, EventStore};
use relaybus::{Error, Result};
use relaybus_stores::SqliteStore;
use relaybus_stores::sqlite::SqliteStoreBuilder;

use super::arguments::Options;
use super::output::Output;
use super::text::Text;
use crate::outcome::Failure;

enum Place {
    Sqlite(SqliteStoreBuilder),
    #[cfg(feature = "postgres")]
    Postgres(Box<relaybus_stores::postgres::PostgresStoreBuilder>),
    #[cfg(feature = "mongodb")]
    MongoDb(Box<relaybus_stores::mongodb::MongoOptions>, String),
}

/// Opens an existing store, and fails if its tables are missing.
pub(super) async fn admin(options: &Options) -> Result<Admin> {
    verified(open(options).await?, options).await
}

pub(super) async fn verified(store: AnyStore, options: &Options) -> Result<Admin> {
    let admin = admin_over(store, options);
    match admin.verify().await {
        // Missing tables usually mean a wrong address, so advise checking the address before running `setup`.
        Err(Error::Configuration { message, .. }) if is_missing(&message) => {
            let cause: &str = message.split(": call `setup`").next().unwrap_or_default();
            Err(Error::configuration(format!(
                "no store was found ({cause}): check `--store`, `--schema` and `--table-prefix`; only for a new store, run `relaybus setup`"
            )))
        }
        verified => verified.map(|()| admin),
    }
}

fn is_missing(message: &str) -> bool {
    let signs = ["not exist: call", "` has no table ", "are missing"];
    message.contains(": call `setup`")
        && !message.contains("completion history")
        && !message.contains("--timers")
        && signs.iter().any(|sign| message.contains(sign))
}

pub(super) async fn unverified(options: &Options) -> Result<Admin> {
    Ok(admin_over(open(options).await?, options))
}

fn admin_over(store: AnyStore, options: &Options) -> Admin {
    let mut admin = Admin::over(store).hide(&options.hide);
    if options.allow_unknown_handler {
        admin = admin.allow_unknown_handlers();
    }
    also_hidden()
        .iter()
        .fold(admin, |admin, fields| admin.hide(fields.split(',')))
}

/// Collects every `--hide` value and `RELAYBUS_HIDE`. With clap alone, an option after the subcommand replaces
/// the same option before it, so redacting one field would reveal another.
fn also_hidden() -> Vec<String> {
    let words: Vec<_> = std::env::args_os()
        .flat_map(|word| word.into_string())
        .collect();
    let apart = words
        .windows(2)
        .filter(|pair| pair[0] == "--hide")
        .map(|pair| pair[1].as_str());
    let joined = words.iter().filter_map(|word| word.strip_prefix("--hide="));
    apart
        .chain(joined)
        .map(str::to_owned)
        .chain(std::env::var("RELAYBUS_HIDE"))
        .collect()
}

pub(super) fn capped(admin: Admin, read_only: bool) -> Admin {
    admin.at_most(if read_only { Level::Read } else { Level::Act })
}

pub(super) async fn set_up(options: &Options, out: &Output) -> Result<(), Failure> {
    match place(options)? {
        Place::Sqlite(_) => {}
        #[cfg(feature = "postgres")]
        Place::Postgres(builder) => builder.build()?.complete_setup().await?,
        #[cfg(feature = "mongodb")]
        Place::MongoDb(builder, address) => {
            builder.connect(address).await?.complete_setup().await?
        }
    }
    let store = open(options).await?;
    store.setup().await?;
    store.parts().backend.close().await?;
    out.show(
        &serde_json::json!({ "ready": true }),
        Text::of("The tables are ready."),
    )
}

/// The online upgrade as a script for `psql`.
pub(super) fn upgrade_steps(options: &Options) -> Result<String> {
    let place: Place = place(options)?;
    #[cfg(feature = "postgres")]
    if let Place::Postgres(builder) = &place {
        let steps: String = builder.upgrade_steps()?.iter().map(step_script).collect();
        // By default, psql would continue after a failed step, and record the incomplete schema upgrade as done.
        return Ok(format!("\\set ON_ERROR_STOP on\n\n{steps}"));
    }
    drop(place);
    Err(Error::configuration(
        "`--print-steps` is for PostgreSQL only: run `relaybus setup` to upgrade this store",
    ))
}

#[cfg(feature = "postgres")]
fn step_script(step: &relaybus_stores::postgres::UpgradeStep) -> String {
    let (revision, sql) = (step.revision, &step.sql);
    let mut script: String = if step.in_transaction {
        format!("-- Revision {revision}\nBEGIN;\n{sql};\nCOMMIT;\n")
    } else {
        format!("-- Revision {revision}, outside a transaction\n{sql};\n")
    };
    if !step.new_tables.is_empty() {
        let tables: String = step.new_tables.join(", ");
        script +=
            &format!("-- GRANT SELECT, INSERT, UPDATE, DELETE ON {tables} TO your_service_role;\n");
    }
    script + "\n"
}

pub(super) fn schema(options: &Options) -> Result<String> {
    match place(options)? {
        Place::Sqlite(builder) => builder.schema_sql(),
        #[cfg(feature = "postgres")]
        Place::Postgres(builder) => builder.schema_sql(),
        #[cfg(feature = "mongodb")]
        Place::MongoDb(..) => Err(Error::configuration(
            "MongoDB has no SQL to print: omit `--print`",
        )),
    }
}

pub(super) async fn open(options: &Options) -> Result<AnyStore> {
    Ok(match place(options)? {
        Place::Sqlite(builder) => AnyStore::new(Arc::new(builder.build().await?)),
        #[cfg(feature = "postgres")]
        Place::Postgres(builder) => AnyStore::new(Arc::new(builder.build()?)),
        #[cfg(feature = "mongodb")]
        Place::MongoDb(builder, address) => {
            AnyStore::new(Arc::new(builder.connect(address).await?))
        }
    })
}

fn address(options: &Options) -> Option<String> {
    let mut given = options
        .store
        .clone()
        .into_iter()
        .chain(std::env::var("DATABASE_URL"));
    given.find_map(|address| Some(cleaned(&address)).filter(|address| !address.is_empty()))
}

/// Removes the newline and quotes that a `.env` file may leave around a URL, and lowercases the scheme.
fn cleaned(address: &str) -> String {
    if std::path::Path::new(address).is_file() {
        return address.to_owned();
    }
    let address: &str = address.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    let unquoted = |quote: char| address.strip_prefix(quote)?.strip_suffix(quote);
    let address: &str = unquoted('"').or(unquoted('\'')).unwrap_or(address);
    match address.split_once("://") {
        Some((scheme, rest)) => format!("{}://{rest}", scheme.to_lowercase()),
        None => address.to_owned(),
    }
}

/// Whether a `/`, `?` or `#` in the password ends the host early. A part of the password would then be taken for a port.
fn has_broken_login(address: &str) -> bool {
    let rest: &str = address.split_once("://").map_or("", |(_, rest)| rest);
    let (host, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let before_at: Option<&str> = tail.split_once('@').map(|(before, _)| before);
    !host.contains('@')
        && host.contains(':')
        && before_at.is_some_and(|before| !before.contains('='))
}

fn place(options: &Options) -> Result<Place> {
    let address = address(options).ok_or_else(|| {
        Error::configuration(
            "no store was specified: pass `--store`, or set `RELAYBUS_STORE` or `DATABASE_URL`",
        )
    })?;
    if !address.starts_with("sqlite:") && has_broken_login(&address) {
        return Err(Error::configuration(
            "the store URL is ambiguous: percent-encode special characters in the password, such as `%2F` for `/`, and write `%40` for an `@` elsewhere",
        ));
    }
    let (prefix, history) = (&options.table_prefix, options.completion_history);
    let builder = match address.split_once("://").map(|(scheme, _)| scheme) {
        #[cfg(feature = "postgres")]
        Some("postgres" | "postgresql") => {
            // An operator's `search_path` need not be that of the service.
            let default = relaybus_stores::postgres::DEFAULT_SCHEMA;
            let builder = relaybus_stores::PostgresStore::builder(address)
                .schema(options.schema.as_deref().unwrap_or(default));
            return Ok(Place::Postgres(Box::new(
                builder
                    .table_prefix(prefix)
                    .completion_history(history)
                    .scheduling(options.scheduling)
                    .timers(options.timers),
            )));
        }
        #[cfg(feature = "mongodb")]
        Some("mongodb" | "mongodb+srv") => {
            let mut builder = relaybus_stores::mongodb::MongoOptions::new();
            if let Some(database) = &options.schema {
                builder = builder.database(database);
            }
            let builder = builder
                .collection_prefix(prefix)
                .completion_history(history)
                .scheduling(options.scheduling)
                .timers(options.timers);
            return Ok(Place::MongoDb(Box::new(builder), address));
        }
        _ if address.starts_with("sqlite:") => SqliteStore::from_url(&address)?,
        // Errors quote file paths, so reject a path that may be a mistyped URL with a password.
        None if !address.contains(['@', '=']) => SqliteStore::builder(address),
        _ => {
            return Err(Error::configuration(
                "the store URL is not supported: use `sqlite://path`, \
                 or `postgres://` or `mongodb://` in a build with that feature",
            ));
        }
    };
    if options.schema.is_some() {
        return Err(Error::configuration(
            "a SQLite file has no schemas: omit `--schema`",
        ));
    }
    Ok(Place::Sqlite(
        builder
            .table_prefix(prefix)
            .completion_history(history)
            .scheduling(options.scheduling)
            .timers(options.timers),
    ))
}

/// Formats an error with its causes, its code and any advice that is specific to the CLI.
pub(super) fn describe(failure: &Failure) -> String {
    let text = match failure.downcast_ref::<Error>() {
        Some(error) => format!("{} ({})", ErrorInfo::of(error).message, error.code()),
        None => failure.to_string(),
    };
    // The library's errors name features of the database drivers. CLI users need the matching feature of the CLI.
    let features: [(&str, &str); 2] = [
        ("`dns-resolver`", "mongodb-srv"),
        ("a TLS feature", "postgres-tls"),
    ];
    let feature = features.iter().find(|(words, _)| text.contains(words));
    printable(&match feature {
        None if text.contains("is not a known handler") => {
            format!("{text}; for a handler that has never run, add `--allow-unknown-handler`")
        }
        Some((_, feature)) => {
            format!("{text}; for this program, install it with `--features {feature}`")
        }
        None => text,
    })
}
