//! The dedicated connection of a session.
//!
//! Invariant: once a statement has timed out, the store never waits for it again, and closes the connection. A late
//! response therefore cannot be mistaken for that of a newer statement, and any open transaction is rolled back. The
//! server may still run the old statement. That is harmless, because a session numbers its statements, and one with an
//! outdated number cannot claim or settle deliveries, move lanes or update the session's row. It may still delete
//! completed deliveries, but only under their fencing tokens.
//!
//! A session's connection also runs nothing on a server with another timeline: see `lease/failover`.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sqlx::postgres::{PgConnectOptions, PgConnection, PgRow};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Row};

use super::Connections;
use super::login::CurrentOptions;
use super::pooler::{ServerLink, adapt_options};
use super::timeline::{Timeline, WAL_FILE, is_denial};
use super::type_cache::cache_tid_types;
use crate::postgres::background::{
    SERVER_TIMEOUT, elapsed_since, instant, timed_out, timeout, within,
};
use crate::postgres::encoding::args::{Binds, query};
use crate::postgres::error::{is_stale_plan, needs_new_connection, sqlstate};
use crate::postgres::sql::BEGIN;
use crate::statements::Statement;

const SETTINGS: [(&str, &str); 6] = [
    ("synchronous_commit", "on"),
    ("plan_cache_mode", "force_generic_plan"),
    ("enable_seqscan", "off"),
    ("enable_bitmapscan", "off"),
    // In a table with few live rows among many dead tuples, the planner would otherwise read the smallest index and
    // sort, instead of using the index that has the right order.
    ("enable_sort", "off"),
    ("jit", "off"),
];

/// A connection that has been idle for longer than this is pinged before its next use, because the server or a proxy
/// may have closed it. The default poll interval is shorter, so an idle dispatcher normally sends no pings.
const TRUSTED_IDLE: Duration = Duration::from_millis(1_500);

/// A connection that is opened at first use and after each loss.
#[derive(Debug)]
pub(crate) struct SessionConnection {
    login: CurrentOptions,
    connection: Option<PgConnection>,
    used_at: Instant,
    statement_timeout: Duration,
    link: Arc<ServerLink>,
    /// Whether [`SessionConnection::run`] has begun a transaction that is still open.
    in_transaction: bool,
    /// Set whenever a connection is opened. The server may have restarted or failed over in the meantime, so the next
    /// dispatch cycle discards the session's low-water marks, and clears this flag.
    pub(crate) is_new: bool,
    fence: Fence,
}

/// The timelines on which a connection may run statements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fence {
    Any,
    /// The one that it finds first.
    First,
    Only(Timeline),
    /// None, because it has found a second one.
    FailedOver,
}

impl SessionConnection {
    pub(crate) fn new(connections: &Connections, statement_timeout: Duration) -> Self {
        Self {
            login: connections.login().clone(),
            connection: None,
            used_at: instant(),
            statement_timeout,
            link: Arc::clone(connections.link()),
            in_transaction: false,
            is_new: false,
            fence: Fence::Any,
        }
    }

    /// Makes every statement fail once the server's timeline has changed.
    pub(crate) fn on_one_timeline(mut self) -> Self {
        self.fence = Fence::First;
        self
    }

    pub(crate) fn has_failed_over(&self) -> bool {
        self.fence == Fence::FailedOver
    }

    /// The epoch for the tokens of the session that has drawn `number` on this connection.
    pub(crate) fn epoch(&self, number: i64) -> i64 {
        match self.fence {
            Fence::Only(timeline) => timeline.epoch(number),
            _ => number,
        }
    }

    /// The client-side timeout for a response, which exceeds the server's statement timeout.
    fn client_timeout(&self) -> Duration {
        self.statement_timeout + SERVER_TIMEOUT
    }

    /// The session's settings. They make the planner use generic plans and index scans. If the plans depended on table
    /// statistics, a dispatch cycle could sort an entire backlog.
    ///
    /// The timeouts end the transaction of a worker that vanishes before its commit or while it receives a large claim.
    /// That transaction locks the session's row, which would prevent a takeover.
    fn settings(&self) -> Vec<(&'static str, Cow<'static, str>)> {
        let millis = |limit: Duration| Cow::from(limit.as_millis().to_string());
        let silence = millis(self.client_timeout());
        let mut settings = vec![
            ("row_security", self.link.row_security().into()),
            ("statement_timeout", millis(self.statement_timeout)),
            ("idle_in_transaction_session_timeout", silence.clone()),
        ];
        if self.link.server().has_user_timeout {
            settings.push(("tcp_user_timeout", silence));
        }
        settings.extend(SETTINGS.map(|(name, value)| (name, value.into())));
        settings
    }

    fn options(&self) -> PgConnectOptions {
        let own = self.settings();
        let mut settings = vec![("default_transaction_isolation", "read committed")];
        settings.extend(own.iter().map(|(name, value)| (*name, &**value)));
        adapt_options(self.login.options(), self.link.features(), &settings)
    }

    /// A `BEGIN` that applies the session's timeout and planner settings to one transaction. It is used behind a
    /// connection pooler, which does not pass on settings that are sent at connection startup.
    fn begin(&self) -> String {
        let mut text = BEGIN.to_owned();
        for (name, value) in self.settings() {
            text.extend(["; SET LOCAL ", name, " = ", &value]);
        }
        text
    }

    /// Runs a statement and returns its rows.
    pub(crate) async fn rows(
        &mut self,
        statement: &Statement,
        binds: Binds,
    ) -> sqlx::Result<Vec<PgRow>> {
        let mut connection = self.take().await?;
        let query = query(statement, binds).persistent(self.link.features().prepared);
        // Behind a pooler, startup settings do not work, so the statement runs in a transaction that sets them.
        let begin = (!self.in_transaction && !self.link.features().settings).then(|| self.begin());
        let limit = self.client_timeout();
        let all = async {
            let Some(begin) = begin else {
                return Ok(query.fetch_all(&mut connection).await);
            };
            self.enter(&mut connection, Some(&begin)).await?;
            let result = query.fetch_all(&mut connection).await;
            let end = if result.is_ok() { "COMMIT" } else { "ROLLBACK" };
            let ended = sqlx::raw_sql(end).execute(&mut connection).await;
            Ok(result.and_then(|rows| ended.map(|_| rows)))
        };
        // If the future is dropped here, it drops the connection too, so no later statement can read this response.
        let result = timeout(limit, all)
            .await
            .unwrap_or_else(|| Ok::<_, sqlx::Error>(timed_out()))?;
        self.give_back(connection, result)
    }

    /// Runs `BEGIN`, `COMMIT` or `ROLLBACK`, and records whether a transaction is open.
    pub(crate) async fn run(&mut self, text: &'static str) -> sqlx::Result<()> {
        self.in_transaction = text.starts_with("BEGIN");
        if !self.in_transaction || self.link.features().settings {
            return self.set(text).await;
        }
        // If no connection can be opened, the next statement must begin a transaction of its own, with its check.
        self.in_transaction = false;
        let mut connection = self.take().await?;
        let limit = self.client_timeout();
        within(limit, self.enter(&mut connection, Some(text))).await?;
        self.in_transaction = true;
        self.give_back(connection, Ok(()))
    }

    /// Runs SQL without parameters, such as `SET LOCAL`. To begin or end a transaction, use `run` instead, which
    /// records whether one is open.
    pub(crate) async fn set(&mut self, text: &'static str) -> sqlx::Result<()> {
        let mut connection = self.take().await?;
        let running = sqlx::raw_sql(text).execute(&mut connection);
        let result = within(self.client_timeout(), running).await;
        self.give_back(connection, result).map(|_| ())
    }

    /// Drops the connection, which rolls back any open transaction. The next statement opens a new one.
    pub(crate) fn disconnect(&mut self) {
        self.in_transaction = false;
        self.connection = None;
    }

    /// Closes the connection gracefully, so that the server does not log a lost client.
    pub(crate) async fn close(self) {
        if let Some(connection) = self.connection {
            let _ = timeout(SERVER_TIMEOUT, connection.close()).await;
        }
    }

    async fn take(&mut self) -> sqlx::Result<PgConnection> {
        if let Some(mut connection) = self.connection.take() {
            let is_trusted: bool =
                self.in_transaction || elapsed_since(self.used_at) < TRUSTED_IDLE;
            if is_trusted || within(SERVER_TIMEOUT, connection.ping()).await.is_ok() {
                return Ok(connection);
            }
        }
        self.is_new = true;
        within(SERVER_TIMEOUT, self.open()).await
    }

    async fn open(&mut self) -> sqlx::Result<PgConnection> {
        let mut connection = self.options().connect().await?;
        self.link.note_opened();
        if !self.link.features().prepared {
            cache_tid_types(&mut connection).await?;
        }
        // Behind a pooler, the next `BEGIN` makes the check, unless a dropped future has left a transaction unfinished.
        if self.link.features().settings || self.in_transaction {
            self.enter(&mut connection, None).await?;
        }
        Ok(connection)
    }

    /// Sends `begin`, if given, and compares the timeline in the same message. After an error, the caller must drop the
    /// connection.
    async fn enter(
        &mut self,
        connection: &mut PgConnection,
        begin: Option<&str>,
    ) -> sqlx::Result<()> {
        let mut rollback = "";
        if self.fence != Fence::Any && self.link.timelines.are_on() {
            let text = format!("{}; SELECT {WAL_FILE}", begin.unwrap_or_default());
            match sqlx::raw_sql(AssertSqlSafe(text))
                .fetch_all(&mut *connection)
                .await
            {
                Ok(rows) => return self.compare(rows.first()),
                Err(error) if sqlstate(&error).is_some_and(|code| is_denial(&code)) => {
                    self.link.timelines.stop();
                    rollback = "ROLLBACK; ";
                }
                Err(error) => {
                    self.link.inspect_error(&error);
                    return Err(error);
                }
            }
        }
        if let Some(begin) = begin {
            sqlx::raw_sql(AssertSqlSafe(format!("{rollback}{begin}")))
                .execute(connection)
                .await?;
        }
        Ok(())
    }

    fn compare(&mut self, wal_file: Option<&PgRow>) -> sqlx::Result<()> {
        match wal_file.and_then(|row| Timeline::parse(row.try_get(0).ok()?)) {
            None => self.link.timelines.stop(),
            Some(found) if self.fence == Fence::First => self.fence = Fence::Only(found),
            Some(found) if self.fence == Fence::Only(found) => {}
            Some(_) => {
                self.fence = Fence::FailedOver;
                return Err(sqlx::Error::Protocol(
                    "the server has failed over".to_owned(),
                ));
            }
        }
        Ok(())
    }

    fn give_back<T>(
        &mut self,
        connection: PgConnection,
        result: sqlx::Result<T>,
    ) -> sqlx::Result<T> {
        // Discard the connection if it is broken or read-only, or if its prepared statements are missing or outdated.
        let is_good = |error| {
            !self.link.inspect_error(error) && !needs_new_connection(error) && !is_stale_plan(error)
        };
        if result.as_ref().err().is_none_or(is_good) {
            (self.connection, self.used_at) = (Some(connection), instant());
        } else {
            self.in_transaction = false;
        }
        result
    }
}
