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
use crate::postgres::connection::handle::{PgColumn, PgHandle, number};
use crate::postgres::connection::values::Values;
use crate::postgres::error::RunError;
use crate::statements::Statement;

impl Publisher {
    /// Inserts events with their deliveries, and returns which of them were inserted. `fresh` means that all ids are
    /// newly generated, so that none can exist yet.
    pub(crate) async fn insert_rows(
        &self,
        handle: &mut PgHandle<'_>,
        rows: &[Row<'_>],
        fresh: bool,
    ) -> Result<Stored, RunError> {
        if rows.is_empty() {
            return Ok(Stored::All(0));
        }
        // The faster statements for newly generated (`fresh`) ids report only how many deliveries they inserted. For a
        // batch without deliveries, that count is 0 whether or not the events were stored, so use the other statements.
        let fresh = fresh && rows.iter().any(|row| !row.handlers.is_empty());
        let slots = key_lock_ids(rows);
        let locks = KeyLocks::of(handle, slots.len());
        if slots.is_empty() || locks != KeyLocks::Many {
            let (insert, values) = self.insert_with_few_keys(rows, fresh, &slots, locks);
            let stored = self.run_insert(handle, insert, &values).await?;
            if slots.is_empty() || stored.len() > 0 {
                return Ok(stored);
            }
            // The fast statement stored nothing. It does that while any transaction is in many-keys mode (see the
            // module documentation), because it does not check that mode's row locks. Retry with a slower statement
            // below, which takes those row locks too. The cause may instead be that the events already exist or that
            // the subscriptions have changed. The slower statement then stores nothing either.
        }
        let (sql, values) = (&self.db.sql, values_of(rows, Some((slots, locks)), fresh));
        let insert = match fresh {
            true => Insert::AllOrNone(&sql.append_batch_fresh_of_many_keys, rows.len()),
            false => Insert::Some(&sql.append_batch_of_many_keys),
        };
        self.run_insert(handle, insert, &values).await
    }

    /// Chooses the cheapest statement that takes only advisory locks, and builds its values.
    fn insert_with_few_keys<'e>(
        &self,
        rows: &[Row<'e>],
        fresh: bool,
        slots: &[i32],
        locks: KeyLocks,
    ) -> (Insert<'_>, Values<'e>) {
        let sql = &self.db.sql;
        if let [row] = rows
            && !row.handlers.is_empty()
        {
            let is_usual: bool = fresh && row.is_usual(locks);
            let statement = match (row.order_key(), fresh) {
                _ if is_usual => &sql.append_usual,
                (None, true) => &sql.append_one_fresh,
                (None, false) => &sql.append_one,
                (Some(_), true) => &sql.append_one_keyed_fresh,
                (Some(_), false) => &sql.append_one_keyed,
            };
            let values = row.values(locks, fresh, is_usual);
            return (Insert::AllOrNone(statement, 1), values);
        }
        let has_keys: bool = !fresh || rows.iter().any(|row| row.envelope_key().is_some());
        let insert = match (fresh, has_keys) {
            (true, false) => Insert::AllOrNone(&sql.append_batch_fresh, rows.len()),
            (true, true) => Insert::AllOrNone(&sql.append_batch_fresh_keyed, rows.len()),
            (false, _) => Insert::Some(&sql.append_batch),
        };
        let keys = has_keys.then(|| (slots.to_vec(), locks));
        (insert, values_of(rows, keys, fresh))
    }

    async fn run_insert(
        &self,
        handle: &mut PgHandle<'_>,
        insert: Insert<'_>,
        values: &Values<'_>,
    ) -> Result<Stored, RunError> {
        let link = self.db.connections.link();
        Ok(match insert {
            Insert::AllOrNone(statement, events) => {
                let result = handle.run(statement, values, &[], link).await?;
                Stored::All(if result.affected > 0 { events } else { 0 })
            }
            Insert::Some(statement) => {
                let result = handle
                    .run(statement, values, &[PgColumn::Int8], link)
                    .await?;
                let index = |row: &Vec<_>| usize::try_from(number(row.first()).ok()? - 1).ok();
                Stored::Some(result.rows.iter().filter_map(index).collect())
            }
        })
    }
}

/// A statement that inserts events.
enum Insert<'s> {
    /// It stores either all of this many events or none. Its row count is the number of inserted deliveries, so any
    /// count above 0 means that all events were stored.
    AllOrNone(&'s Statement, usize),
    /// It skips existing events, and returns the 1-based positions of those that it has stored.
    Some(&'s Statement),
}

/// Which of a statement's events were inserted. `All` comes from an all-or-nothing statement, and holds the number of
/// events or 0. `Some` comes from a statement that skips existing events, and holds the indexes of the inserted ones.
pub(crate) enum Stored {
    All(usize),
    Some(HashSet<usize>),
}

impl Stored {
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
