//! Erases the payloads of finished events.
//!
//! Invariant: an event with a pending or processing delivery keeps its payload.
//!
//! - *A publish or an operator adds a delivery meanwhile.* Both lock the event's row, as the first statement here does.
//!   The second statement sees a delivery that was added before the lock. After the lock, the event is erased and gets none.
//! - *A hand-over or a requeue runs meanwhile.* It changes the delivery's row in place, so every snapshot has the row.
//! - *Another worker erases the same events.* Locked rows are skipped. If that worker saw this worker's delivery as
//!   unfinished, neither erases the event, and the next purge does.

use relaybus::event::EventId;
use relaybus::store::operate::Page;
use relaybus::store::{ERASED_HEADERS, ERASED_PAYLOAD, EraseRequest};
use relaybus::{Error, Result};
use sqlx::Row;

use super::args::{Binds, decode_id, encode_id, query};
use super::background::to_its_end;
use super::error::store_error;
use super::inner::Inner;
use super::sql::BEGIN;

const ERASING: &str = "erase payloads";
/// The number of events that one page looks at.
const PAGE: usize = 2_000;

impl Inner {
    pub(super) async fn erase_payloads(&self, request: &EraseRequest<'_>) -> Result<u64> {
        let ids: Vec<Vec<u8>> = request
            .events
            .iter()
            .map(|id| encode_id(id.as_str()))
            .collect();
        let (pool, prepared) = (self.work().await?.clone(), self.prepared());
        let (lock, erase) = (self.sql.lock_unerased.clone(), self.sql.erase.clone());
        let keeps_dead = request.keeps_dead;
        let ended = to_its_end(async move {
            let mut tx = pool.begin_with(BEGIN).await?;
            let binds = Binds::default()
                .bind("ids", ids)
                .bind("headers", ERASED_HEADERS);
            let locked = query(&lock, binds)
                .persistent(prepared)
                .fetch_all(&mut *tx)
                .await?;
            let locked: sqlx::Result<Vec<Vec<u8>>> =
                locked.iter().map(|row| row.try_get(0)).collect();
            let binds = Binds::default()
                .bind("ids", locked?)
                .bind("payload", ERASED_PAYLOAD)
                .bind("headers", ERASED_HEADERS)
                .bind("keeps_dead", keeps_dead);
            // Not prepared: only a plan for these very ids compares the deliveries with a hash table of them.
            let erased = query(&erase, binds)
                .persistent(false)
                .execute(&mut *tx)
                .await?;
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

    pub(super) async fn unerased_events(&self, after: Option<&str>) -> Result<Page<EventId>> {
        let binds = Binds::default()
            .bind("after", after.map(encode_id).unwrap_or_default())
            .bind("headers", ERASED_HEADERS)
            .bind("limit", PAGE as i64);
        let rows = self.ask(ERASING, &self.sql.unerased_events, binds).await?;
        let mut page = Page {
            items: Vec::new(),
            next: None,
        };
        for row in &rows {
            let read = row.try_get(0).and_then(|id| Ok((id, row.try_get(1)?)));
            let (id, is_erased): (&[u8], bool) =
                read.map_err(|error| store_error(ERASING, error))?;
            if let Some(id) = decode_id(id) {
                page.items
                    .extend((!is_erased).then(|| EventId::stored(id.clone())));
                page.next = Some(id).filter(|_| rows.len() == PAGE);
            }
        }
        Ok(page)
    }
}
