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
pub(super) mod timeline;
mod tls;
pub(super) mod transaction;
pub(super) mod values;
