//! The connections that the store uses.
//!
//! | Connections | Purpose | Module |
//! | --- | --- | --- |
//! | The pool | Transactions; handlers never use the whole pool | `transaction`, `commit`, `shares` |
//! | Two | Publishing without a transaction | `append/shared_connections` |
//! | One per dispatcher | The dispatcher's session | `session_connection` |
//! | Up to four | Lists, lookups and purges | `own_statements` |
//! | Two | Notifications: one listens, one sends | `wakeups` |
//!
//! The store's internal work never waits for the pool. All connections use the pool's credentials (`login`).
//!
//! Every wait for the server has a bound. Sessions and notifications have timeouts. All other statements may be slow, and
//! pass the watchdog of `silence` in `pooled`, `handle_statements` or `commit`.
//!
//! A transaction's connection is in one of these states. `pooled_transaction` defines the guard.
//!
//! | State | Holder | On the server | Next |
//! | --- | --- | --- | --- |
//! | Open | `PgTransaction` | The caller's transaction | Chained or empty after a commit; ending after a rollback or drop |
//! | Chained | `PgTransaction` | The transaction that the commit began for the handler's next delivery | As when open |
//! | Empty | `PooledTransaction`, with `is_empty` | An empty transaction without the guard, because sqlx expects one | Kept or ending |
//! | Kept | `ReusableConnections` | The same empty transaction | Open, or ending if no transaction follows |
//! | Ending | The task of `PooledTransaction::end` | The rollback, and the end of the empty transaction | Returned, or closed after a failure |
//! | Returned | The pool, after a drop of `Pooled` with `is_reusable` | No transaction and no guard | Open |
//! | Closed | None, after a drop of `Pooled` without `is_reusable` | The backend ends | |
//!
//! `rollback` closes a connection that is marked `lost` at once. A drop cannot see that flag, so it sends `ROLLBACK`, and
//! holds its place in the pool until the watchdog gives up again.

mod activity;
pub(super) mod checkout;
mod closing;
pub(super) mod commit;
pub(super) mod handle;
mod handle_statements;
pub(super) mod login;
pub(super) mod own_statements;
pub(super) mod pooled;
mod pooled_transaction;
pub(super) mod pooler;
pub(super) mod read_only;
pub(super) mod reuse;
pub(super) mod second_connection;
pub(super) mod session_connection;
pub(super) mod shares;
pub(super) mod silence;
pub(super) mod spare;
pub(super) mod sqlx_internals;
pub(super) mod stale;
pub(super) mod timeline;
mod tls;
pub(super) mod transaction;
pub(super) mod values;
