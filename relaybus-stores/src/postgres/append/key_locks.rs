//! How a transaction locks the ordering keys that it publishes with.
//!
//! A key is normally locked with an advisory lock. That is cheap, but uses an entry in the server's lock table,
//! which is shared by all clients and has only a few thousand entries. A transaction therefore takes at most
//! [`MAX_KEY_LOCKS`] advisory locks. For each further key it writes a row in `busy_keys` instead: a written row
//! stays locked until the transaction ends, and uses no entry in the lock table.
//!
//! A transaction with few keys must wait for those rows too, but checking them is slow. So a transaction that uses rows
//! announces that by holding the *many-keys marker*, the advisory lock with the number -1, and the others check the
//! rows only while the marker is held. The two kinds of transaction lock a key as follows:
//!
//! - *Few keys*: take the key's advisory lock, then check whether any transaction holds the many-keys marker. If
//!   so, also lock the key's row.
//! - *Many keys*: take the marker in shared mode. Unless this transaction already owns the key's row, try the key's
//!   advisory lock. If the lock is free, release it again at once, so that it uses no entry in the lock table.
//!   Otherwise wait for the lock, and hold it until the transaction ends. Then lock the row.
//!
//! Each side first announces itself and then checks for the other, so at least one of them sees the other under any
//! interleaving. A few-keys transaction holds the advisory lock while it waits for the row, but a many-keys
//! transaction never requests that lock again once it has the row. The two can therefore only deadlock by
//! publishing the same keys in different orders, as any two transactions can. No transaction waits for a key that
//! is not locked.
//!
//! The rows are meaningless once their transaction has ended, and a purge deletes them. A server crash also removes
//! them, together with the open transactions.

use crate::postgres::connection::handle::{Kind, PgHandle};
use crate::postgres::sql::MAX_KEY_LOCKS;

/// How a statement locks the ordering keys of its batch. The numbers are the values of the parameter `key_locks` in
/// `sql/append.sql`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyLocks {
    /// The transaction has at most [`MAX_KEY_LOCKS`] keys, and takes an advisory lock for each.
    Few = 0,
    /// The store does not know how many keys the transaction has locked, for example because the application opened it.
    /// The statement then counts them in a transaction-local setting, and itself chooses between advisory locks (few
    /// keys) and row locks (many keys).
    Counted = 1,
    /// The transaction has more than [`MAX_KEY_LOCKS`] keys. So many advisory locks could fill the server's lock table,
    /// so it locks a row of the table `busy_keys` for each key instead.
    Many = 2,
}

impl KeyLocks {
    /// Chooses how the next statement in the handle's transaction locks its ordering keys. `more` is the number of keys
    /// in that statement. The choice depends on the transaction's total number of keys. If the store does not know that
    /// total, it returns `Counted`, which leaves the choice to the SQL statement.
    pub(crate) fn of(handle: &PgHandle<'_>, more: usize) -> Self {
        match &handle.0 {
            _ if more > MAX_KEY_LOCKS => Self::Many,
            Kind::StoreSqlx(_, state) if state.holder.count() > MAX_KEY_LOCKS => Self::Many,
            Kind::StoreSqlx(..) | Kind::Detached(_) => Self::Few,
            Kind::AppSqlx(_) | Kind::AppClient(_) | Kind::StoreClient(..) => Self::Counted,
        }
    }
}
