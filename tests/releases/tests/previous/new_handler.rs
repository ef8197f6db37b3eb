//! A handler that only the new version has. It subscribes beside the previous release's publishers, and misses nothing
//! during a rollback.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};

use relaybus::admin::{Action, Actor, HandlerId};
use relaybus::store::EventStore;
use relaybus::{Envelope, Handler, RelayBus};

use crate::{ACCOUNTS, Changed, Traffic};

const ID: &str = "audit";

#[derive(Default)]
pub(crate) struct NewHandler {
    /// The rounds that it has handled, by account.
    handled: Arc<Mutex<BTreeMap<String, Vec<u64>>>>,
    /// The rounds with which an account may begin: those during `start`, and the next one.
    first: Option<RangeInclusive<u64>>,
}

impl NewHandler {
    pub(crate) fn handler(&self) -> Handler {
        let handled = Arc::clone(&self.handled);
        Handler::new(ID, move |event: Envelope<Changed>, _| {
            let (Changed { account, round }, mut handled) =
                (event.payload, handled.lock().unwrap());
            handled.entry(account).or_default().push(round);
            async {}
        })
    }

    /// Starts its worker under traffic, which continues until the handler runs.
    pub(crate) async fn subscribe(&mut self, worker: &RelayBus, traffic: &mut Traffic) {
        let before: u64 = traffic.rounds;
        let started = traffic.during("the new worker starts", worker.start());
        started.await.unwrap();
        self.first = Some(before..=traffic.rounds);
        let has_run = || !self.handled.lock().unwrap().is_empty();
        traffic.until("the new handler runs", has_run).await;
    }

    /// Deploys the handler again, checks that it has had each event since its first `start` once and in key order, and
    /// removes it.
    pub(crate) async fn check(self, store: impl EventStore, rounds: u64) {
        let bus = RelayBus::builder(store).handler(self.handler());
        let bus = bus.build().unwrap();
        bus.drain().await.unwrap();
        let unsubscribe = Action::Unsubscribe {
            handler: HandlerId::from_static(ID),
            event_type: None,
            discard: false,
        };
        let plan = bus.admin().plan(unsubscribe).await.unwrap();
        bus.admin()
            .act(plan, &Actor::new("test"), "")
            .await
            .unwrap();

        let (handled, first) = (self.handled.lock().unwrap(), self.first.unwrap());
        for account in 0..ACCOUNTS {
            let own: &Vec<u64> = &handled[&account.to_string()];
            assert!(first.contains(&own[0]), "{first:?}: {own:?}");
            assert_eq!(*own, Vec::from_iter(own[0]..rounds), "{account}");
            assert_eq!(handled[&format!("delayed {account}")], [0]);
        }
    }
}
