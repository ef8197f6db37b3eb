//! How a transaction locks the ordering keys that it publishes with.
//!
//! A key is normally locked with an advisory lock. That is cheap, but uses an entry in the server's lock table,
//! which is shared by all clients and has only a few thousand entries. A transaction therefore takes at most
//! [`MAX_KEY_LOCKS`] advisory locks. For each further key it writes a row in `busy_keys` instead: a written row
//! stays locked until the transaction ends, and uses no entry in the lock table.
//!
//! A transaction with few keys must respect those rows, but only checks them while some transaction holds the
//! many-keys marker. The two modes proceed in this order:
//!
//! - *Few keys*: take the key's advisory lock, then check whether any transaction holds the many-keys marker. If
//!   so, also lock the key's row.
//! - *Many keys*: take the marker in shared mode. Unless this transaction already owns the key's row, wait until
//!   the key's advisory lock is free, without keeping the lock. Then lock the row.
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

/// How the keys of a batch are locked; the numbers are those of the texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyLocks {
    /// The transaction has few keys: each gets a lock of the server's table.
    Few = 0,
    /// Only the server knows how many the transaction has.
    Counted = 1,
    /// It has many: each gets a row.
    Many = 2,
}

impl KeyLocks {
    /// How the transaction of a handle locks `more` keys beside those that it has.
    pub(crate) fn of(handle: &PgHandle<'_>, more: usize) -> Self {
        match &handle.0 {
            _ if more > MAX_KEY_LOCKS => Self::Many,
            Kind::Own(_, marks) if marks.holder.count() > MAX_KEY_LOCKS => Self::Many,
            Kind::Own(..) | Kind::Alone(_) => Self::Few,
            Kind::Sqlx(_) | Kind::Foreign(_) | Kind::OwnForeign(..) => Self::Counted,
        }
    }
}
