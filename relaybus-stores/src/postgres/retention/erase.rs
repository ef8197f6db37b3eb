//! Erases the payloads of finished events.
//!
//! Invariant: an event with a pending or processing delivery keeps its payload.
//!
//! - *A publish or an operator adds a delivery meanwhile.* Both lock the event's row. The erasure locks it too, and
//!   only then checks for deliveries, so it sees any that was added earlier. An event that has been erased gets no new
//!   delivery.
//! - *A hand-over or a requeue runs meanwhile.* It changes the delivery's row in place, so every snapshot has the row.
//! - *Another worker erases the same events.* Each worker skips the events that the other has locked. The worker with
//!   the lock may still see a delivery as unfinished that the other has just completed. Then neither erases the event,
//!   and the next purge does.
//!
//! To find the events that still need their payloads, the store scans the deliveries table if it is small. Otherwise it
//! looks up each event's deliveries through indexes, as `operate/locate` does. Such a lookup misses a delivery whose
//! due time was changed by release 0.1.0 or by a manual `UPDATE`. So each time the store goes through all events, it
//! checks once for such deliveries, and scans the table if it finds one.

use relaybus::event::EventId;
use relaybus::store::operate::Page;
use relaybus::store::{ERASED_HEADERS, ERASED_PAYLOAD, EraseRequest};
use relaybus::{Error, Result};
use sqlx::{Row, postgres::PgRow};

use super::Retention;
use crate::postgres::background::{lock, run_to_completion};
use crate::postgres::encoding::args::{Binds, decode_id, encode_id, encode_ids, key_hash, query};
use crate::postgres::encoding::decode::each_row;
use crate::postgres::error::store_error;
use crate::postgres::sql::BY_INDEXES;
use crate::statements::Statement;

const ERASING: &str = "erase payloads";
/// The number of events that `unerased_events` reads per page, including those that are already erased.
const PAGE: usize = 2_000;

impl Retention {
    pub(crate) async fn erase(&self, request: &EraseRequest<'_>) -> Result<u64> {
        let ids: Vec<Vec<u8>> = encode_ids(request.events.iter());
        let by_lookup: bool = self.erases_by_lookup().await?;
        let lock: Statement = self.db.sql.lock_unerased.clone();
        let erase: Statement = match by_lookup {
            true => self.db.sql.erase_by_lookup.clone(),
            false => self.db.sql.erase.clone(),
        };
        let keeps_dead = request.keeps_dead;
        let (mut tx, prepared) = (
            self.db.connections.internal(ERASING).await?,
            self.db.connections.prepared(),
        );
        let ended = run_to_completion(async move {
            tx.begin(if by_lookup { BY_INDEXES } else { "" }).await?;
            let binds = Binds::default()
                .bind("ids", ids)
                .bind("headers", ERASED_HEADERS);
            let lock = query(&lock, binds).persistent(prepared);
            let locked = tx.run(|on| lock.fetch_all(on)).await?;
            let (mut ids, mut keys): (Vec<Vec<u8>>, Vec<Option<i64>>) = (Vec::new(), Vec::new());
            for row in &locked {
                ids.push(row.try_get(0)?);
                keys.push(row.try_get::<Option<&str>, _>(1)?.map(key_hash));
            }
            let mut binds = Binds::default()
                .bind("ids", ids)
                .bind("payload", ERASED_PAYLOAD)
                .bind("headers", ERASED_HEADERS)
                .bind("keeps_dead", keeps_dead);
            if by_lookup {
                binds = binds.bind("keys", keys);
            }
            // Do not prepare the statement, so that the server plans it with the actual ids. Only then does the server
            // put the ids into a hash table. A cached plan would compare each delivery with the whole list.
            let erase = query(&erase, binds).persistent(false);
            let erased = tx.run(|on| erase.execute(on)).await?;
            tx.commit().await.map(|()| erased.rows_affected())
        });
        let ended = ended.await.ok_or_else(|| {
            Error::store(
                "the Tokio runtime shut down while payloads were erased",
                None,
            )
        })?;
        ended.map_err(|error| store_error(ERASING, error))
    }

    async fn erases_by_lookup(&self) -> Result<bool> {
        if !self.is_true(&self.db.sql.prefers_lookup).await? {
            return Ok(false);
        }
        if let Some(finds_all) = *lock(&self.lookup_finds_all) {
            return Ok(finds_all);
        }
        let finds_all: bool = self.is_true(&self.db.sql.lookup_finds_all).await?;
        *lock(&self.lookup_finds_all) = Some(finds_all);
        Ok(finds_all)
    }

    async fn is_true(&self, statement: &Statement) -> Result<bool> {
        let read = |row: &PgRow| row.try_get::<bool, _>(0);
        let found = (self.db.connections).fetch_with_retry(ERASING, statement, read);
        Ok(found.await?.first() == Some(&true))
    }

    pub(crate) async fn unerased_page(&self, after: Option<&str>) -> Result<Page<EventId>> {
        if after.is_none() {
            *lock(&self.lookup_finds_all) = None;
        }
        let binds = Binds::default()
            .bind("after", after.map(encode_id).unwrap_or_default())
            .bind("headers", ERASED_HEADERS)
            .bind("limit", PAGE as i64);
        let rows = self
            .db
            .connections
            .fetch(ERASING, &self.db.sql.unerased_events, binds)
            .await?;
        let read = |row: &PgRow| Ok((decode_id(row.try_get(0)?), row.try_get(1)?));
        let found: Vec<(Option<String>, bool)> = each_row(ERASING, &rows, read)?;
        let last = found.iter().rev().find_map(|(id, _)| id.clone());
        let unerased = found.into_iter().filter(|(_, is_erased)| !is_erased);
        Ok(Page {
            items: unerased
                .filter_map(|(id, _)| id.map(EventId::stored))
                .collect(),
            next: last.filter(|_| rows.len() == PAGE),
        })
    }
}
