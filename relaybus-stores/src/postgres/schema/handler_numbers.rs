//! Maps handler names to the small integers by which delivery and event rows refer to handlers.
//!
//! Invariant: a number is assigned once and is never revoked or reused, because events record which handlers they
//! have had. Names are registered on an internal connection, outside any application transaction, so a number that
//! this process has cached cannot be rolled back. The registration holds no lock except its own advisory lock.
//!
//! # The cache
//!
//! A publish looks up handler numbers in an in-process cache. The cache becomes stale if the tables are restored
//! while the process runs: by a failover to a replica that lacks the newest names, by a restore from backup, or by
//! dropping and recreating the tables. A delivery could then be stored for the wrong handler. Two safeguards
//! prevent this, and neither adds any cost to a publish:
//!
//! - *Numbers are derived from names.* A number is the hash of the name, or the next free number after it. A name that
//!   is lost and registered again therefore gets the same number. The cached number is correct again as soon as any
//!   process registers the name, and refers to no handler until then. This safeguard does not cover names whose hashes
//!   collide (one pair in 32767), or a stored number that was not derived from its name.
//! - *New connections clear the cache.* A restore or failover closes the server's connections. So the store clears
//!   the cache whenever it opens a connection for writing, and reads the numbers again. A connection to the
//!   restored server is never used with numbers from before the restore.
//!
//! A publish inside a transaction reads the numbers through that transaction. Waiting for a second connection could
//! deadlock behind a connection pooler. The publish therefore uses one (`second_connection`) only to register a new
//! name, or if its database role may not read the `handlers` table.
//!
//! # Races
//!
//! - *The restore happens between the lookup and the statement.* The connection is acquired before the lookup, so
//!   the statement fails on it. A retry on another connection repeats the lookup.
//! - *The restore happens while the numbers are being read.* The store notes how many connections it has opened
//!   before the query, and uses the result only while that count is unchanged.
//! - *The connection used for reading predates the restore.* That connection is dead, so the next one is used.
//! - *The restore closes no connections*, because someone edits the rows of `handlers` manually, or the old server
//!   keeps responding after a failover. Dispatchers detect this when they check their lanes, and their sessions
//!   end. Each new session reads the numbers again.
//! - *The connection comes from the application's own pool, or goes through a pooler* in transaction mode and
//!   outlives the server. The store then cannot learn anything from new connections, and relies only on numbers
//!   being derived from names.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, PoisonError};

use relaybus::{Error, Result, registry::HandlerId};
use sqlx::postgres::PgRow;
use sqlx::{FromRow, Row};

use super::Schema;
use crate::postgres::background::run_to_completion;
use crate::postgres::connection::handle::{PgColumn, PgHandle};
use crate::postgres::connection::second_connection::unavailable;
use crate::postgres::connection::values::{PgValue, Values};
use crate::postgres::encoding::args::{Binds, key_hash, key_lock_id, query};
use crate::postgres::error::{RunError, STORING, store_error};

/// The second key of the advisory lock that serializes the registration of handler names.
const REGISTRATION: i32 = -2;
/// The tables refer to each handler by a `smallint` instead of its name. These numbers run from 1 to this value.
const NUMBERS: u64 = i16::MAX as u64;

/// The in-process cache of the numbers that stand for handler names in the tables.
#[derive(Debug, Default)]
pub(crate) struct NumberCache {
    numbers: HashMap<HandlerId, i16>,
    /// How many connections the store had opened (`ServerLink::connection_epoch`) when the numbers were read. A newer
    /// connection may reach a database that was restored from a backup, and so makes the cache stale. `None` if the
    /// cache is empty or has been invalidated explicitly.
    opened: Option<u64>,
}

impl Schema {
    /// Returns the numbers that stand for the handlers `names` in the tables, and registers the handlers that have none
    /// yet.
    ///
    /// A caller that writes these numbers must acquire its connection before this call. The database may have been
    /// restored from a backup with other numbers, and opening a connection is what clears the cached ones.
    pub(crate) async fn handler_numbers<'n>(
        &self,
        names: impl Iterator<Item = &'n HandlerId> + Clone + Send,
    ) -> Result<HashMap<HandlerId, i16>> {
        if let Ok(known) = self.with_cache(|numbers| pick(numbers, names.clone())) {
            return Ok(known);
        }
        if let Ok(known) = pick(&self.read_handlers().await?, names.clone()) {
            return Ok(known);
        }
        let wanted = names.clone().map(|name| name.as_str().to_owned()).collect();
        self.register(wanted).await?;
        pick(&self.read_handlers().await?, names).map_err(|name| {
            Error::store(
                format!(
                    "could not register the handler `{name}`: a store supports at most {NUMBERS} handler names"
                ),
                None,
            )
        })
    }

    /// Returns the numbers that stand for the handlers `names` in the tables, for a caller that has a transaction open
    /// on `handle`. It reads them in that transaction, and uses a second connection only if some are missing there,
    /// because waiting for one can deadlock behind a pooler.
    pub(crate) async fn handler_numbers_in<'n>(
        self: &Arc<Self>,
        handle: &mut PgHandle<'_>,
        names: impl Iterator<Item = &'n HandlerId> + Clone + Send,
    ) -> Result<HashMap<HandlerId, i16>> {
        if let Ok(known) = self.with_cache(|numbers| pick(numbers, names.clone())) {
            return Ok(known);
        }
        let read = Box::pin(self.read_handlers_in(handle)).await;
        match pick(
            &read.map_err(|error| error.into_error(STORING))?,
            names.clone(),
        ) {
            Ok(known) => Ok(known),
            Err(_) => {
                let (schema, names) = (Arc::clone(self), Vec::from_iter(names.cloned()));
                let read = Box::pin(async move { schema.handler_numbers(names.iter()).await });
                self.connections
                    .on_second_connection(read)
                    .await
                    .ok_or_else(unavailable)?
            }
        }
    }

    /// Returns the number that stands for a handler in the tables, for completing a delivery that this process has
    /// claimed. A stale cache entry is acceptable, because a completion with a wrong number merely fails.
    pub(crate) async fn claimed_handler(&self, name: &HandlerId) -> Result<Option<i16>> {
        let last = {
            let cache = self.handlers.read().unwrap_or_else(PoisonError::into_inner);
            cache.numbers.get(name).copied()
        };
        match last {
            Some(number) => Ok(Some(number)),
            None => self.known_handler(name).await,
        }
    }

    /// Returns the number that stands for a handler in the tables, or `None` if the handler is not registered. This
    /// does not register it.
    pub(crate) async fn known_handler(&self, name: &HandlerId) -> Result<Option<i16>> {
        let known = self.with_cache(|numbers| numbers.get(name).copied());
        match known {
            Some(number) => Ok(Some(number)),
            None => Ok(self.read_handlers().await?.get(name).copied()),
        }
    }

    /// Calls `read` with the cached map from handler names to their numbers in the tables. It passes an empty map if
    /// the store has opened a connection since the cache was filled, because that connection may reach a database that
    /// was restored from a backup.
    fn with_cache<T>(&self, read: impl FnOnce(&HashMap<HandlerId, i16>) -> T) -> T {
        let cache = self.handlers.read().unwrap_or_else(PoisonError::into_inner);
        if cache.opened == Some(self.connections.link().connection_epoch()) {
            read(&cache.numbers)
        } else {
            read(&HashMap::new())
        }
    }

    /// Invalidates the cached map from handler names to their numbers in the tables, so that the next lookup reads it
    /// again.
    pub(crate) fn invalidate_numbers(&self) {
        self.handlers
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .opened = None;
    }

    async fn register(&self, mut wanted: Vec<String>) -> Result<()> {
        // A handler's number is the hash of its name, or the next free number. Sort the names, so that a collision
        // between two of them is always resolved in the same way.
        wanted.sort_unstable();
        wanted.dedup();
        let mut tx = self.connections.internal("register handlers").await?;
        let names = self.sql.known_handlers.clone();
        let text = self.sql.add_handler_names.clone();
        let class = self.names.lock_class() ^ key_lock_id(key_hash("relaybus handlers"));
        let prepared = self.connections.prepared();
        let added = run_to_completion(async move {
            tx.begin_locked(class, REGISTRATION).await?;
            let known = query(&names, Binds::default()).persistent(prepared);
            let rows = tx.run(|on| known.fetch_all(on)).await?;
            let taken = rows.iter().map(<(i16, String)>::from_row);
            let taken = taken.collect::<sqlx::Result<HashMap<i16, String>>>()?;
            let (numbers, names) = assign_numbers(taken, wanted);
            let add = Binds::default().bind("ids", numbers).bind("names", names);
            let add = query(&text, add).persistent(prepared);
            tx.run(|on| add.execute(on)).await?;
            tx.commit().await
        });
        match added.await {
            Some(added) => added.map_err(|error| store_error("register handlers", error)),
            None => Err(Error::store(
                "the Tokio runtime shut down while handlers were being registered",
                None,
            )),
        }
    }

    pub(crate) async fn read_handlers(&self) -> Result<HashMap<HandlerId, i16>> {
        const READING: &str = "read the handlers";
        // Read the count of opened connections before the query, not after it. A connection that is opened during the
        // query may reach a database that was restored from a backup, and must invalidate the cached result.
        let opened = self.connections.link().connection_epoch();
        let read = |row: &PgRow| Ok((HandlerId::stored(row.try_get(1)?), row.try_get(0)?));
        let found = (self.connections).fetch_with_retry(READING, &self.sql.known_handlers, read);
        let numbers: HashMap<HandlerId, i16> = found.await?.into_iter().collect();
        self.cache_numbers(&numbers, opened);
        Ok(numbers)
    }

    /// Reads the map from handler names to their numbers in the caller's transaction. It first checks that the role may
    /// read the table, and returns an empty map if not, because a permission error would abort the transaction.
    async fn read_handlers_in(
        &self,
        handle: &mut PgHandle<'_>,
    ) -> Result<HashMap<HandlerId, i16>, RunError> {
        let (opened, values) = (
            self.connections.link().connection_epoch(),
            Values::default(),
        );
        let allowed = handle.run(
            &self.sql.may_read_handlers,
            &values,
            &[PgColumn::Int8],
            self.connections.link(),
        );
        if allowed.await?.rows.is_empty() {
            return Ok(HashMap::new());
        }
        let columns = [PgColumn::Int8, PgColumn::Text];
        let answer = handle
            .run(
                &self.sql.handlers_for_client,
                &values,
                &columns,
                self.connections.link(),
            )
            .await?;
        let numbers = answer.rows.iter().filter_map(|row| match row.as_slice() {
            [PgValue::Int8(Some(number)), PgValue::Text(Some(name))] => Some((
                HandlerId::stored(name.to_string()),
                i16::try_from(*number).ok()?,
            )),
            _ => None,
        });
        let numbers = numbers.collect();
        self.cache_numbers(&numbers, opened);
        Ok(numbers)
    }

    /// Caches the numbers that stand for handlers in the tables. `opened` is how many connections the store had opened
    /// (`ServerLink::connection_epoch`) before they were read. Numbers from before a newer connection are discarded,
    /// because that connection may reach a database that was restored from a backup.
    pub(crate) fn cache_numbers(&self, numbers: &HashMap<HandlerId, i16>, opened: u64) {
        let mut cache = self
            .handlers
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        if cache.opened < Some(opened) {
            cache.numbers.clear();
            cache.opened = Some(opened);
        }
        if cache.opened == Some(opened) {
            // Merge instead of replacing, because a transaction's snapshot may lack the newest names.
            cache.numbers.extend(numbers.clone());
        }
    }
}

/// Looks up `names` in `numbers`. The error is the first name that is missing.
fn pick<'n>(
    numbers: &HashMap<HandlerId, i16>,
    names: impl Iterator<Item = &'n HandlerId>,
) -> std::result::Result<HashMap<HandlerId, i16>, HandlerId> {
    names
        .map(|name| {
            numbers
                .get(name)
                .map(|number| (name.clone(), *number))
                .ok_or_else(|| name.clone())
        })
        .collect()
}

/// Assigns a number to each wanted name that has none yet: the name's hash, or the next free number after it. A name is
/// left out if all numbers are taken.
fn assign_numbers(mut taken: HashMap<i16, String>, wanted: Vec<String>) -> (Vec<i16>, Vec<String>) {
    let existing: std::collections::HashSet<String> = taken.values().cloned().collect();
    let mut added = (Vec::new(), Vec::new());
    for name in wanted.into_iter().filter(|name| !existing.contains(name)) {
        let hash = key_hash(&name).cast_unsigned();
        for step in 0..NUMBERS {
            // The number is at most `NUMBERS`, so it fits an `i16`.
            let number = i16::try_from((hash.wrapping_add(step)) % NUMBERS + 1).unwrap_or(i16::MAX);
            if let Entry::Vacant(free) = taken.entry(number) {
                free.insert(name.clone());
                added.0.push(number);
                added.1.push(name);
                break;
            }
        }
    }
    added
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(taken: &[(i16, &str)], wanted: &[&str]) -> Vec<(i16, String)> {
        let taken = taken
            .iter()
            .map(|(number, name)| (*number, (*name).to_owned()))
            .collect();
        let (numbers, names) = assign_numbers(
            taken,
            wanted.iter().map(|name| (*name).to_owned()).collect(),
        );
        numbers.into_iter().zip(names).collect()
    }

    #[test]
    fn a_handler_number_is_derived_from_the_handler_name() {
        // Deliveries store these numbers. With a different hash function, a name that is registered again after a
        // restore would get a different number than running processes have cached.
        assert_eq!(of(&[], &["a", "b"]), of(&[(7, "c")], &["a", "b"]));
        let alone = of(&[], &["orders.ship"]);
        assert_eq!(of(&[], &["orders.bill", "orders.ship"])[1], alone[0]);
        assert_eq!(alone[0].0, ORDERS_SHIP);
    }

    const ORDERS_SHIP: i16 = 14_360;

    #[test]
    fn a_name_whose_hash_collides_takes_the_next_number() {
        let (first, _) = of(&[], &["a"])[0].clone();
        assert_eq!(
            of(&[(first, "other")], &["a"]),
            [(first + 1, "a".to_owned())]
        );
        assert_eq!(of(&[(first, "a")], &["a"]), []);
        let all: Vec<String> = (1..=i16::MAX).map(|number| format!("h{number}")).collect();
        let all: Vec<(i16, &str)> = (1..=i16::MAX).zip(all.iter().map(String::as_str)).collect();
        assert_eq!(of(&all, &["one more"]), []);
        assert_eq!(
            of(&all[..all.len() - 1], &["one more"]),
            [(i16::MAX, "one more".to_owned())]
        );
    }
}
