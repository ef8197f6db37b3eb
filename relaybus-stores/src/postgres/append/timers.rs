//! Writes, takes and lists timers. `relaybus::store::timers` has the contract, and `sql/timers.sql` the statements.
//!
//! Invariant: a transaction that has written or taken a timer holds the lock on its row until it ends.
//!
//! - *Two writes of one name.* The second upsert waits for the first transaction, also if that one inserted or deleted
//!   the row. Above read committed, it fails with a serialization failure instead of seeing the result.
//! - *A take and a write.* The take skips a locked row, and checks the due time of the row's latest version.
//! - *The caller's transaction has ended early.* A write makes the checks of `append/atomicity`, so it cannot commit
//!   without the caller's data.

use std::borrow::Cow;
use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::store::timers::{SEARCHED, StoredTimer, TimerFound, TimerQuery, TimerWrite};
use relaybus::store::{AppendBatch, NewEvent};
use relaybus::{Error, Result};
use sqlx::Row;

use super::Publisher;
use super::Rows;
use super::atomicity::{Required, explain_rejection};
use super::rows::MAX_DELAY;
use crate::postgres::background::{timed_out, timeout};
use crate::postgres::connection::handle::{PgColumn, PgHandle, number};
use crate::postgres::connection::values::{PgValue, Values};
use crate::postgres::encoding::args::Time;
use crate::postgres::encoding::decode::each_row;
use crate::postgres::encoding::limits::check;
use crate::statements::Statement;
use crate::timer_errors::require_enabled;

const LISTING: &str = "list timers";
/// Limits how long a server that has stopped responding can delay the timers.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// A statement for the caller's transaction.
pub(super) struct Call<'a> {
    /// Names the operation in error messages.
    pub(super) what: &'static str,
    pub(super) statement: &'a Statement,
    /// The statement's parameters except the last, `required`. `run_checked` appends that one, which tells the
    /// statement how to check the caller's transaction.
    pub(super) values: Values<'a>,
    pub(super) columns: &'static [PgColumn],
    pub(super) prepares: bool,
    pub(super) event: Option<&'a NewEvent>,
}

impl Publisher {
    pub(crate) async fn put_timer(
        &self,
        mut handle: PgHandle<'_>,
        timer: &TimerWrite<'_>,
    ) -> Result<TimerFound> {
        // An admin action can cancel a timer without the option.
        require_enabled(self.db.options.timers || timer.body.is_none(), "postgres")?;
        if let Some(event) = timer.event {
            check(&AppendBatch::new(vec![event.clone()], timer.now))?;
        }
        if let Some(state) = handle.state() {
            state.holder.lock_timer(timer.name)?;
        }
        let after_epoch = |duration: Duration| Timestamp::EPOCH.after(duration.min(MAX_DELAY));
        let (now, due) = match timer.by_store_clock {
            true => (None, after_epoch(timer.due_at.since(timer.now))),
            false => (Some(timer.now), timer.due_at),
        };
        let mut values = Values::with_capacity(6);
        values.push("name", PgValue::text(timer.name));
        values.push("body", PgValue::Text(timer.body.map(Cow::Borrowed)));
        values.push("now", PgValue::Time(now));
        values.push("due", PgValue::Time(Some(due)));
        values.push("max_wait", PgValue::Time(timer.max_wait.map(after_epoch)));
        let call = Call {
            what: timer.body.map_or("cancel a timer", |_| "set a timer"),
            statement: &self.db.sql.put_timer,
            values,
            columns: &[PgColumn::Int8],
            prepares: true,
            event: timer.event,
        };
        let rows: Rows = self.run_checked(&mut handle, call).await?;
        Ok(match number(rows.first().and_then(|row| row.first()))? {
            0 => TimerFound::Nothing,
            1 => TimerFound::Pending,
            _ => TimerFound::Overdue,
        })
    }

    pub(crate) async fn take_timers(
        &self,
        mut handle: PgHandle<'_>,
        names: &[&str],
        now: Timestamp,
    ) -> Result<Vec<StoredTimer>> {
        require_enabled(self.db.options.timers, "postgres")?;
        let names = names.iter().map(|name| Some(Cow::Borrowed(*name)));
        let mut values = Values::one("names", PgValue::Texts(names.collect()));
        values.push("now", PgValue::Time(Some(now)));
        let call = Call {
            what: "fire timers",
            statement: &self.db.sql.take_timers,
            values,
            columns: &[PgColumn::Text, PgColumn::Int8, PgColumn::Text],
            // Do not prepare this statement. A plan cached while the table was empty would use a sequential scan, and
            // the server would keep that plan as the table grows.
            prepares: false,
            event: None,
        };
        let rows: Rows = self.run_checked(&mut handle, call).await?;
        let read = |row: Vec<PgValue<'static>>| match <[PgValue<'_>; 3]>::try_from(row) {
            Ok(
                [
                    PgValue::Text(Some(name)),
                    PgValue::Int8(Some(due)),
                    PgValue::Text(body),
                ],
            ) => Ok(StoredTimer::new(
                name.into(),
                Time(due).into(),
                body.map(Cow::into_owned),
            )),
            _ => Err(Error::store(
                "could not fire timers, because a row has unexpected columns: check the client's implementation of `PgClient`",
                None,
            )),
        };
        rows.into_iter().map(read).collect()
    }

    /// Runs a timer statement in the caller's transaction. Makes the same checks as an append that the transaction is
    /// still open (see `append/atomicity`), so that a timer cannot commit without the caller's data.
    pub(super) async fn run_checked(
        &self,
        handle: &mut PgHandle<'_>,
        mut call: Call<'_>,
    ) -> Result<Rows> {
        handle.begin_call()?;
        let running = async {
            let prepared: bool = call.prepares && self.db.connections.prepared();
            let required: Required = self.require_open(handle, call.event, prepared).await?;
            call.values.push("required", PgValue::Int2(required as i16));
            let result = handle.run_as(
                call.statement,
                &call.values,
                call.columns,
                prepared,
                self.db.connections.link(),
            );
            match result.await.map_err(|error| error.into_error(call.what)) {
                Ok(result) => Ok(result.rows),
                Err(error) if required == Required::Marker => {
                    Err(explain_rejection(handle, self.db.connections.link(), error).await)
                }
                Err(error) => Err(error),
            }
        };
        let rows: Result<Rows> = running.await;
        if let Some(state) = handle.state() {
            state.call_in_progress = false;
            state.is_verified = rows.as_ref().is_ok_and(|rows| !rows.is_empty());
        }
        rows
    }

    /// Lists the timers that match `query`. The values are written into the SQL as literals, so the query takes one
    /// round trip even through a pooler, and is planned for the table's current size.
    pub(crate) async fn list_timers(&self, query: &TimerQuery) -> Result<Vec<StoredTimer>> {
        let (after_due, after_name): (String, &str) = match &query.after {
            Some((due_at, name)) => (Time::from(*due_at).to_string(), name),
            None => ("-infinity".to_owned(), ""),
        };
        // The texts are written into the SQL, so encode them as hexadecimal to prevent SQL injection.
        let literal = |text: &str| {
            format!(
                "convert_from(decode('{}', 'hex'), 'UTF8')",
                hex::encode(text)
            )
        };
        let (statement, containing) = match &query.containing {
            Some(text) => (&self.db.sql.search_timers, literal(text)),
            None => (&self.db.sql.list_timers, String::new()),
        };
        let text: String = (statement.text())
            .replace("$1", &format!("'{after_due}'"))
            .replace("$2", &literal(after_name))
            .replace("$5", &SEARCHED.to_string())
            .replace("$6", &containing)
            .replace("$3", &format!("'{}'", Time::from(query.due_by)))
            .replace("$4", &query.limit.min(i32::MAX as usize).to_string());
        let failed = |error| self.db.connections.failed(LISTING, Some(error));
        let mut connection = self.db.connections.internal(LISTING).await?;
        let rows = timeout(LIST_TIMEOUT, connection.send(&text)).await;
        connection.is_reusable = rows.is_some();
        let rows = rows.unwrap_or_else(timed_out);
        each_row(LISTING, &rows.map_err(failed)?, |row| {
            let due_at: Timestamp = Time(row.try_get(1)?).into();
            Ok(StoredTimer::new(row.try_get(0)?, due_at, row.try_get(2)?))
        })
    }
}
