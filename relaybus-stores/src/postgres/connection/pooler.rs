//! Detects a connection pooler, such as PgBouncer, between the store and the server.
//!
//! A pooler in transaction mode may run each transaction on a different server session, which breaks everything
//! that depends on session state. Startup settings are dropped or rejected, a prepared statement may be missing or
//! belong to another client, and notifications are never delivered. The store probes for a pooler once, before its
//! first statement, and then avoids the features that would not work.
//!
//! - *Settings.* The probe sends a dummy setting at connection startup. If the setting does not reach the server,
//!   there is a pooler. The store then wraps each statement and its settings in a transaction, because even an
//!   unprepared statement is sent in two parts, which could reach different sessions.
//! - *Sessions.* The pooler is in transaction mode if two open connections share a server session, or if one
//!   connection's session changes.
//! - *Prepared statements.* A pooler that supports them gives them its own names, which are visible in the server's
//!   list of prepared statements.
//!
//! If a pooler is introduced later, the first prepared statement that reaches the wrong session fails once. The
//! store then stops preparing statements.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{ConnectOptions, Connection, Row};
use tokio::sync::OnceCell;

use super::read_only::ReadOnly;
use crate::postgres::background::{SERVER_TIMEOUT, timed_out, within};
use crate::postgres::error::sqlstate;

/// The dummy setting that the probe sends at connection startup, to see whether startup settings reach the server.
const MARK: &str = "relaybus.arrived";
/// How many rounds of queries check whether two connections each keep their own server session.
const LOOKS: usize = 4;
/// Returns its own name in the server's list of prepared statements, which shows whether a pooler has renamed it.
const NAMES: &str = "SELECT name FROM pg_prepared_statements WHERE statement LIKE 'SELECT name FROM pg_prepared_statements%'";
/// The prefix of the names that sqlx gives to prepared statements.
const OURS: &str = "sqlx_s_";

/// Which features of a server session work on the store's connections. A pooler may break any of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reach {
    /// Whether settings that are sent at connection startup reach the server, and last as long as the connection.
    pub(crate) settings: bool,
    /// Whether statements are prepared once per connection and then reused.
    pub(crate) prepared: bool,
    /// Whether `LISTEN` works, which requires that each connection keeps its server session.
    pub(crate) listens: bool,
}

impl Reach {
    const DIRECT: Self = Self {
        settings: true,
        prepared: true,
        listens: true,
    };
}

/// What the server supports.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Server {
    /// The major version, or 0 if it is unknown.
    pub(crate) version: u32,
    /// Whether it accepts `client_connection_check_interval`, which depends on its version and its operating system.
    pub(crate) checks_client: bool,
}

impl Server {
    async fn behind(connection: &mut PgConnection) -> Self {
        let check = "SELECT set_config(name, '250ms', true) FROM pg_settings WHERE name = 'client_connection_check_interval'";
        let accepted = sqlx::raw_sql(check).fetch_all(&mut *connection).await;
        Self {
            version: connection.server_version_num().unwrap_or(0) / 10_000,
            checks_client: accepted.is_ok_and(|rows| !rows.is_empty()),
        }
    }
}

/// What the store knows about the server and any pooler in front of it. All of the store's connections share it.
#[derive(Debug)]
pub(crate) struct Way {
    /// Whether the application has enabled prepared statements.
    wanted: bool,
    found: OnceCell<(Reach, Server)>,
    /// Set when an error shows that a pooler loses prepared statements. It overrides the result of the probe.
    given_up: AtomicBool,
    /// Counts the connections that the store has opened for writing. See [`Way::opened`].
    opened: AtomicU64,
    /// Whether row-level security applied to the store's tables at the last check.
    has_row_security: AtomicBool,
    pub(crate) read_only: ReadOnly,
    /// Whether the store's pools close each connection after its use.
    pub(crate) keeps_none: AtomicBool,
}

impl Way {
    pub(crate) fn new(prepared: bool) -> Self {
        Self {
            wanted: prepared,
            found: OnceCell::new(),
            given_up: AtomicBool::new(false),
            opened: AtomicU64::new(0),
            has_row_security: AtomicBool::new(false),
            read_only: ReadOnly::default(),
            keeps_none: AtomicBool::new(false),
        }
    }

    /// Returns which session features work. Until the probe has run, it assumes that neither startup settings nor
    /// prepared statements do.
    pub(crate) fn reach(&self) -> Reach {
        let found = self.found.get().map(|(reach, _)| *reach);
        let found = found.unwrap_or(Reach {
            settings: false,
            prepared: false,
            listens: true,
        });
        let given_up = self.given_up.load(Ordering::Relaxed);
        Reach {
            prepared: found.prepared && !given_up,
            settings: found.settings && !given_up,
            ..found
        }
    }

    pub(crate) fn server(&self) -> Server {
        self.found
            .get()
            .map(|(_, server)| *server)
            .unwrap_or_default()
    }

    /// Counts a new connection. Call this before sending anything on it. Connections to a pooler in transaction mode
    /// are not counted, because they do not show whether the server has changed.
    pub(crate) fn note_opened(&self) {
        if self.reach().listens {
            self.opened.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// How many connections the store has opened for writing. A new connection may lead to a restored or replaced
    /// server, so data that was cached at a lower count may be stale.
    pub(crate) fn opened(&self) -> u64 {
        self.opened.load(Ordering::Acquire)
    }

    pub(crate) fn set_row_security(&self, applies: bool) {
        self.has_row_security.store(applies, Ordering::Relaxed);
    }

    pub(crate) fn has_row_security(&self) -> bool {
        self.has_row_security.load(Ordering::Relaxed)
    }

    /// The value of the setting `row_security` for sessions: see the module `row_security`.
    pub(crate) fn row_security(&self) -> &'static str {
        if self.has_row_security() { "on" } else { "off" }
    }

    pub(crate) fn is_known(&self) -> bool {
        self.found.initialized()
    }

    /// Probes for a pooler, unless that has already been done. It calls `found` with the result before any other task
    /// can see it.
    ///
    /// # Errors
    /// When the server cannot be reached.
    pub(crate) async fn look(
        &self,
        options: &PgConnectOptions,
        found: impl FnOnce(Reach),
    ) -> Result<(), sqlx::Error> {
        let look = async {
            let (mut reach, server) = look(options).await?;
            if self.wanted && !reach.prepared {
                warn();
            }
            reach.prepared &= self.wanted;
            found(reach);
            Ok::<_, sqlx::Error>((reach, server))
        };
        self.found.get_or_try_init(|| look).await.map(|_| ())
    }

    /// Inspects an error for signs of a read-only connection or of lost prepared statements. In the latter case, it
    /// turns prepared statements off and returns `true`.
    pub(crate) fn note(&self, error: &sqlx::Error) -> bool {
        self.read_only.note(error);
        let lost = self.reach().prepared && loses_statements(error);
        if lost && !self.given_up.swap(true, Ordering::Relaxed) {
            warn();
        }
        lost
    }
}

fn warn() {
    tracing::warn!(
        "the connection does not support prepared statements, as with PgBouncer before 1.21 in transaction mode, so they are now disabled: \
         set `prepared_statements(false)` on the store, or `max_prepared_statements` on the pooler"
    );
}

/// Whether the error shows that a prepared statement is missing, already exists, or belongs to another client.
fn loses_statements(error: &sqlx::Error) -> bool {
    sqlstate(error).is_some_and(|code| matches!(&*code, "26000" | "42P05" | "08P01"))
}

/// Whether a connection was rejected because of the settings in its startup message.
fn refuses_settings(error: &sqlx::Error) -> bool {
    sqlstate(error).is_some_and(|code| matches!(&*code, "08P01" | "0A000"))
}

async fn connect(options: &PgConnectOptions) -> Result<PgConnection, sqlx::Error> {
    within(SERVER_TIMEOUT, options.connect())
        .await
        .unwrap_or_else(timed_out)
}

/// Runs the probe: detects which session features work, and what the server supports.
async fn look(options: &PgConnectOptions) -> Result<(Reach, Server), sqlx::Error> {
    match connect(&options.clone().options([(MARK, "on")])).await {
        Ok(mut connection) => {
            let mark = sqlx::raw_sql("SELECT current_setting('relaybus.arrived', true)");
            let arrived: Option<String> = mark.fetch_one(&mut connection).await?.try_get(0)?;
            let server = Server::behind(&mut connection).await;
            // If the graceful close fails, the connection is dropped, which closes it too.
            let _ = connection.close().await;
            if arrived.as_deref() == Some("on") {
                return Ok((Reach::DIRECT, server));
            }
        }
        Err(error) if refuses_settings(&error) => {}
        Err(error) => return Err(error),
    }
    let options = plain(options.clone());
    let (keeps, server) = keeps_sessions(&options).await?;
    if keeps {
        return Ok((
            Reach {
                settings: false,
                ..Reach::DIRECT
            },
            server,
        ));
    }
    tracing::info!(
        "detected a connection pooler in transaction mode, which does not deliver notifications: events from other processes are only found by polling"
    );
    Ok((
        Reach {
            settings: false,
            prepared: names_statements(&options).await?,
            listens: false,
        },
        server,
    ))
}

/// Adapts the connect options of an internal connection to the result of the probe. It adds `settings` if startup
/// settings work, and disables the statement cache if prepared statements do not.
pub(crate) fn reached(
    options: PgConnectOptions,
    reach: Reach,
    settings: &[(&str, &str)],
) -> PgConnectOptions {
    let options = if reach.settings {
        options.options(settings.iter().copied())
    } else {
        plain(options)
    };
    if reach.prepared {
        options
    } else {
        options.statement_cache_capacity(0)
    }
}

/// Removes sqlx's default startup setting `extra_float_digits`, because a pooler rejects settings that it does not
/// know.
fn plain(options: PgConnectOptions) -> PgConnectOptions {
    options.extra_float_digits(None)
}

/// Whether each connection keeps a server session to itself, judged by the backend process ids of two connections.
async fn keeps_sessions(options: &PgConnectOptions) -> Result<(bool, Server), sqlx::Error> {
    let (mut one, mut other) = (connect(options).await?, connect(options).await?);
    let server = Server::behind(&mut one).await;
    let (first, second) = (session(&mut one).await?, session(&mut other).await?);
    // If the two connections simply alternated, a round-robin pooler could always give each the same session. So the
    // number of queries on one of them grows with each round.
    for look in 1..=LOOKS {
        for _ in 0..look {
            if session(&mut other).await? != second {
                return Ok((false, server));
            }
        }
        if first == second || session(&mut one).await? != first {
            return Ok((false, server));
        }
    }
    Ok((true, server))
}

async fn session(connection: &mut PgConnection) -> Result<i32, sqlx::Error> {
    sqlx::raw_sql("SELECT pg_backend_pid()")
        .fetch_one(connection)
        .await?
        .try_get(0)
}

/// Whether the pooler supports prepared statements, which shows in its giving them names of its own.
async fn names_statements(options: &PgConnectOptions) -> Result<bool, sqlx::Error> {
    let mut connection = connect(&options.clone().statement_cache_capacity(1)).await?;
    sqlx::raw_sql("BEGIN").execute(&mut connection).await?;
    let named = match sqlx::query(NAMES)
        .persistent(true)
        .fetch_all(&mut connection)
        .await
    {
        Ok(rows) => {
            let names = rows
                .iter()
                .map(|row| row.try_get(0))
                .collect::<Result<Vec<String>, _>>()?;
            let plain = names.iter().find(|name| name.starts_with(OURS));
            if let Some(name) = plain {
                // Remove the statement, so that it cannot collide with that of the next client on this server session.
                sqlx::raw_sql(sqlx::AssertSqlSafe(format!("DEALLOCATE \"{name}\"")))
                    .execute(&mut connection)
                    .await?;
            }
            plain.is_none()
        }
        Err(error) if loses_statements(&error) => false,
        Err(error) => return Err(error),
    };
    sqlx::raw_sql("COMMIT").execute(&mut connection).await?;
    Ok(named)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn before_the_first_look_nothing_is_prepared() {
        let way = Way::new(true);
        assert_eq!(
            way.reach(),
            Reach {
                settings: false,
                prepared: false,
                listens: true
            }
        );
        assert!(!way.note(&sqlx::Error::PoolTimedOut));
    }
}
