//! Inserts events and their deliveries with one statement, choosing the cheapest statement that fits the batch.
//!
//! Ordering keys are normally locked with advisory locks. A transaction that has too many keys uses row locks instead
//! (*many-keys mode*, see `key_locks`). The ordinary statements for keyed events do not check those row locks, so they
//! store nothing while any transaction is in that mode. The insert is then repeated with a slower statement that takes
//! the row locks too.

use std::collections::HashSet;

use super::Publisher;
use super::key_locks::KeyLocks;
use super::rows::{Row, key_lock_ids, values_of};
use crate::postgres::connection::handle::{PgAnswer, PgColumn, PgHandle, RunError, number};
use crate::postgres::connection::values::Values;
use crate::statements::Statement;

impl Publisher {
    /// Inserts events with their deliveries, and returns which of them were inserted. `fresh` means that all ids are
    /// newly generated, so that none can exist yet.
    pub(crate) async fn insert_rows(
        &self,
        handle: &mut PgHandle<'_>,
        rows: &[Row<'_>],
        fresh: bool,
    ) -> std::result::Result<Stored, RunError> {
        if rows.is_empty() {
            return Ok(Stored::All(0));
        }
        // The faster statements for newly generated (`fresh`) ids report only how many deliveries they inserted. For a
        // batch without deliveries, that count is 0 whether or not the events were stored, so use the other statements.
        let fresh = fresh && rows.iter().any(|row| !row.handlers.is_empty());
        let slots = key_lock_ids(rows);
        let locks = KeyLocks::of(handle, slots.len());
        if slots.is_empty() || locks != KeyLocks::Many {
            let stored = self
                .insert_with_few_keys(handle, rows, fresh, (&slots, locks))
                .await?;
            if slots.is_empty() || stored.len() > 0 {
                return Ok(stored);
            }
            // The fast statement stored nothing. It does that while any transaction is in many-keys mode (see the
            // module documentation), because it does not check that mode's row locks. Retry with a slower statement
            // below, which takes those row locks too. The cause may instead be that the events already exist or that
            // the subscriptions have changed. The slower statement then stores nothing either.
        }
        let values = values_of(rows, Some((slots, locks)), fresh);
        if fresh {
            let text = &self.db.sql.append_batch_fresh_of_many_keys;
            return self
                .insert_all_or_none(handle, text, &values, rows.len())
                .await;
        }
        let text = &self.db.sql.append_batch_of_many_keys;
        self.insert_some(handle, text, &values).await
    }

    async fn insert_with_few_keys(
        &self,
        handle: &mut PgHandle<'_>,
        rows: &[Row<'_>],
        fresh: bool,
        (slots, locks): (&[i32], KeyLocks),
    ) -> std::result::Result<Stored, RunError> {
        if let [row] = rows
            && !row.handlers.is_empty()
        {
            let is_usual: bool = fresh && row.is_usual(locks);
            let text = match (row.order_key(), fresh) {
                _ if is_usual => &self.db.sql.append_usual,
                (None, true) => &self.db.sql.append_one_fresh,
                (None, false) => &self.db.sql.append_one,
                (Some(_), true) => &self.db.sql.append_one_keyed_fresh,
                (Some(_), false) => &self.db.sql.append_one_keyed,
            };
            let values = row.values(locks, fresh, is_usual);
            return self.insert_all_or_none(handle, text, &values, 1).await;
        }
        if fresh && rows.iter().all(|row| row.envelope_key().is_none()) {
            let values = values_of(rows, None, true);
            let text = &self.db.sql.append_batch_fresh;
            return self
                .insert_all_or_none(handle, text, &values, rows.len())
                .await;
        }
        let values = values_of(rows, Some((slots.to_vec(), locks)), fresh);
        if fresh {
            let text = &self.db.sql.append_batch_fresh_keyed;
            return self
                .insert_all_or_none(handle, text, &values, rows.len())
                .await;
        }
        self.insert_some(handle, &self.db.sql.append_batch, &values)
            .await
    }

    /// Runs a statement that stores either all its events or none. The statement's row count is the number of inserted
    /// deliveries, so any count above 0 means that all events were stored.
    async fn insert_all_or_none(
        &self,
        handle: &mut PgHandle<'_>,
        text: &Statement,
        values: &Values<'_>,
        events: usize,
    ) -> std::result::Result<Stored, RunError> {
        let result = handle
            .run(text, values, &[], self.db.connections.link())
            .await?;
        Ok(Stored::All(if result.affected > 0 { events } else { 0 }))
    }

    /// Runs a statement that skips existing events, and returns the positions of those that it has stored.
    async fn insert_some(
        &self,
        handle: &mut PgHandle<'_>,
        text: &Statement,
        values: &Values<'_>,
    ) -> std::result::Result<Stored, RunError> {
        let result = handle.run(text, values, &[PgColumn::Int8], self.db.connections.link());
        Ok(Stored::indexes(result.await?))
    }
}

/// Which of a statement's events were inserted. `All` comes from an all-or-nothing statement, and holds the number of
/// events or 0. `Some` comes from a statement that skips existing events, and holds the indexes of the inserted ones.
pub(crate) enum Stored {
    All(usize),
    Some(HashSet<usize>),
}

impl Stored {
    /// Reads the result of a statement that returns the 1-based positions of the events that it has inserted.
    fn indexes(result: PgAnswer) -> Self {
        Self::Some(
            result
                .rows
                .iter()
                .filter_map(|row| usize::try_from(number(row.first()).ok()? - 1).ok())
                .collect(),
        )
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::All(count) => *count,
            Self::Some(indexes) => indexes.len(),
        }
    }

    pub(crate) fn contains(&self, index: usize) -> bool {
        match self {
            Self::All(count) => index < *count,
            Self::Some(indexes) => indexes.contains(&index),
        }
    }
}
