//! The procedural macros of relaybus. Use them through the `relaybus` crate, which documents them.
//!
//! Each macro has its own folder and works in three steps: `parse` reads the input into a model, `check` enforces the
//! rules that involve several parts of the model, and `generate` writes the code. All errors in one input are reported
//! together (see `diag`). After an error, the macro still emits the item with a stub implementation, which avoids
//! follow-up errors. The generated code is small: a constant and calls into `relaybus::__private`.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod args;
mod catalog;
mod consumer;
mod consumers;
mod contract;
#[cfg(feature = "cron")]
mod cron;
#[cfg(feature = "cron")]
mod cron_syntax;
mod diag;
mod event;
#[cfg(test)]
mod expansions;
mod grammar;
mod handlers;
mod krate;
mod lint;
mod listed;
mod rewrite;
mod transaction;
mod value;

use proc_macro::TokenStream;

/// Derives the `Event` trait for a type that implements serde's `Serialize` and `Deserialize`.
///
/// ```
/// use relaybus::Event;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event("order.placed.v1", key = customer.id)]
/// struct OrderPlaced {
///     customer: Customer,
///     total: u64,
/// }
///
/// #[derive(Serialize, Deserialize)]
/// struct Customer {
///     id: String,
/// }
///
/// let event = OrderPlaced { customer: Customer { id: "c-7".into() }, total: 5 };
/// assert_eq!(OrderPlaced::TYPE, "order.placed.v1");
/// assert_eq!(event.ordering_key()?.unwrap(), "c-7");
/// # Ok::<(), relaybus::Error>(())
/// ```
///
/// `#[event(..)]` accepts these arguments, in any order:
/// - The event type (required): a string of 1 to 255 characters from `A-Za-z0-9 . _ : / -`.
/// - `formerly`: previous names of the event type, as one string or as a list in brackets, for example
///   `formerly = "order.placed.v0"`. The event's handlers then also receive events that were stored under a previous
///   name, and events from publishers that still use that name. Their payloads must deserialize as this Rust type.
/// - `key`: the source of the ordering key. This can be a field (`order_id`, `customer.id`, `0`), the path of a
///   function that takes `&Self` (`Self::key`, `keys::of_order`), or a closure (`|event| ..`). The value must implement
///   `KeyValue`. Events without a key are handled in no particular order.
/// - `priority`: `"high"`, `"normal"` or `"low"`, or a field, function or closure that gives a
///   `relaybus::event::Priority`. It cannot be combined with `key`.
/// - `tenant`: a field, function or closure, as for `key`. A handler serves tenants in turn. It cannot be combined with
///   `key`.
/// - `validate`: a function that takes `&Self` and returns `Result<(), E>` for any error type `E`. It runs before the
///   event is published, and again after the event is decoded for a handler.
/// - `crate`: the path to relaybus, if you use it through a crate that re-exports it.
///
/// On a generic type, the macro adds the trait bounds that an event needs to the type parameters. Every instantiation
/// has the same event type, so use a generic event only if each service always uses the same type arguments.
#[proc_macro_derive(Event, attributes(event))]
pub fn derive_event(input: TokenStream) -> TokenStream {
    event::expand(input.into()).into()
}

/// Declares an async function as an event handler. The bus calls it for each event of the given type. To use methods as
/// handlers, see [`macro@consumers`].
///
/// ```
/// use relaybus::{Envelope, Event, HandlerContext, State, consumer};
/// # #[derive(Event, serde::Serialize, serde::Deserialize)]
/// # #[event("order.placed.v1")]
/// # struct OrderPlaced { order_id: String }
/// # struct Mailer;
/// # impl Mailer { async fn confirm(&self, _: &str) -> std::io::Result<()> { Ok(()) } }
///
/// #[consumer(OrderPlaced, id = "shipping.confirm", retry(attempts = 5, initial_delay = "2s"), timeout = "30s")]
/// async fn confirm(event: Envelope<OrderPlaced>, mailer: State<Mailer>, context: &HandlerContext) -> std::io::Result<()> {
///     if context.attempt() > 1 {
///         println!("trying again: {}", event.id);
///     }
///     mailer.confirm(&event.payload.order_id).await
/// }
/// ```
///
/// **The function** can still be called directly, for example in tests. It returns `()`, or `Result<(), E>` for any
/// error type `E`. It can take these parameters, in any order:
/// - The event: `OrderPlaced`, `Envelope<OrderPlaced>`, or a reference to either.
/// - `&HandlerContext`, which describes the current attempt.
/// - `State<T>`, for application state that was provided to the bus.
/// - `CancellationToken`.
/// - The transaction handle, such as `&mut PgConnection`, if the handler is `transactional`.
/// - Any other type that implements `FromDelivery`.
///
/// **The attribute** takes the event's Rust type, and these optional arguments in any order:
/// - `id`: the handler id, under which the handler's deliveries are stored. It must be 1 to 255 bytes long, without `#`
///   or control characters. The default is the function's path, which changes when you move or rename the function, so
///   set an explicit id for production handlers.
/// - `retry(attempts = 5, initial_delay = "2s", factor = 2.0, max_delay =
///   "5m")`: overrides individual settings of the bus's retry policy. `attempts = "infinite"` retries forever.
/// - `timeout = "30s"`: the timeout for each attempt. `timeout = false` disables it. Defaults to the bus's handler
///   timeout.
/// - `concurrency = 4`: the maximum number of deliveries that this handler processes at once in this process.
///   Defaults to the bus's concurrency.
/// - `global_concurrency = 3` and `global_rate = "100/m"`: limits for the calls on all workers together. One worker at a
///   time then runs the handler. See `relaybus::docs::rate_limits`.
/// - `transactional`: runs the handler in a database transaction, and marks the delivery as completed in that same
///   transaction.
/// - `batch = 100`: lets up to this many events share one transaction. A function that takes `&[OrderPlaced]` or
///   `Vec<Envelope<OrderPlaced>>` is called once per batch, and need not be transactional. See `relaybus::docs::batches`.
/// - `backfill = "7d"` or `"all"`: gives the handler past events when it first subscribes. It requires durable
///   subscriptions. See `relaybus::docs::subscriptions`.
/// - `order = "strict"` (the default) or `"replay"`: with `"strict"`, the next event with the same ordering key waits
///   until the previous event's completion is stored durably. With `"replay"` it does not wait, so after a crash
///   several events of that key may be handled again, in order.
/// - `on_dead = "release"` (the default) or `"park"`: with `"park"`, a dead letter blocks the later events of its
///   ordering key until an operator requeues or discards it.
/// - `companion = Name`: the macro generates a type with the same name as the function, which `handlers![..]` uses.
///   This argument renames that type if another type or module already has the name.
/// - `crate = path`: the path to relaybus, if you use it through a crate that re-exports it.
///
/// Write a duration as an integer followed by `ms`, `s`, `m`, `h` or `d`.
#[doc(alias("handler", "subscriber", "listener"))]
#[proc_macro_attribute]
pub fn consumer(arguments: TokenStream, item: TokenStream) -> TokenStream {
    consumer::expand(arguments.into(), item.into()).into()
}

/// Declares the methods of an impl block that are marked `#[consumer(..)]` as event handlers.
///
/// ```
/// use relaybus::{Event, consumer, consumers};
/// # #[derive(Event, serde::Serialize, serde::Deserialize)]
/// # #[event("order.placed.v1")]
/// # struct OrderPlaced { order_id: String }
///
/// struct Shipping {
///     warehouse: String,
/// }
///
/// #[consumers]
/// impl Shipping {
///     #[consumer(OrderPlaced, id = "shipping.on_placed")]
///     async fn on_placed(&self, event: OrderPlaced) {
///         println!("{}: pack {}", self.warehouse, event.order_id);
///     }
/// }
/// ```
///
/// The bus calls the methods on the instance that you pass to the builder's `provide`, and fails to start if there is
/// no such instance. Each method takes `&self`, followed by the same parameters as a [`macro@consumer`] function. A
/// method's attribute accepts the same arguments as a function's, except `companion` and `crate`. The default handler
/// id is the method's path, such as `crate::module::Shipping::on_placed`. Other items in the block are not changed.
///
/// `#[consumers]` accepts these arguments, in any order:
/// - `companion = Name`: generates a crate-visible type that represents this block. List it in `handlers![..]` or
///   `module!` instead of the block's own type. If a type has several `#[consumers]` blocks, all but one of them need a
///   companion.
/// - `crate = path`: the path to relaybus, if you use it through a crate that re-exports it.
///
/// # Handling a whole catalog
///
/// To handle every event of a catalog, name the catalog in the attribute and put the attribute on an implementation of
/// the catalog's handler trait. Each trait method becomes a handler:
///
/// ```
/// use relaybus::{catalog, catalog::HandlerResult, consumers, Envelope, Event, HandlerContext};
/// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.placed.v1")] pub struct OrderPlaced {}
/// # #[catalog] pub enum OrderEvents { OrderPlaced(OrderPlaced) }
/// # struct Shipping;
///
/// #[consumers(OrderEvents, prefix = "shipping", retry(attempts = 5))]
/// impl OrderEventsHandlers for Shipping {
///     async fn on_order_placed(&self, event: &Envelope<OrderPlaced>, context: &HandlerContext) -> HandlerResult {
///         Ok(())
///     }
/// }
/// ```
///
/// The handler ids are `<prefix>.on_<event>`, where `prefix` defaults to the name of the implementing type. `retry`,
/// `timeout`, `concurrency`, the global limits, `order` and `on_dead` work as for [`consumer`] and apply to every method. Implement
/// `OrderEventsTxHandlers<H>` instead to run each method in a transaction. If the same type handles a second catalog,
/// give the second block a companion, such as `companion = ShippingReturns`.
#[proc_macro_attribute]
pub fn consumers(arguments: TokenStream, item: TokenStream) -> TokenStream {
    consumers::expand(arguments.into(), item.into()).into()
}

/// Declares an enum as an event catalog: a set of related events, with one variant per event.
///
/// ```
/// use relaybus::{catalog, catalog::Catalog, Event};
/// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.placed.v1")] pub struct OrderPlaced {}
/// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.shipped.v1")] pub struct OrderShipped {}
///
/// #[catalog]
/// pub enum OrderEvents {
///     OrderPlaced(OrderPlaced),
///     #[wire("Order Shipped")]
///     OrderShipped(OrderShipped),
/// }
///
/// assert_eq!(OrderEvents::NAME, "OrderEvents");
/// assert_eq!(OrderEvents::EVENTS[1].method, "on_order_shipped");
/// ```
///
/// The macro generates the following, with the same visibility as the enum:
/// - The trait `OrderEventsHandlers`, with one async method per event, such as `on_order_placed(&self, event:
///   &Envelope<OrderPlaced>, context: &HandlerContext) -> HandlerResult`. An implementation that misses an event does
///   not compile. Register the implementation with `#[consumers(OrderEvents)]` or with the builder's
///   `catalog_handlers`.
/// - The trait `OrderEventsTxHandlers<H>`, whose methods also take the store's transaction handle as `tx: &mut H`.
/// - `DynOrderEventsHandlers` and `DynOrderEventsTxHandlers<H>`, which are dyn-compatible versions of the two traits.
///   An `Arc` of such a trait object implements the original trait.
/// - An implementation of `Catalog`, which lists the variant names, event types and wire names and decodes events into
///   the enum, and an implementation of `From` for each event.
///
/// A handler can also take the enum itself: `#[consumer(OrderEvents)] async fn project(event: OrderEvents)`. It
/// receives all of the catalog's events under one handler id, so events with the same ordering key stay in order even
/// if their types differ. The compiler checks that its `match` covers every event.
///
/// To declare a subset of a catalog as a catalog of its own, use `of`: `#[catalog(of = OrderEvents)] enum Fulfilment {
/// OrderPlaced(OrderPlaced) }`.
///
/// `#[wire("..")]` on a variant sets the event's wire name: the name that broker messages carry instead of the event
/// type. It requires a transport whose codec can map names.
///
/// `#[catalog(..)]` accepts these arguments, in any order:
/// - `name`: the catalog's name, used in error messages and as the default prefix of handler ids in `catalog_handlers`.
///   Defaults to the enum's name.
/// - `of`: a parent catalog, which must contain every event of this catalog.
/// - `schema`: generates a JSON schema for each event, so that you can export the catalog and check it for breaking
///   changes. Requires the `schema` feature of relaybus, and `schemars::JsonSchema` on each event. See
///   `relaybus::catalog::schema`.
/// - `crate`: the path to relaybus, if you use it through a crate that re-exports it.
#[doc(alias = "event_catalog")]
#[proc_macro_attribute]
pub fn catalog(arguments: TokenStream, item: TokenStream) -> TokenStream {
    catalog::expand(arguments.into(), item.into()).into()
}

/// Runs an async function or method in a database transaction: either a new one, or the caller's.
///
/// ```
/// use relaybus::memory::{MemoryStore, MemoryTransaction};
/// use relaybus::{Event, RelayBus, Result, transaction};
/// # #[derive(Event, serde::Serialize, serde::Deserialize)]
/// # #[event("order.placed.v1")]
/// # struct OrderPlaced { order_id: String }
///
/// struct Orders {
///     bus: RelayBus<MemoryStore>,
/// }
///
/// impl Orders {
///     #[transaction]
///     async fn place(&self, tx: &mut MemoryTransaction, order_id: &str) -> Result {
///         // your own writes through `tx`, then:
///         self.bus.publish(tx, OrderPlaced { order_id: order_id.to_owned() }).await?;
///         Ok(())
///     }
///
///     async fn place_one(&self) -> Result {
///         self.place(&self.bus, "o-1").await
///     }
///
///     async fn place_two(&self) -> Result {
///         self.bus.transaction(async |tx| {
///             self.place(&mut *tx, "o-1").await?;
///             self.place(tx, "o-2").await
///         })
///         .await
///     }
/// }
/// ```
///
/// **The function** takes the transaction handle as its first parameter, `tx: &mut H`. `H` can be any handle type that
/// the store supports: the store's own transaction type, the database driver's connection, or `AnyTransaction`. The
/// function must return a `Result` whose error type implements `From<relaybus::Error>`. For the first argument, callers
/// pass either a bus or an existing handle (see `TransactionScope`):
/// - `place(&bus, ..)` opens a transaction and commits it if the function returns `Ok`. The transaction is rolled back
///   if the function returns `Err`, panics or exceeds the bus's transaction timeout, or if its future is dropped.
/// - `place(&mut *tx, ..)` joins the caller's transaction, and commits or rolls back with it.
///
/// **The attribute** accepts these arguments, in any order:
/// - `isolation`: `"read committed"`, `"repeatable read"` or `"serializable"`. Defaults to the database's default
///   level. A function with an explicit level can only join a transaction that the same bus opened at that level. In
///   any other transaction it returns `RELAYBUS_TRANSACTION_ISOLATION_CONFLICT`.
/// - `attempts = 5`: the maximum number of times that the body runs when the database reports serialization failures.
///   Each attempt gets a new transaction with its own timeout. By default, the body is retried at
///   `"repeatable read"` and `"serializable"` until the bus's transaction timeout has passed since the first run. Other
///   levels are never retried. To allow retries, values that the body consumes are cloned for
///   each attempt. The error type must implement `IsSerializationFailure`, or keep the failure among its causes, as
///   `anyhow::Error` and a standard error with a `source` do. Observers and the dispatcher are
///   notified only of the events of the attempt that commits.
/// - `crate`: the path to relaybus, if you use it through a crate that re-exports it.
///
/// **Calls to external services** in the body are compile errors. This covers HTTP and gRPC clients, brokers, email,
/// child processes and network connections. While such a call waits for its response, the transaction holds its locks
/// and a pooled connection, and a rollback cannot undo the call. The macro recognizes these calls from the imports,
/// parameter types and field types in the same file; `cargo relaybus lint` also follows function calls through the
/// whole crate. To allow a specific call, use [`macro@allow_external_call`].
///
/// The attribute cannot be used on trait methods, because it changes the method's signature.
#[doc(alias = "transactional")]
#[proc_macro_attribute]
pub fn transaction(arguments: TokenStream, item: TokenStream) -> TokenStream {
    transaction::expand(arguments.into(), item.into()).into()
}

/// Checks the `bus.transaction(..)` closures in a function or impl block, and reports calls to external services inside
/// them as compile errors.
///
/// ```
/// use relaybus::memory::MemoryStore;
/// use relaybus::{Event, RelayBus, Result, lint_transactions};
/// # #[derive(Event, serde::Serialize, serde::Deserialize)]
/// # #[event("order.placed.v1")]
/// # struct OrderPlaced {}
///
/// #[lint_transactions]
/// async fn place(bus: &RelayBus<MemoryStore>) -> Result {
///     bus.transaction(async |tx| {
///         bus.publish(tx, OrderPlaced {}).await?;
///         Ok(())
///     })
///     .await
/// }
/// ```
///
/// The code between `let mut tx = bus.begin().await?` and the commit is checked too. This is the same check that
/// [`macro@transaction`] applies to a whole function body.
#[proc_macro_attribute]
pub fn lint_transactions(arguments: TokenStream, item: TokenStream) -> TokenStream {
    lint::expand_lint(arguments.into(), item.into()).into()
}

/// Allows a call to an external service inside a transaction, and records the reason.
///
/// ```
/// use relaybus::memory::MemoryTransaction;
/// use relaybus::{Result, transaction};
///
/// #[transaction]
/// async fn stamp(tx: &mut MemoryTransaction) -> Result {
///     #[allow_external_call(reason = "the clock daemon of this machine answers in microseconds")]
///     let socket = std::net::UdpSocket::bind("127.0.0.1:0");
///     drop((socket, tx));
///     Ok(())
/// }
/// ```
///
/// On a statement, the attribute allows the calls in that statement. It needs no import there, provided that the
/// statement is inside a [`macro@transaction`] function, a transactional handler or a [`macro@lint_transactions`] item.
/// On a function, it allows all calls in that function, and `cargo relaybus lint` accepts them too.
#[proc_macro_attribute]
pub fn allow_external_call(arguments: TokenStream, item: TokenStream) -> TokenStream {
    lint::expand_allow(arguments.into(), item.into()).into()
}

/// Implements `relaybus::module!`, which passes in the path to the relaybus crate.
#[doc(hidden)]
#[proc_macro]
pub fn module_contract(input: TokenStream) -> TokenStream {
    contract::expand(input.into()).into()
}

/// Implements `relaybus::handlers!`, which passes in the path to the relaybus crate.
#[doc(hidden)]
#[proc_macro]
pub fn handler_list(input: TokenStream) -> TokenStream {
    handlers::expand(input.into()).into()
}

/// Checks the arguments of `relaybus::recurring::cron!`.
#[cfg(feature = "cron")]
#[doc(hidden)]
#[proc_macro]
pub fn cron_arguments(input: TokenStream) -> TokenStream {
    cron::expand(input.into())
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}

/// Expands to the module `cron_syntax`, so that `relaybus` parses schedules with the same code as `cron!`.
#[cfg(feature = "cron")]
#[doc(hidden)]
#[proc_macro]
pub fn cron_syntax(_input: TokenStream) -> TokenStream {
    let module = concat!("mod cron_syntax {", include_str!("cron_syntax.rs"), "}");
    module.parse().unwrap_or_default()
}
