//! Families of transaction handles: which connection and transaction types a store
//! can write through.

use std::any::TypeId;
use std::fmt;

use super::Database;

/// A marker type that groups the handles (connection and transaction types) that one kind of store can write
/// through. For example, all SQLite handles form one family.
///
/// Each store declares its family, which determines the connection and transaction types (handles) that it accepts. A
/// store that wraps another store should declare the inner store's family, so that both accept the same handles.
pub trait Family: Send + Sync + 'static {
    /// The borrowed connection on which the store runs its statements.
    type Handle<'c>: Send;
    /// The name of this kind of store, for use in messages.
    const NAME: &'static str;
}

/// A connection or transaction type that you can publish through. `F` identifies the kind of store that accepts it,
/// such as SQLite.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a handle of a `{F}` transaction",
    label = "the bus's store cannot write through this type",
    note = "pass the transaction of `bus.transaction`, or a connection or transaction of the store's own database client",
    note = "for a transaction from `bus.begin()`, pass `tx.store_transaction()`",
    note = "on PostgreSQL, a client other than sqlx 0.9 needs a feature of `relaybus-stores`: `sqlx-0_8`, `sea-orm-2`, `diesel-2`, `diesel-async-0_10`, `tokio-postgres-0_7` or `deadpool-postgres-0_15`",
    note = "a pool or a bus is not a transaction: begin one, or use `publish_detached` to publish the event in its own transaction",
    note = "a `RelayBus` without a store type can only publish through `&mut AnyTransaction`; to publish through a database client's connection, take `State<RelayBus<TheStore>>`"
)]
pub trait HandleOf<F: Family>: Send {
    /// Borrows the underlying connection for one statement.
    fn handle(&mut self) -> F::Handle<'_>;

    /// Returns the database that this handle writes to, if it is known. See
    /// [`Backend::database`](super::Backend::database).
    ///
    /// The default returns `None`, in which case the bus does not check that the handle belongs to the store's
    /// database.
    fn database(&self) -> Option<&Database> {
        None
    }

    /// Where the handle itself is: what tells running transactions apart.
    #[doc(hidden)]
    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

impl<F: Family, H: HandleOf<F> + ?Sized> HandleOf<F> for &mut H {
    fn handle(&mut self) -> F::Handle<'_> {
        (**self).handle()
    }

    fn database(&self) -> Option<&Database> {
        (**self).database()
    }

    fn address(&self) -> usize {
        (**self).address()
    }
}

/// Declares that the transactions of one kind of store (a [`Family`]) can be passed to a handler as `&mut H`. This is
/// the compile-time counterpart of [`StoreTransaction::lend`].
///
/// A store implements this trait on its [`Family`] marker type, once for each transaction type that it can pass to a
/// handler. `handlers![..]` uses it to check the transaction parameter of each handler.
///
/// [`StoreTransaction::lend`]: super::StoreTransaction::lend
#[diagnostic::on_unimplemented(
    message = "`{H}` is not a transaction handle of this bus's store (`{Self}`)",
    label = "takes `&mut {H}`, which this store does not provide",
    note = "use a transaction or connection type of the bus's store, or do not register this handler on this bus",
    note = "on PostgreSQL, a client other than sqlx 0.9 needs a feature of `relaybus-stores`: `sqlx-0_8`, `sea-orm-2`, `diesel-2`, `diesel-async-0_10` or `deadpool-postgres-0_15`; with `diesel-2` take `&mut DieselTransaction`, and with deadpool take `&mut DeadpoolTransaction`"
)]
pub trait Lends<H>: Family {}

/// A type's `TypeId` and name. It can be created in a constant, compared, and shown in error messages.
#[derive(Clone, Copy)]
pub struct TypeRef {
    id: fn() -> TypeId,
    name: fn() -> &'static str,
}

impl TypeRef {
    /// Returns the `TypeRef` for `T`.
    #[must_use]
    pub const fn of<T: ?Sized + 'static>() -> Self {
        Self {
            id: TypeId::of::<T>,
            name: std::any::type_name::<T>,
        }
    }

    /// Returns the type's `TypeId`.
    #[must_use]
    pub fn id(&self) -> TypeId {
        (self.id)()
    }

    /// The name of the type, for messages.
    #[must_use]
    pub fn name(&self) -> &'static str {
        (self.name)()
    }

    /// The path of a tuple's first type, without its generic arguments.
    pub(crate) fn first_path(&self) -> &'static str {
        let mut parts = self.name().trim_start_matches('(').split(['<', ',']);
        parts.next().unwrap_or_default()
    }

    /// The name without module paths, which are often private.
    pub(crate) fn short_name(&self) -> String {
        let paths = self.name().split_inclusive(['<', ',', ' ', '&', '(', '[']);
        paths.filter_map(|path| path.rsplit("::").next()).collect()
    }
}

impl fmt::Debug for TypeRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl PartialEq for TypeRef {
    fn eq(&self, other: &Self) -> bool {
        self.id() == other.id()
    }
}
