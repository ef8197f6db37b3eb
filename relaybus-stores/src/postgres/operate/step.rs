//! One transaction of an admin action: lock the audit log entry, apply the change, and update the entry.
//!
//! Like a session, a step has a dedicated connection. Dropping the step closes the connection, which rolls the step
//! back.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use relaybus::store::operate::{Change, Delivery, ErrorId, Record, Step};
use relaybus::store::subscriptions::SubscriptionChange;
use relaybus::{Error, Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::admin_query::{AdminQuery, BY_INDEXES, LONG, SHORT, seat};
use super::deliver::deliver;
use super::hand_over::hand_over;
use super::{pauses, rows, sessions};
use crate::postgres::args::{Binds, Time, claims_column};
use crate::postgres::background::{instant, passed_since, pause};
use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::error::{sqlstate, store_error};
use crate::postgres::inner::Inner;
use crate::rejections::unknown_change;
use crate::step_work::Work;

const ACTING: &str = "apply an admin action";
/// An operator's process that is stopped in the middle of a step must not keep its locks.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = on; \
    SET LOCAL statement_timeout = '10s'; SET LOCAL lock_timeout = '250ms'; \
    SET LOCAL idle_in_transaction_session_timeout = '5s'";
/// A purge reads whole tables, as the planner thinks best.
const PURGING: &str = "SET LOCAL statement_timeout = '300s'; SET LOCAL plan_cache_mode = auto; \
    SET LOCAL enable_seqscan = on; SET LOCAL enable_bitmapscan = on";
/// How long a step that met a lock leaves its rows to others.
const GIVE_WAY: Duration = Duration::from_millis(100);

pub(super) async fn records(
    store: &Inner,
    before: Option<u64>,
    limit: usize,
) -> Result<Vec<Record>> {
    let binds = Binds::default()
        .bind("before", before.map_or(i64::MAX, rows::bigint))
        .bind("limit", rows::bigint(limit));
    let question = AdminQuery::new("list actions", &store.sql.records, binds);
    question.ask(store, record).await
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

pub(super) async fn make(store: &Inner, step: &Step, work: Work<'_>) -> Result<Record> {
    let failed = |error| store_error(ACTING, error);
    if store.work().await?.is_closed() {
        return Err(failed(sqlx::Error::PoolClosed));
    }
    let _seat = seat(&store.steps, ACTING).await?;
    let mut making = Making::new(store, step, work).await?;
    let began = instant();
    while passed_since(began) < SHORT {
        match making.attempt().await {
            Ok(Some(record)) => {
                store.wakeups.published();
                making.connection.close().await;
                return Ok(record);
            }
            Ok(None) => {}
            Err(error) if matches!(sqlstate(&error).as_deref(), Some("55P03" | "40P01")) => {}
            Err(error) => return Err(failed(error)),
        }
        making.connection.run("ROLLBACK").await.map_err(failed)?;
        pause(GIVE_WAY).await;
    }
    Err(Error::store_retryable(
        format!(
            "could not {ACTING}, because another transaction has locked the affected rows: try again"
        ),
        "timed out waiting for a lock",
    ))
}

/// A step with what it needs of other connections, for which it must not wait while it holds locks.
struct Making<'a> {
    store: &'a Inner,
    step: &'a Step,
    work: Work<'a>,
    connection: SessionConnection,
    numbers: HashMap<HandlerId, i16>,
    /// Of a purge, in seconds.
    slack: f64,
}

impl<'a> Making<'a> {
    async fn new(store: &'a Inner, step: &'a Step, work: Work<'a>) -> Result<Self> {
        let mut named = match &step.change {
            Change::Deliver(id) => vec![id.handler().clone()],
            Change::Pause(pause) => vec![pause.target.handler.clone()],
            Change::HandOver { from, to, .. } if store.known_handler(from).await?.is_some() => {
                vec![from.clone(), to.clone()]
            }
            _ => Vec::new(),
        };
        match work {
            Work::Subscription(SubscriptionChange::Deliver(handler, _)) => {
                named.push(handler.clone())
            }
            Work::Subscription(SubscriptionChange::DiscardPending(_))
            | Work::Own
            | Work::Each(_) => {}
            Work::Subscription(_) => return Err(unknown_change()),
        }
        let (limit, slack) = match step.change {
            Change::Purge(_) => {
                store.check_row_security().await?;
                (LONG, store.slack_seconds().await?)
            }
            _ => (SHORT, 0.0),
        };
        if !named.is_empty() || matches!(step.change, Change::Resume(_)) {
            // Scheduling may have been added since this process started.
            store.look_for_queues().await?;
        }
        if !named.is_empty() {
            // A dashboard may have been open since before the tables were restored.
            store.forget_handlers();
        }
        Ok(Self {
            store,
            step,
            work,
            numbers: store.handler_numbers(named.iter()).await?,
            connection: SessionConnection::new(store.login.clone(), limit, Arc::clone(&store.way)),
            slack,
        })
    }

    /// `None` when something is locked: then the transaction is still open.
    async fn attempt(&mut self) -> sqlx::Result<Option<Record>> {
        let (sql, step) = (&self.store.sql, self.step);
        let plan = || Binds::default().bind("plan", step.plan.as_str());
        let only = |rows: Vec<PgRow>| record(rows.first().ok_or(sqlx::Error::RowNotFound)?);
        let settings = match step.change {
            Change::Purge(_) => PURGING,
            _ => BY_INDEXES,
        };
        self.connection.run(BEGIN).await?;
        self.connection.set(settings).await?;
        self.connection.rows(&sql.open_record, plan()).await?;
        let before = only(self.connection.rows(&sql.lock_record, plan()).await?)?;
        if before.is_finished || before.steps != step.steps_before {
            self.connection.run("ROLLBACK").await?;
            return Ok(Some(before));
        }
        let Some((hits, has_more)) = self.apply().await? else {
            return Ok(None);
        };
        let binds = plan()
            .bind("body", step.body.as_str())
            .bind("hits", rows::bigint(hits))
            .bind("finished", step.is_last && !has_more);
        let after = only(self.connection.rows(&sql.write_record, binds).await?)?;
        self.connection.run("COMMIT").await?;
        Ok(Some(after))
    }

    /// The rows that it hit, and whether it has more to do.
    async fn apply(&mut self) -> sqlx::Result<Option<(usize, bool)>> {
        let Work::Each(changes) = self.work else {
            return self.change(&self.step.change, self.step.now).await;
        };
        let mut hits: usize = 0;
        for (change, at) in changes {
            hits += self.change(change, *at).await?.map_or(0, |(own, _)| own);
        }
        Ok(Some((hits, false)))
    }

    async fn change(
        &mut self,
        change: &Change,
        now: Timestamp,
    ) -> sqlx::Result<Option<(usize, bool)>> {
        let (store, connection) = (self.store, &mut self.connection);
        let sql = &store.sql;
        // No handler has the number 0.
        let number = |handler: &HandlerId| self.numbers.get(handler).copied().unwrap_or(0);
        match self.work {
            Work::Subscription(SubscriptionChange::Deliver(handler, events)) => {
                let hits = deliver(sql, connection, events, number(handler), now);
                return Ok(Some((hits.await?, false)));
            }
            Work::Subscription(SubscriptionChange::DiscardPending(deliveries)) => {
                let hits = connection.rows(&sql.discard_pending, discard_binds(deliveries));
                return Ok(Some((hits.await?.len(), false)));
            }
            _ => {}
        }
        let (statement, binds) = match change {
            Change::Requeue(letters) => {
                let due: Vec<Time> = letters.iter().map(|(_, at)| Time::from(*at)).collect();
                let binds = dead_binds(letters.iter().map(|(letter, _)| letter));
                (&sql.requeue_dead, binds.bind("due", due))
            }
            Change::Discard(letters) => (&sql.discard_dead, dead_binds(letters.iter())),
            Change::RunNow(delivery) => (&sql.run_now, pending_binds(delivery, now)),
            Change::GiveUp(delivery, error) => {
                let binds = pending_binds(delivery, now)
                    .bind("error", error.as_str())
                    .bind("error_id", ErrorId::of(delivery.id.handler(), error).0);
                (&sql.give_up, binds)
            }
            Change::Pause(pause) => (&sql.pause, pauses::pause_binds(pause)),
            Change::Resume(target) => {
                let mut hits = connection
                    .rows(&sql.resume, pauses::target_binds(target))
                    .await?;
                if target.key.is_none() && sql.has_queues() {
                    let binds = Binds::default().bind("handler", target.handler.as_str());
                    hits.extend(connection.rows(&sql.end_rate_limits, binds).await?);
                }
                return Ok(Some((hits.len().min(1), false)));
            }
            Change::Deliver(id) => {
                let event = std::slice::from_ref(id.event_id());
                let hits = deliver(sql, connection, event, number(id.handler()), now);
                return Ok(Some((hits.await?, false)));
            }
            Change::HandOver { from, to, limit } => {
                let hits = hand_over(sql, connection, (number(from), number(to)), *limit).await?;
                return Ok(Some((hits.unwrap_or(0), hits != Some(0))));
            }
            Change::EndSession(owner) => {
                let hits = sessions::end(store, connection, owner, now).await?;
                return Ok(hits.map(|hits| (hits, false)));
            }
            Change::Purge(request) => {
                return store
                    .purge_in(connection, request, self.slack)
                    .await
                    .map(Some);
            }
        };
        let hits = connection.rows(statement, binds).await?;
        Ok(Some((hits.len(), false)))
    }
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
