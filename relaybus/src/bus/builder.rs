//! The builder that collects a bus's options, handlers, routes and transports.

use std::sync::Arc;
use std::time::Duration;

use tower::util::BoxCloneSyncService;
use tower::{Layer, Service, ServiceExt};

use super::closure::Handler;
use crate::catalog::{
    CatalogOptions, CatalogRole, Contract, Declarations, HandledBy, InTransaction, Module, Routes,
};
use crate::clock::{Clock, IntoDuration};
use crate::engine::{
    BusOptions, DEFAULT_SOURCE, DEFAULT_TRANSACTION_TIMEOUT, DispatcherOptions, Given, HandlerCall,
    IdMaker, Middleware, RetentionOptions, Subscription, UnroutedEvents,
};
use crate::error::{Error, Result};
use crate::event::EventId;
use crate::observe::Observer;
use crate::registry::{HandlerList, LentBy, States, linked};
use crate::retry::RetryPolicy;
use crate::seal::Sealer;
use crate::store::{EventStore, Lends};
use crate::task::Chance;
use crate::trace::Tracer;
use crate::transport::{Route, Transport};

/// Configures a [`RelayBus`](crate::RelayBus). The setters do not fail; [`RelayBusBuilder::build`] reports all
/// configuration problems together.
#[must_use = "a builder does nothing until `build` is called"]
pub struct RelayBusBuilder<S: EventStore> {
    pub(super) store: S,
    pub(super) options: BusOptions,
    pub(super) retry: RetryPolicy,
    pub(super) handler_timeout: Option<Duration>,
    pub(super) given: Vec<Result<Given>>,
    pub(super) routes: Vec<Route>,
    #[cfg(feature = "cron")]
    pub(super) schedules: Vec<crate::recurring::Recurring>,
    pub(super) transports: Vec<Arc<dyn Transport>>,
    pub(super) declarations: Declarations,
    pub(super) provided: States,
    pub(super) observers: Vec<Arc<dyn Observer>>,
    pub(super) tracer: Option<Arc<dyn Tracer>>,
    pub(super) sealer: Option<Box<dyn Sealer>>,
    pub(super) middleware: Option<Middleware>,
    pub(super) clock: Option<Arc<dyn Clock>>,
    pub(super) chance: Chance,
    pub(super) id_maker: Option<IdMaker>,
    pub(super) is_source_given: bool,
    pub(super) faults: Vec<Error>,
}

impl<S: EventStore> std::fmt::Debug for RelayBusBuilder<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RelayBusBuilder")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

impl<S: EventStore> RelayBusBuilder<S> {
    pub(super) fn new(store: S) -> Self {
        Self {
            store,
            options: BusOptions {
                source: DEFAULT_SOURCE.into(),
                transaction_timeout: Some(DEFAULT_TRANSACTION_TIMEOUT),
                unrouted: UnroutedEvents::Warn,
                dispatcher: DispatcherOptions::default(),
                retention: RetentionOptions::default(),
                setup_store: true,
                version: None,
                reports: true,
                durable_subscriptions: None,
                keys_from_payloads: true,
                drops_unhandled_messages: false,
                backlog_interval: None,
                subscriptions: Vec::new(),
                left_out: Vec::new(),
            },
            retry: RetryPolicy::default(),
            handler_timeout: None,
            given: Vec::new(),
            routes: Vec::new(),
            #[cfg(feature = "cron")]
            schedules: Vec::new(),
            transports: Vec::new(),
            declarations: Declarations::default(),
            provided: States::default(),
            observers: Vec::new(),
            tracer: None,
            sealer: None,
            middleware: None,
            clock: None,
            chance: Chance::default(),
            id_maker: None,
            is_source_given: false,
            faults: Vec::new(),
        }
    }

    fn duration(&mut self, option: &str, value: impl IntoDuration) -> Duration {
        value.into_duration().unwrap_or_else(|error| {
            self.fault(format!("option `{option}`: {error}"));
            // Not zero: a second message about zero would only repeat the first fault.
            Duration::from_secs(1)
        })
    }

    fn fault(&mut self, message: String) {
        self.faults.push(Error::configuration(message));
    }
}

/// # Handlers
///
/// Register handlers with [`module`](Self::module) if their events are in a catalog, and otherwise with
/// [`handlers`](Self::handlers).
impl<S: EventStore> RelayBusBuilder<S> {
    /// Registers the handlers of a module that was declared with `relaybus::module!`. `start` then checks that each
    /// event that the module consumes has a handler, and that each event that it produces has a route.
    pub fn module<M: Module<Handles: LentBy<S::Family>>>(mut self) -> Self {
        self.given.extend(M::CONTRACT.entries().map(Given::entry));
        self.declarations.add_module(M::CONTRACT);
        self
    }

    /// Registers the handlers listed in `handlers![..]`. The compiler checks that each transactional handler takes a
    /// transaction type that this store provides.
    pub fn handlers(mut self, list: HandlerList<S::Family>) -> Self {
        self.given.extend(list.entries().iter().map(Given::entry));
        self
    }

    /// Sets whether the bus records its handlers and routes in the store. Every event that commits after `start` has
    /// returned is then delivered to them, whichever process publishes it. Enabled by default. A subscription outlives the
    /// handler's code, so run `relaybus unsubscribe` after you remove a handler.
    ///
    /// Pass `false` in a script or on a laptop whose handlers must leave no subscription in a shared database. They then
    /// get only the events of processes that register them.
    ///
    /// A bus whose dispatcher is disabled subscribes at its first `drain` or `run_once`. Pass `true` to make its `start`
    /// subscribe too.
    #[doc(alias("subscribe", "rolling deploy"))]
    pub fn durable_subscriptions(mut self, enabled: bool) -> Self {
        self.options.durable_subscriptions = Some(enabled);
        self
    }

    /// Provides a value that handlers can take as a `State<T>` argument. There can be one value per type.
    #[doc(alias("with_state", "dependency injection"))]
    pub fn provide<T: Send + Sync + 'static>(self, value: T) -> Self {
        self.provide_shared(Arc::new(value))
    }

    /// Like [`RelayBusBuilder::provide`], for a value that is already in an `Arc`. `T` can be a trait object.
    pub fn provide_shared<T: ?Sized + Send + Sync + 'static>(mut self, value: Arc<T>) -> Self {
        if !self.provided.insert(value) {
            self.fault(format!(
                "a value of type `{}` was provided twice: keep one",
                std::any::type_name::<T>()
            ));
        }
        self
    }

    /// Sets the default retry policy for handlers. Defaults to 80 attempts, with a backoff that starts at 1 second and
    /// doubles up to an hour. Each delay is a random time between zero and the backoff (full jitter).
    pub fn retry(mut self, retry: RetryPolicy) -> Self {
        self.retry = retry;
        self
    }

    /// Sets the default timeout for each attempt of a handler. By default, handlers have no timeout.
    pub fn handler_timeout(mut self, timeout: impl IntoDuration) -> Self {
        let timeout = self.duration("handler_timeout", timeout);
        if timeout.is_zero() {
            self.fault(
                "`handler_timeout` is 0: set it to at least 1ms, or leave it unset if handlers should have no timeout"
                    .to_owned(),
            );
        }
        self.handler_timeout = Some(timeout);
        self
    }

    /// Wraps every local handler in a `tower` middleware layer, for example to limit concurrency or record metrics. The
    /// layer added last is the outermost. A layer must call the inner service once per request and run that call to
    /// completion.
    ///
    /// A layer that limits the rate or concurrency should wait in `poll_ready`, as the layers in `tower` do. A
    /// transactional handler opens its transaction only after the layers are ready, so it holds no connection or lock
    /// while it waits.
    ///
    /// ```
    /// use relaybus::{MemoryStore, registry::HandlerCall, RelayBus};
    /// use tower::util::MapRequestLayer;
    ///
    /// let tell = MapRequestLayer::new(|call: HandlerCall| {
    ///     println!("{} begins", call.context.delivery_id());
    ///     call
    /// });
    /// let bus = RelayBus::builder(MemoryStore::new()).layer(tell).build()?;
    /// # Ok::<(), relaybus::Error>(())
    /// ```
    #[doc(alias = "middleware")]
    pub fn layer<L>(mut self, layer: L) -> Self
    where
        L: Layer<BoxCloneSyncService<HandlerCall, (), Error>>,
        L::Service: Service<HandlerCall, Response = (), Error: Into<crate::BoxError>>
            + Clone
            + Send
            + Sync
            + 'static,
        <L::Service as Service<HandlerCall>>::Future: Send + 'static,
    {
        let Middleware(inner) = self.middleware.unwrap_or_else(Middleware::innermost);
        let service = layer
            .layer(inner)
            .map_err(|error| Error::of_handler(error.into()));
        self.middleware = Some(Middleware(BoxCloneSyncService::new(service)));
        self
    }
}

/// # Other ways to register and check handlers
impl<S: EventStore> RelayBusBuilder<S> {
    /// Registers every handler that is declared with `#[consumer]` or `#[consumers]` in any crate linked into the
    /// binary, and every `relaybus::module!` that those handlers belong to.
    ///
    /// Rust does not link a dependency that the code never refers to, so its handlers are not found. Add
    /// `use the_crate as _;` for such a crate. `relaybus_testing::linked_handlers!` generates a test that checks this.
    pub fn discover_handlers(mut self) -> Self {
        self.given.extend(linked().map(Given::entry));
        inventory::iter::<Contract>
            .into_iter()
            .for_each(|module| self.declarations.add_module(*module));
        self.declarations.discovers = true;
        self
    }

    /// Excludes handlers that are linked into the binary but belong to another process or bus. Pass handler ids. A
    /// trailing `*` matches a prefix, so `billing.*` excludes every id that starts with `billing.`.
    ///
    /// If you register some handlers of an event type but not others, `start` logs a warning for the missing ones,
    /// because they will not receive the events that this bus publishes. It does not warn about handlers that you
    /// exclude here.
    ///
    /// An excluded handler gets none of the events that this bus publishes, until the process that runs the handler
    /// has [subscribed](Self::durable_subscriptions) it.
    #[doc(alias = "exclude")]
    pub fn leave_out(mut self, handlers: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.options
            .left_out
            .extend(handlers.into_iter().map(Into::into));
        self
    }

    /// Registers a closure as a handler.
    pub fn handler(mut self, handler: Handler) -> Self {
        self.given
            .push(handler.fault.map_or(Ok(handler.given), Err));
        self
    }

    /// Registers a handler for each event of the catalog `C` (an enum of events). `handlers` must implement the trait
    /// that `#[catalog]` generates for `C`. Each method of that trait becomes a handler with the id
    /// `<prefix>.on_<event>`, where the prefix comes from `options`. The bus stores `handlers` as shared state, looked
    /// up by type, so you can register only one instance of `T`.
    pub fn catalog_handlers<C, T>(self, handlers: Arc<T>, options: CatalogOptions) -> Self
    where
        C: HandledBy<T>,
        T: Send + Sync + 'static,
    {
        self.with_catalog(handlers, options.given::<C>(C::ENTRIES))
    }

    /// Like [`RelayBusBuilder::catalog_handlers`], but for the catalog's transactional handler trait. Each method
    /// receives a database transaction as `&mut H`. The bus marks the delivery as completed in that same transaction.
    pub fn catalog_handlers_in_transaction<C, T, H>(
        self,
        handlers: Arc<T>,
        options: CatalogOptions,
    ) -> Self
    where
        C: HandledBy<T, InTransaction<H>>,
        T: Send + Sync + 'static,
        S::Family: Lends<H>,
    {
        self.with_catalog(handlers, options.given::<C>(C::ENTRIES))
    }

    /// Declares that this service produces or consumes the events of a catalog (an enum of events). `start` then checks
    /// that the consumed events have handlers and that the produced events have routes to a broker. Call this method
    /// once for each catalog that the service produces or consumes.
    ///
    /// ```
    /// # use relaybus::{catalog, catalog::consume, Event, MemoryStore, RelayBus};
    /// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
    /// # #[catalog] enum OrderEvents { OrderPlaced(OrderPlaced) }
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> relaybus::Result {
    /// let bus = RelayBus::builder(MemoryStore::new()).catalog(consume::<OrderEvents>()).build()?;
    /// let error = bus.start().await.unwrap_err().to_string();
    /// assert!(error.contains("OrderEvents.OrderPlaced (order.placed.v1): consumed here, needs handler method on_order_placed"));
    /// # Ok(()) }
    /// ```
    pub fn catalog(mut self, role: impl Into<CatalogRole>) -> Self {
        if let Err(fault) = self.declarations.add_role(role.into()) {
            self.faults.push(fault);
        }
        self
    }

    /// Adds a catalog's handlers, and provides their instance unless it is there already.
    fn with_catalog<T: Send + Sync + 'static>(
        mut self,
        value: Arc<T>,
        given: Vec<Result<Given>>,
    ) -> Self {
        self.given.extend(given);
        match self.provided.shared::<T>() {
            Some(there) if Arc::ptr_eq(there, &value) => self,
            _ => self.provide_shared(value),
        }
    }
}

/// # Publishing
impl<S: EventStore> RelayBusBuilder<S> {
    /// Sets the service name that is recorded on every published event. Defaults to `relaybus`. A bus with a route must
    /// set it, because receivers tell events apart by their source and id.
    ///
    /// After you rename the source, a repeated publish stores a second event. The bus logs a warning if the type and
    /// the payload are equal too, but cannot compare sealed or erased payloads. Naming a source for the first time is
    /// safe: a publish is a duplicate of a stored event with the same id, the same type and the default source. For a
    /// process that still has the default, the payloads must be equal too.
    #[doc(alias = "service_name")]
    pub fn source(mut self, source: impl Into<String>) -> Self {
        let source = source.into();
        if source.is_empty() || source.len() > MAX_SOURCE_BYTES || source.contains('\0') {
            self.fault(format!(
                "`source` has {} bytes: set a service name of 1 to {MAX_SOURCE_BYTES} bytes with no NUL character",
                source.len()
            ));
        }
        self.options.source = source.into();
        self.is_source_given = true;
        self
    }

    /// Sets the timeout for each `bus.transaction`. A transaction that exceeds it is rolled back. Zero disables the
    /// timeout. Defaults to 5 seconds.
    pub fn transaction_timeout(mut self, timeout: impl IntoDuration) -> Self {
        let budget = self.duration("transaction_timeout", timeout);
        self.options.transaction_timeout = (!budget.is_zero()).then_some(budget);
        self
    }

    /// Sets what happens when a published event has no handler and no route. By default, the bus logs a warning and
    /// stores the event, which [waits for the first one](crate::docs::subscriptions#events-that-wait-for-a-handler).
    pub fn unrouted_events(mut self, policy: UnroutedEvents) -> Self {
        self.options.unrouted = policy;
        self
    }

    /// Sets the function that generates event ids. Defaults to version 7 UUIDs.
    pub fn event_ids(mut self, make: impl Fn() -> EventId + Send + Sync + 'static) -> Self {
        self.id_maker = Some(Arc::new(make));
        self
    }
}

/// # Dispatching and storage
impl<S: EventStore> RelayBusBuilder<S> {
    /// Sets the dispatcher's options, such as concurrency, poll interval and lease duration.
    pub fn dispatcher(mut self, dispatcher: DispatcherOptions) -> Self {
        self.options.dispatcher = dispatcher;
        self
    }

    /// Sets the version of this service. Use a value that changes with each deployment, such as the commit or the
    /// image tag. The admin tools show it next to each worker, and the dashboard's charts mark when each version
    /// started. Defaults to none.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.options.version = Some(version.into());
        self
    }

    /// Sets how long completed events and dead letters are kept. The setting applies to every bus of the store, unless
    /// another bus has set a longer one.
    pub fn retention(mut self, retention: RetentionOptions) -> Self {
        self.options.retention = retention;
        self
    }

    /// Sets whether `start` creates or upgrades the store's schema. If false, `start` only verifies the schema.
    /// Defaults to true.
    #[doc(alias("migrate", "migrations"))]
    pub fn setup_store(mut self, setup: bool) -> Self {
        self.options.setup_store = setup;
        self
    }

    /// Encrypts the payloads of published and received events before they are stored. See [`crate::seal`].
    #[doc(alias = "encryption")]
    pub fn sealer(mut self, sealer: impl Sealer) -> Self {
        self.sealer = Some(Box::new(sealer));
        self
    }
}

/// # Brokers
impl<S: EventStore> RelayBusBuilder<S> {
    /// Adds a broker transport for routes and subscriptions to use. The bus owns the transport and closes it on
    /// shutdown, so a transport cannot be shared between buses.
    pub fn transport(mut self, transport: Arc<dyn Transport>) -> Self {
        self.transports.push(transport);
        self
    }

    /// Adds a route, which sends events to a broker. Pass a [`Route`], or use [`Route::catalog`] to route the events of
    /// a catalog.
    pub fn route(mut self, route: impl Into<Routes>) -> Self {
        let Routes { routes, fault } = route.into();
        self.routes.extend(routes);
        self.faults.extend(fault);
        self
    }

    /// Subscribes to `destinations` (topics or queues) on the transport named `transport`. Received events are stored
    /// and delivered to this bus's local handlers.
    ///
    /// The inbox drops a message that duplicates a stored event:
    ///
    /// - If the message states a source, the id and the source must match. The source can be a CloudEvents attribute, a field
    ///   that the codec maps, or AMQP's `app_id` property.
    /// - If it states no source, the id and either the destination or the payload must match. A mirrored or replayed message
    ///   is therefore a duplicate. A sealed or erased payload counts as the same.
    /// - If it has no id, the codec uses its Kafka or NATS position. The position, the record time and the payload must then
    ///   match, so records of another cluster or a recreated topic are new events.
    ///
    /// A message whose id is stored under another type is invalid, unless that is a former name of the same type. The
    /// service's own events come back as duplicates, provided that this bus has the route's `source`.
    ///
    /// The broker gives each message to only one process of a service. During a rolling deployment, an old process can
    /// therefore receive an event type that only the new version handles. It stores the event with a delivery for every
    /// subscribed handler. An event whose type has no handler is stored too, and waits for the first one, unless you call
    /// [`drop_unhandled_messages`](Self::drop_unhandled_messages).
    ///
    /// If the service has handlers, but none for any version of a message's type, the message need not be decodable: it is
    /// then acknowledged without being stored. A topic can therefore carry Avro events that your service does not handle. A
    /// type that is not a valid relaybus name, such as `com.example.Parcel#Lost`, becomes `invalid:com.example.Parcel_Lost`.
    pub fn receive_from<D: Into<String>>(
        mut self,
        transport: impl Into<String>,
        destinations: impl IntoIterator<Item = D>,
    ) -> Self {
        let destinations: Vec<String> = destinations.into_iter().map(Into::into).collect();
        self.options.subscriptions.push(Subscription {
            transport: transport.into(),
            destinations,
        });
        self
    }

    /// Sets whether a received event takes the ordering key, the priority and the tenant that its type declares from
    /// its payload, if the message does not carry them. A value in the message wins. Defaults to `true`.
    /// Pass `false` if the senders omit keys on purpose. See [Ordering](crate::docs::brokers#ordering).
    ///
    /// The payload is used even if the publisher called `without_key`. An event is stored without a key in these cases:
    ///
    /// - The payload does not parse. The bus logs one warning per event type, and the delivery fails.
    /// - The key is empty, is too long or contains NUL, or its closure panics. The bus logs one warning per event type.
    ///
    /// If the process does not know the Rust type from a handler, a route or a linked `#[consumer]`, it cannot compute the
    /// key. Unless the type's handlers declare none, the event then gets the key `received:<type>`, which keeps all such
    /// events of the type in order. A dead letter never parks that key.
    pub fn keys_from_payloads(mut self, enabled: bool) -> Self {
        self.options.keys_from_payloads = enabled;
        self
    }

    /// Sets whether the bus acknowledges a received message without storing it, if the service has handlers but none for any
    /// version of the message's type. Defaults to `false`: such an event is stored, and waits for its first handler.
    ///
    /// Enable it to save the writes for a busy shared topic. A handler that you add later then gets only the messages that
    /// arrive after its first `start`.
    pub fn drop_unhandled_messages(mut self, enabled: bool) -> Self {
        self.options.drops_unhandled_messages = enabled;
        self
    }
}

/// # Monitoring
impl<S: EventStore> RelayBusBuilder<S> {
    /// Enables or disables the built-in metrics. When they are enabled, a bus that runs handlers writes its metrics to
    /// the store every ten seconds, where [`Admin`](crate::admin::Admin) reads them. Defaults to true.
    ///
    /// Without metrics, the admin tools show no rates or history, and miss the problems that only those reveal. The bus
    /// still writes its status every ten seconds, because other workers need it to pass on retries and new event types.
    #[doc(alias = "metrics")]
    pub fn reports(mut self, reports: bool) -> Self {
        self.options.reports = reports;
        self
    }

    /// Makes the running bus read backlog statistics from the store at this interval and pass them to
    /// [`Observer::backlog`]. The bus calls [`Observer::worker_checked`] at the same interval. Disabled by default.
    pub fn backlog_interval(mut self, interval: impl IntoDuration) -> Self {
        let interval = self.duration("backlog_interval", interval);
        if interval.is_zero() {
            self.fault(
                "`backlog_interval` is 0: set it to at least 1ms, or leave it unset to disable backlog statistics"
                    .to_owned(),
            );
        }
        self.options.backlog_interval = Some(interval);
        self
    }

    /// Adds an [`Observer`], for example to record metrics. Call this once per observer.
    pub fn observer(mut self, observer: Arc<dyn Observer>) -> Self {
        self.observers.push(observer);
        self
    }

    /// Sets the [`Tracer`] that creates spans for publishing, sending and handling events.
    pub fn tracer(mut self, tracer: Arc<dyn Tracer>) -> Self {
        self.tracer = Some(tracer);
        self
    }
}

/// # Testing
impl<S: EventStore> RelayBusBuilder<S> {
    /// Sets the clock. Defaults to [`SystemClock`](crate::clock::SystemClock).
    pub fn clock(mut self, clock: impl Clock) -> Self {
        self.clock = Some(Arc::new(clock));
        self
    }

    /// Like [`RelayBusBuilder::clock`], for a clock that is shared with the test that controls it.
    pub fn shared_clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = Some(clock);
        self
    }

    /// Seeds the random generator for retry jitter and generated ids, which makes a test run reproducible. Defaults to
    /// a random seed.
    pub fn seed(mut self, seed: u64) -> Self {
        self.chance = Chance::seeded(seed);
        self
    }

    /// Not public API. Runs one handler at a time and keeps the dispatcher's other options, for `relaybus-testing`.
    #[doc(hidden)]
    pub fn __one_at_a_time(mut self) -> Self {
        self.options.dispatcher = self.options.dispatcher.concurrency(1).sessions(1);
        // A simulation repeats its scenario for every attempt that can fail.
        if self.retry == RetryPolicy::default() {
            self.retry.attempts = Some(10);
        }
        self
    }
}

/// Longest service name, in bytes.
const MAX_SOURCE_BYTES: usize = 255;
