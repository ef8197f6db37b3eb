//! Builds the bus from the builder's options. The whole configuration is validated at once, before any I/O.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use super::RelayBus;
use super::builder::RelayBusBuilder;
use super::lifecycle::{Lifecycle, WithBus};
use super::transport_owners::Owned;
use super::transports::{check_subscriptions, named};
use crate::catalog::{check_routes, declare_wire_types};
use crate::clock::SystemClock;
use crate::dispatch::{ProcessDispatchers, Shared};
use crate::engine::{
    Engine, Given, Handlers, StoreAnswers, StoreClock, Surroundings, assemble, is_left_out,
    unknown_names,
};
use crate::error::{Error, Result};
use crate::event::EventIds;
use crate::observe::Observers;
use crate::registry::States;
use crate::store::{AnyStore, AnyTransaction, EventStore, Sharer, TypeRef, Watchers};
use crate::transport::Transport;

type Transports = BTreeMap<String, Arc<dyn Transport>>;

/// # Building the bus
impl<S: EventStore> RelayBusBuilder<S> {
    /// Validates the whole configuration and builds the bus. This does no I/O and starts no tasks; call
    /// [`RelayBus::start`] to start the bus.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` with a list of every problem in the options, handlers and routes. Problems with
    /// catalog routes, or with the names that event types have in broker messages, use these codes instead:
    /// `RELAYBUS_ROUTE_DUPLICATE_EVENT`, `RELAYBUS_CATALOG_UNKNOWN_EVENT`, `RELAYBUS_WIRE_TYPE_COLLISION` and
    /// `RELAYBUS_WIRE_TYPES_UNSUPPORTED`.
    // Even an optimized build then reuses the instance in the store's crate: see `precompile` in relaybus-stores.
    #[inline(never)]
    pub fn build(mut self) -> Result<RelayBus<S>> {
        let (transports, same_names) = named(std::mem::take(&mut self.transports));
        let faults = self.faults_of_options(&transports, same_names);
        if faults.is_empty() {
            check_routes(&self.routes)?;
        }
        let handlers = all_or_nothing(self.assemble(&transports), faults)?;
        // Last: a refused configuration changes no transport.
        let names = declare_wire_types(
            &self.routes,
            &self.options.subscriptions,
            &handlers,
            &transports,
        )?;
        if !self.routes.is_empty() && !self.is_source_given {
            return Err(Error::configuration(
                "a bus with a route has no source, so receivers would drop its events if another service used the same ids: name this service with `.source(\"..\")`",
            ));
        }
        let owned = Owned::by_a_new_bus(&transports)?;
        names.into_iter().for_each(|apply| apply());
        Ok(self.bus_of(handlers, transports, owned))
    }

    /// Everything that is wrong beside handlers and routes.
    fn faults_of_options(
        &mut self,
        transports: &Transports,
        same_names: Vec<String>,
    ) -> Vec<Error> {
        let options = &self.options;
        let mut faults = std::mem::take(&mut self.faults);
        let listed = [
            options.dispatcher.faults(),
            options.retention.faults(),
            same_names,
            #[cfg(feature = "cron")]
            crate::recurring::faults(&self.schedules),
            check_subscriptions(&options.subscriptions, transports),
        ];
        faults.extend(listed.into_iter().flatten().map(Error::configuration));
        faults.extend(self.retry.validate("retry of the bus").err());
        faults.extend(unknown_names(&options.left_out));
        let rejected = self.given.extract_if(.., |handler| handler.is_err());
        faults.extend(rejected.filter_map(Result::err));
        faults
    }

    /// The handlers, or what is wrong with them. Their needs are checked against what they will be
    /// given, the bus itself included.
    fn assemble(&mut self, transports: &Transports) -> Result<Handlers, Vec<String>> {
        let mut states = self.provided.clone();
        states.promise::<RelayBus>();
        states.promise::<RelayBus<S>>();
        let mut handles = self.store.parts().backend.handles().to_vec();
        handles.push(TypeRef::of::<AnyTransaction>());
        let around = Surroundings {
            states: &states,
            handles: &handles,
            handle_advice: self.store.parts().backend.capabilities().handle_advice,
            store: self.store.parts().backend.name(),
            retry: self.retry,
            timeout: self.handler_timeout,
            transports,
            durable_subscriptions: self.options.durable_subscriptions != Some(false),
            scheduling: self.store.parts().backend.capabilities().scheduling,
        };
        let mut given: Vec<Given> = self.given.drain(..).flatten().collect();
        given.retain(|handler| !is_left_out(&self.options.left_out, &handler.id));
        assemble(given, &self.routes, &around)
    }

    fn bus_of(self, handlers: Handlers, transports: Transports, owned: Owned) -> RelayBus<S> {
        let store = Arc::new(self.store);
        let mut shared: Shared = Shared::default();
        // A custom clock means a test, which may simulate several processes inside one.
        if self.clock.is_none() {
            shared.process_dispatchers = ProcessDispatchers::of_this_process();
        }
        let dispatchers = Watchers::default();
        let time = Arc::new(StoreClock {
            store: AnyStore::new(store.clone()),
            clock: (self.clock).unwrap_or_else(|| Arc::new(SystemClock::default())),
            estimate: Default::default(),
        });
        let engine = Arc::new(Engine {
            store: time.store.clone(),
            sharer: Sharer::join(store.parts().share.as_ref()),
            options: self.options,
            handlers,
            subscribers: Default::default(),
            transports,
            clock: time.clock.clone(),
            time,
            chance: self.chance,
            ids: EventIds::default(),
            id_maker: self.id_maker,
            observers: Observers::new(self.observers),
            tracer: self.tracer,
            sealer: self.sealer,
            finished_events: Default::default(),
            waiters: Default::default(),
            middleware: self.middleware,
            dispatchers: dispatchers.clone(),
            wake_dispatchers: Arc::new(move || dispatchers.wake()),
            hears_commits: false.into(),
            is_running: false.into(),
            has_published: false.into(),
            store_answers: StoreAnswers::default(),
            warned_unrouted: std::sync::Mutex::default(),
            transactions: Default::default(),
            compare_health: Default::default(),
            schedule_problems: Default::default(),
            warned_received: std::sync::Mutex::default(),
            warned_relabelled: std::sync::Mutex::default(),
            commit_polls: Arc::default(),
            worker_id: OnceLock::new(),
        });
        let lifecycle = Lifecycle::new(
            engine.clone(),
            self.declarations,
            self.provided,
            with_bus(store.clone()),
            shared,
            owned,
        );
        #[cfg(feature = "cron")]
        let lifecycle: Lifecycle = lifecycle.with_schedules(self.schedules);
        RelayBus {
            engine,
            lifecycle: Arc::new(lifecycle),
            store,
        }
    }
}

/// What gives handlers the bus, by its store's type and without it.
fn with_bus<S: EventStore>(store: Arc<S>) -> WithBus {
    Box::new(move |lifecycle: &Arc<Lifecycle>, states: &mut States| {
        let bus = RelayBus {
            engine: lifecycle.engine.clone(),
            lifecycle: lifecycle.clone(),
            store: store.clone(),
        };
        let erased = bus.any();
        states.insert(Arc::new(bus));
        // Last, because on an `AnyStore` both have one type, and only this one accepts a handler's transaction.
        states.insert(Arc::new(erased));
    })
}

/// What was assembled, if nothing is wrong; else one error that lists everything. A single fault of
/// an option is told as it is.
fn all_or_nothing(
    assembled: Result<Handlers, Vec<String>>,
    mut faults: Vec<Error>,
) -> Result<Handlers> {
    let listed = match assembled {
        Ok(handlers) if faults.is_empty() => return Ok(handlers),
        Ok(_) => Vec::new(),
        Err(listed) => listed,
    };
    if let ([_], []) = (&*faults, &*listed) {
        return Err(faults.remove(0));
    }
    let all: Vec<String> = faults
        .iter()
        .map(ToString::to_string)
        .chain(listed)
        .collect();
    Err(Error::configuration(format!(
        "this bus cannot start:\n  - {}",
        all.join("\n  - ")
    )))
}
