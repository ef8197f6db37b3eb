//! One transaction of an admin action: lock the audit log entry, apply the change, and update the entry.
//!
//! Like a session, a step has a dedicated connection. Dropping the step closes the connection, which rolls the step
//! back.

use std::collections::HashMap;
use std::time::Duration;

use relaybus::store::operate::{Change, Delivery, ErrorId, Record, Step};
use relaybus::{Error, Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::again::deliver_again;
use super::deliver::deliver;
use super::hand_over::hand_over;
use super::pauses::{pause_binds, target_binds};
use super::{Operator, rows, sessions};
use crate::postgres::background::{elapsed_since, instant, sleep};
use crate::postgres::connection::admin_query::{FULL_SCAN_TIMEOUT, PAGE_TIMEOUT, acquire_permit};
use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::encoding::args::{Binds, Time, bigint, claims_column};
use crate::postgres::error::{sqlstate, store_error};
use crate::postgres::sql::BY_INDEXES;

const ACTING: &str = "apply an admin action";
/// Begins one transaction of an admin action. The timeouts release its locks if the operator's process freezes in the
/// middle of it.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = on; \
    SET LOCAL statement_timeout = '10s'; SET LOCAL lock_timeout = '250ms'; \
    SET LOCAL idle_in_transaction_session_timeout = '5s'";
/// The settings for an admin action that purges. A purge reads whole tables, so it gets more time than other actions,
/// and the planner may choose any scan.
const PURGING: &str = "SET LOCAL statement_timeout = '300s'; SET LOCAL plan_cache_mode = auto; \
    SET LOCAL enable_seqscan = on; SET LOCAL enable_bitmapscan = on";
/// How long a step waits before it tries again after a lock timeout.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) async fn records(
    store: &Operator,
    before: Option<u64>,
    limit: usize,
) -> Result<Vec<Record>> {
    let binds = Binds::default()
        .bind("before", before.map_or(i64::MAX, bigint))
        .bind("limit", bigint(limit));
    let query = store.query("list actions", &store.db.sql.records, binds);
    query.fetch(record).await
}

pub(super) async fn unfinished_records(store: &Operator) -> Result<Vec<Record>> {
    let query = store.query(
        "list actions",
        &store.db.sql.unfinished_records,
        Binds::default(),
    );
    query.fetch(record).await
}

fn record(row: &PgRow) -> sqlx::Result<Record> {
    Ok(Record {
        number: rows::number(row, "number")?,
        body: row.try_get("body")?,
        steps: u32::try_from(rows::number(row, "steps")?).unwrap_or(u32::MAX),
        count: rows::number(row, "hits")?,
        is_finished: row.try_get("finished")?,
    })
}

pub(super) async fn apply(store: &Operator, step: &Step) -> Result<Record> {
    let failed = |error| store_error(ACTING, error);
    store.db.connections.detect_pooler().await?;
    if store.db.connections.internal_pool().is_closed() {
        return Err(failed(sqlx::Error::PoolClosed));
    }
    let _permit = acquire_permit(&store.admin_step_permits, ACTING).await?;
    let mut prepared = PreparedStep::new(store, step).await?;
    let began = instant();
    while elapsed_since(began) < PAGE_TIMEOUT {
        match prepared.attempt().await {
            Ok(Some(record)) => {
                store.db.wakeups.wake_all();
                match prepared.slack {
                    Some(_) => prepared.connection.close().await,
                    None => store.idle_admin_connection.put(prepared.connection),
                }
                return Ok(record);
            }
            Ok(None) => {}
            Err(error) if matches!(sqlstate(&error).as_deref(), Some("55P03" | "40P01")) => {}
            Err(error) => return Err(failed(error)),
        }
        prepared.connection.run("ROLLBACK").await.map_err(failed)?;
        sleep(LOCK_RETRY_DELAY).await;
    }
    Err(Error::store_retryable(
        format!(
            "could not {ACTING}, because another transaction has locked the affected rows: try again"
        ),
        "timed out waiting for a lock",
    ))
}

/// One transaction of an admin action (a *step*), with its connection and the data that it needs from other
/// connections. That data is read before the transaction begins, because a step must not wait for a pooled connection
/// while it holds locks.
struct PreparedStep<'a> {
    store: &'a Operator,
    step: &'a Step,
    connection: SessionConnection,
    numbers: HashMap<HandlerId, i16>,
    /// Set only if the step is a purge. Workers do not record the time of a completion that comes soon after the event
    /// was stored. A purge treats an event without a recorded time as completed this many seconds after it was stored.
    /// See `retention/purge`.
    slack: Option<f64>,
}

impl<'a> PreparedStep<'a> {
    async fn new(store: &'a Operator, step: &'a Step) -> Result<Self> {
        let mut named: Vec<HandlerId> = Vec::new();
        let (mut resumes, mut slack): (bool, Option<f64>) = (false, None);
        for (change, _) in &step.changes {
            match change {
                Change::Deliver(to, _) | Change::DeliverAgain(to, _) => named.push(to.clone()),
                Change::Pause(pause) => named.push(pause.target.handler.clone()),
                Change::HandOver { from, to, .. }
                    if store.db.schema.known_handler(from).await?.is_some() =>
                {
                    named.extend([from.clone(), to.clone()]);
                }
                Change::Resume(_) | Change::EndPause(_) => resumes = true,
                Change::Purge(_) => {
                    store.db.schema.check_row_security().await?;
                    slack = Some(store.retention.slack_seconds().await?);
                }
                _ => {}
            }
        }
        if !named.is_empty() || resumes {
            // Check again whether the schema supports queues and rate limits, because another process may have added
            // that support since this process started. With it, new deliveries must be assigned to their queues, and
            // resuming a handler may also have to end its rate limits.
            store.db.schema.detect_queues().await?;
        }
        if !named.is_empty() {
            // Clear the cache of the numbers that stand for handlers in the tables. A long-running dashboard may have
            // cached them before the tables were restored from a backup.
            store.db.schema.invalidate_numbers();
        }
        let limit: Duration = slack.map_or(PAGE_TIMEOUT, |_| FULL_SCAN_TIMEOUT);
        // Reuse the connection that the previous admin action has left open, if any. A purge (`slack` is set) cannot,
        // because it needs a connection with a longer timeout.
        let spare: Option<SessionConnection> =
            slack.map_or_else(|| store.idle_admin_connection.take(), |_| None);
        let open = || SessionConnection::new(&store.db.connections, limit);
        Ok(Self {
            store,
            step,
            numbers: store.db.schema.handler_numbers(named.iter()).await?,
            connection: spare.unwrap_or_else(open),
            slack,
        })
    }

    /// Runs the admin action's transaction once, and returns the action's audit log entry. Returns `None` if another
    /// transaction has locked an affected row, and the caller must then roll back.
    async fn attempt(&mut self) -> sqlx::Result<Option<Record>> {
        let (sql, step) = (&self.store.db.sql, self.step);
        let plan = || Binds::default().bind("plan", step.plan.as_str());
        let only = |rows: Vec<PgRow>| record(rows.first().ok_or(sqlx::Error::RowNotFound)?);
        let settings: &str = self.slack.map_or(BY_INDEXES, |_| PURGING);
        self.connection.run(BEGIN).await?;
        self.connection.set(settings).await?;
        if !step.is_recorded() {
            self.apply().await?;
            self.connection.run("COMMIT").await?;
            return Ok(Some(Record::default()));
        }
        self.connection.rows(&sql.open_record, plan()).await?;
        let before = only(self.connection.rows(&sql.lock_record, plan()).await?)?;
        if !self.step.follows(&before) {
            self.connection.run("ROLLBACK").await?;
            return Ok(Some(before));
        }
        let Some((affected, has_more)) = self.apply().await? else {
            return Ok(None);
        };
        let only_of: Option<&str> = match affected {
            0 => Some(""),
            _ => only_handler(step),
        };
        let binds = plan()
            .bind("body", step.body.as_str())
            .bind("hits", bigint(affected))
            .bind("finished", step.is_last && !has_more)
            .bind("handler", only_of);
        let after = only(self.connection.rows(&sql.write_record, binds).await?)?;
        self.connection.run("COMMIT").await?;
        Ok(Some(after))
    }

    /// Makes the changes of one transaction of an admin action. Returns the number of affected rows and whether work is
    /// left for another transaction, or `None` if an affected row is locked.
    async fn apply(&mut self) -> sqlx::Result<Option<(usize, bool)>> {
        self.lock_dead().await?;
        let (store, sql, connection) = (self.store, &self.store.db.sql, &mut self.connection);
        // The tables refer to handlers by numbers, which start at 1. An unknown handler maps to 0, and so matches no
        // row.
        let number = |handler: &HandlerId| self.numbers.get(handler).copied().unwrap_or(0);
        let (mut affected, mut has_more): (usize, bool) = (0, false);
        for &(ref change, now) in &self.step.changes {
            affected += match change {
                Change::Requeue(letters) => {
                    let due: Vec<Time> = letters.iter().map(|(_, at)| Time::from(*at)).collect();
                    let binds = dead_binds(letters.iter().map(|(one, _)| one)).bind("due", due);
                    connection.rows(&sql.requeue_dead, binds).await?.len()
                }
                Change::Discard(letters) => {
                    let binds = dead_binds(letters.iter());
                    connection.rows(&sql.discard_dead, binds).await?.len()
                }
                Change::DiscardPending(deliveries) => {
                    let binds = discard_binds(deliveries);
                    connection.rows(&sql.discard_pending, binds).await?.len()
                }
                Change::RunNow(delivery) => {
                    let binds = pending_binds(delivery, now);
                    connection.rows(&sql.run_now, binds).await?.len()
                }
                Change::GiveUp(delivery, error, parks) => {
                    let binds = pending_binds(delivery, now)
                        .bind("error", error)
                        .bind("error_id", ErrorId::of(delivery.id.handler(), error).0)
                        .bind("parks", *parks);
                    connection.rows(&sql.give_up, binds).await?.len()
                }
                Change::Deliver(to, ids) => deliver(sql, connection, ids, number(to), now).await?,
                Change::DeliverAgain(to, ids) => {
                    deliver_again(sql, connection, ids, (to, number(to)), now).await?
                }
                Change::Pause(pause) => {
                    connection.rows(&sql.pause, pause_binds(pause)).await?.len()
                }
                Change::Resume(target) | Change::EndPause(target) => {
                    let binds = target_binds(target).bind("actor", change.only_pause_of());
                    let mut ended = connection.rows(&sql.resume, binds).await?;
                    if let Some(handler) = change.ends_rate_limits_of().filter(|_| sql.has_queues())
                    {
                        let binds = Binds::default().bind("handler", handler.as_str());
                        ended.extend(connection.rows(&sql.end_rate_limits, binds).await?);
                    }
                    ended.len().min(1)
                }
                Change::HandOver { from, to, limit } => {
                    let moved =
                        hand_over(sql, connection, (number(from), number(to)), *limit).await?;
                    has_more |= moved != Some(0);
                    moved.unwrap_or(0)
                }
                Change::EndSession(owner) => {
                    match sessions::end(store, connection, owner, now).await? {
                        Some(ended) => ended,
                        None => return Ok(None),
                    }
                }
                Change::Purge(request) => {
                    let slack: f64 = self.slack.unwrap_or(0.0);
                    let (purged, more) =
                        store.retention.purge_in(connection, request, slack).await?;
                    has_more |= more;
                    purged
                }
            };
        }
        Ok(Some((affected, has_more)))
    }

    async fn lock_dead(&mut self) -> sqlx::Result<()> {
        let ids: Vec<i64> = match &self.step.changes[..] {
            [(Change::Requeue(all), _)] => all.iter().map(|(one, _)| one.position).collect(),
            [(Change::Discard(all), _)] => all.iter().map(|one| one.position).collect(),
            _ => return Ok(()),
        };
        let (statement, binds) = (
            &self.store.db.sql.lock_dead,
            Binds::default().bind("ids", ids),
        );
        self.connection.rows(statement, binds).await.map(drop)
    }
}

/// The only handler whose deliveries the step can make claimable, or `""` for none. Returns `None` if there may be several.
fn only_handler(step: &Step) -> Option<&str> {
    let mut handlers: Vec<&HandlerId> = Vec::new();
    for (change, _) in &step.changes {
        match change {
            Change::Requeue(all) => handlers.extend(all.iter().map(|(one, _)| one.id.handler())),
            Change::Discard(all) | Change::DiscardPending(all) => {
                handlers.extend(all.iter().map(|one| one.id.handler()));
            }
            Change::RunNow(one) | Change::GiveUp(one, ..) => handlers.push(one.id.handler()),
            Change::Deliver(to, _) | Change::DeliverAgain(to, _) => handlers.push(to),
            Change::Resume(target) | Change::EndPause(target) => handlers.push(&target.handler),
            Change::Pause(_) => {}
            Change::HandOver { .. } | Change::EndSession(_) | Change::Purge(_) => return None,
        }
    }
    handlers.dedup();
    (handlers.len() <= 1).then(|| handlers.pop().map_or("", HandlerId::as_str))
}

fn dead_binds<'d>(letters: impl Iterator<Item = &'d Delivery>) -> Binds {
    let columns = letters.map(|letter| (letter.position, claims_column(letter.claims)));
    let (ids, claims): (Vec<_>, Vec<_>) = columns.unzip();
    Binds::default().bind("ids", ids).bind("claims", claims)
}

fn discard_binds(deliveries: &[Delivery]) -> Binds {
    let handler = deliveries
        .first()
        .map_or("", |first| first.id.handler().as_str());
    let places = deliveries
        .iter()
        .map(|one| (Time::from(one.due_at), one.position));
    let (due_times, ids): (Vec<Time>, Vec<i64>) = places.unzip();
    Binds::default()
        .bind("handler", handler)
        .bind("due_times", due_times)
        .bind("ids", ids)
}

fn pending_binds(delivery: &Delivery, now: Timestamp) -> Binds {
    Binds::default()
        .bind("handler", delivery.id.handler().as_str())
        .bind("due_at", Time::from(delivery.due_at))
        .bind("id", delivery.position)
        .bind("claims", claims_column(delivery.claims))
        .bind("now", Time::from(now))
}
