//! Subscribers for the tests of a catch-up: a bare subscription, and a worker that records what it handles.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use relaybus::clock::Timestamp;
use relaybus::store::subscriptions::{Decision, Subscription};
use relaybus::store::{EventStore, Intercepted, Interceptor, Part};
use relaybus::{DispatcherOptions, Envelope, Event, Handler, RelayBus, registry::HandlerId};
use relaybus_servers::wait::until;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("note.v1")]
pub struct Note(pub u32);

/// Stores a ready subscription to [`Note`], without waiting for open transactions.
pub async fn subscribe(store: &impl EventStore, id: &'static str) {
    let (store, id) = (&store.parts().subscriptions, HandlerId::from_static(id));
    let ready = Subscription::new(id.clone(), Note::TYPE, Timestamp::EPOCH).stored(true, None);
    store.prepare_handlers(&[id]).await.unwrap();
    let mut decide = |_: Vec<Subscription>, _: &str| Decision {
        changed: vec![ready.clone()],
        concerns_publishers: true,
    };
    store.change_subscriptions(&mut decide).await.unwrap();
}

/// A running worker with one handler of [`Note`].
pub struct Recorder {
    pub bus: RelayBus,
    handled: Arc<Mutex<Vec<u32>>>,
    polls: Arc<AtomicUsize>,
}

impl Recorder {
    pub async fn start(store: impl EventStore, id: &str) -> Self {
        let (handled, polls): (Arc<Mutex<Vec<u32>>>, Arc<AtomicUsize>) = Default::default();
        let keep = Arc::clone(&handled);
        let handler = Handler::new(id, move |event: Envelope<Note>, _| {
            keep.lock().unwrap().push(event.payload.0);
            async {}
        });
        let bus = RelayBus::builder(Intercepted::new(store, Polls(Arc::clone(&polls))))
            .dispatcher(DispatcherOptions::default().poll_interval("50ms"))
            .handler(handler);
        let bus: RelayBus = bus.build().unwrap().any();
        bus.start().await.unwrap();
        Self {
            bus,
            handled,
            polls,
        }
    }

    pub async fn has_caught_up(&self) -> bool {
        let all: Vec<Subscription> = self.bus.admin().subscriptions().await.unwrap();
        all.iter().all(|one| one.is_ready)
    }

    /// Returns once the catch-up has got as far as it can: it keeps polling the open transactions, or has ended.
    pub async fn until_blocked(&self) {
        let polls: usize = self.polls.load(Ordering::SeqCst);
        until("the catch-up waits", async || {
            self.polls.load(Ordering::SeqCst) >= polls + 3 || self.has_caught_up().await
        })
        .await;
    }

    /// Stops the worker once it is idle, and returns the notes in the order of handling.
    pub async fn finish(self) -> Vec<u32> {
        let is_idle = async || self.bus.until_idle().await.map(|()| true).unwrap();
        until("the worker is idle", is_idle).await;
        self.bus.stop().await.unwrap();
        std::mem::take(&mut self.handled.lock().unwrap())
    }
}

/// Counts the listings of the open transactions.
struct Polls(Arc<AtomicUsize>);

impl Interceptor for Polls {
    fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        name: &'static str,
        work: impl Future<Output = relaybus::Result<T>> + Send + 'a,
    ) -> impl Future<Output = relaybus::Result<T>> + Send + 'a {
        let is_poll: bool = name == "open_transactions";
        self.0.fetch_add(usize::from(is_poll), Ordering::SeqCst);
        work
    }
}
