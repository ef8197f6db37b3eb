//! Which dispatcher of a bus runs which handlers, and within which limits.
//!
//! ```text
//! handlers             -> `sessions` dispatchers, which divide the limits between them
//! routes of transport A -> a dispatcher
//! routes of transport B -> a dispatcher
//! ```
//!
//! Each has its own session, slots and bytes in flight. So a broker that hangs keeps no handler and no
//! other broker waiting. To the store they are workers like those of other processes: it is the store
//! that keeps two of them from running one key.

use std::sync::Arc;

use crate::engine::{DispatcherOptions, Engine, HandlerSpec, Kind};

/// Completions of sends that are written together at least: a broker confirms many runs at once.
const SEND_COMPLETIONS: usize = 2_000;

/// What one dispatcher runs.
#[derive(Debug)]
pub(crate) struct Assignment {
    /// Tells it from the other dispatchers of the running bus.
    pub(super) number: usize,
    /// Its handlers, each with the most runs that it may have here at once.
    pub(super) handlers: Vec<(Arc<HandlerSpec>, usize)>,
    pub(super) options: DispatcherOptions,
    /// Other dispatchers of the bus that it shares its handlers with.
    pub(super) siblings: usize,
}

impl Assignment {
    /// All handlers and routes, for a batch by hand: its caller waits for everything in it.
    pub(super) fn everything(engine: &Engine) -> Self {
        let specs = engine.handlers.by_id.values();
        Self {
            number: usize::MAX,
            handlers: specs.map(|spec| (spec.clone(), limit_of(spec))).collect(),
            options: engine.options.dispatcher.clone(),
            siblings: 0,
        }
    }

    /// Those of a running bus. None is without handlers.
    pub(crate) fn of_a_bus(engine: &Engine) -> impl Iterator<Item = Self> {
        let sessions = engine.options.dispatcher.sessions;
        let local = (0..sessions).map(|number| Self::of_handlers(engine, number));
        let transports = engine.transports.keys().zip(sessions..);
        let routes = transports.map(|(name, number)| Self::of_routes(engine, name, number));
        local.chain(routes).filter(|one| !one.handlers.is_empty())
    }

    fn of_handlers(engine: &Engine, number: usize) -> Self {
        let mut options = engine.options.dispatcher.clone();
        let sessions = options.sessions;
        // What does not divide evenly goes to other sessions from handler to handler.
        let part = |whole: usize, shift: usize| {
            whole / sessions + usize::from((number + shift) % sessions < whole % sessions)
        };
        options.concurrency = part(options.concurrency, 0);
        options.bytes_in_flight = part(options.bytes_in_flight, 0).max(1);
        let specs = engine.handlers.by_id.values();
        let handlers = specs
            .filter(|spec| !spec.kind.is_route())
            .enumerate()
            .map(|(index, spec)| (spec.clone(), part(limit_of(spec), index)))
            .filter(|(_, limit)| *limit > 0);
        Self {
            number,
            handlers: handlers.collect(),
            options,
            siblings: sessions - 1,
        }
    }

    fn of_routes(engine: &Engine, name: &str, number: usize) -> Self {
        let mut options = engine.options.dispatcher.clone();
        options.concurrency = options.send_concurrency;
        options.run_length = options.send_run_length;
        // The store works on one half while the broker has the other.
        options.batch_size = Some(options.concurrency.div_ceil(2));
        options.completion_batch = options.completion_batch.max(SEND_COMPLETIONS);
        let routes = engine.handlers.by_id.values().filter(
            |spec| matches!(&spec.kind, Kind::Route(route) if route.transport.name() == name),
        );
        // A destination that hangs leaves half of the slots to the others.
        let limit = match routes.clone().count() {
            1 => usize::MAX,
            _ => options.concurrency.div_ceil(2),
        };
        Self {
            number,
            handlers: routes.map(|spec| (spec.clone(), limit)).collect(),
            options,
            siblings: 0,
        }
    }
}

fn limit_of(spec: &HandlerSpec) -> usize {
    spec.concurrency.unwrap_or(usize::MAX)
}
