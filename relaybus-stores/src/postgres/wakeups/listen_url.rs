//! Connects to the `listen_url` of a store that is behind a pooler in transaction mode.
//!
//! Invariant: this connection only receives wake-ups. It holds no liveness lock, so its loss cancels no handler, and a
//! wrong address cannot make a live worker look dead.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | The address later leads to another server | Every new connection is checked. |
//! | The server restarts between the two reads of [`IDENTITY`] | The listener connects before the pooler's read and reads after it, so it fails instead of reporting another database. |

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use relaybus::__private::Escaped;
use relaybus::{Error, Result};
use sqlx::postgres::{PgConnectOptions, PgListener};
use sqlx::{Connection, Executor, Row};

use super::{Wakeups, listener};
use crate::postgres::background::{SERVER_TIMEOUT, lock, timed_out, timeout};
use crate::postgres::connection::pooler::{adapt_options, connect, probe};
use crate::postgres::error::{address_of, sqlstate, store_error};

/// Identifies a database on a running primary, and is null on a standby.
const IDENTITY: &str = "SELECT CASE WHEN NOT pg_is_in_recovery() \
    THEN current_database() || to_char(pg_postmaster_start_time() AT TIME ZONE 'UTC', ' J SSSS US') END";

pub(super) struct ListenUrl {
    options: PgConnectOptions,
    is_listening: AtomicBool,
    /// The code of the error that was last logged during the current outage.
    logged: Mutex<Option<&'static str>>,
}

impl ListenUrl {
    pub(super) fn new(options: PgConnectOptions) -> Self {
        Self {
            options,
            is_listening: false.into(),
            logged: Mutex::default(),
        }
    }

    pub(super) fn is_listening(&self) -> bool {
        self.is_listening.load(Relaxed)
    }

    /// Returns `None` if the address is unavailable, and an error if it is wrong.
    pub(super) async fn listen(&self, wakeups: &Wakeups) -> Result<Option<PgListener>> {
        self.is_listening.store(false, Relaxed);
        let opened = timeout(3 * SERVER_TIMEOUT, Box::pin(self.open(wakeups))).await;
        let wrong = match opened.unwrap_or_else(timed_out) {
            Ok(Ok(listener)) => {
                self.is_listening.store(true, Relaxed);
                *lock(&self.logged) = None;
                return Ok(Some(listener));
            }
            Ok(Err(wrong)) => wrong,
            Err(error) if sqlstate(&error).as_deref() == Some("3D000") => "a missing database",
            Err(error) => return Ok(self.warn(&store_error("connect", error))),
        };
        Err(Error::configuration(format!(
            "the `listen_url` ({}) leads to {wrong}: use the direct address of the store's database on its primary",
            address_of(&self.options)
        )))
    }

    /// The inner error says what the address leads to instead of the store's database.
    async fn open(&self, wakeups: &Wakeups) -> sqlx::Result<Result<PgListener, &'static str>> {
        let (features, _) = probe(&self.options).await?;
        if !features.keeps_sessions {
            return Ok(Err("a connection pooler in transaction mode"));
        }
        let mut listener =
            listener::open(adapt_options(self.options.clone(), features, &[])).await?;
        let pooler = adapt_options(wakeups.login.options(), wakeups.link.features(), &[]);
        let mut pooled = connect(&pooler).await?;
        let own: String = pooled.fetch_one(IDENTITY).await?.try_get(0)?;
        pooled.close().await?;
        Ok(match listener.fetch_one(IDENTITY).await?.try_get(0)? {
            None => Err("a standby"),
            other if other != Some(own) => Err("another database"),
            _ => Ok(wakeups.subscribe(listener).await?),
        })
    }

    /// Logs the error once per outage, and returns no listener.
    pub(super) fn warn(&self, error: &Error) -> Option<PgListener> {
        if lock(&self.logged).replace(error.code()) != Some(error.code()) {
            tracing::warn!(address = %Escaped(&address_of(&self.options)), error = %Escaped(&relaybus::observe::ErrorInfo::of(error).message), "could not connect to the `listen_url`, or compare its database with the pooler's: until that succeeds, events from other processes are only found by polling");
        }
        None
    }
}
