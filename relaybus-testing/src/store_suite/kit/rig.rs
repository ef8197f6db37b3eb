//! The store fixture of a test, and helpers that call the store directly.

use std::sync::Arc;

use relaybus::store::{
    AppendOutcome, Appended, DeliveryPage, DeliveryQuery, DeliveryRecord, HandleOf, Statistics,
    TransactionOptions,
};
use relaybus::{Result, clock::Timestamp, store::EventStore};

use super::super::StoreFactory;
use super::{Draft, Worker, batch, handler};

/// A test fixture that holds the store under test and the factory that created it.
pub struct Rig<'f, F: StoreFactory> {
    factory: &'f F,
    store: Arc<F::Store>,
    peers: Vec<Arc<F::Store>>,
}

impl<'f, F: StoreFactory> Rig<'f, F> {
    /// Creates a fixture with a new, empty store.
    pub async fn open(factory: &'f F) -> Self {
        Self {
            factory,
            store: Arc::new(factory.create().await),
            peers: Vec::new(),
        }
    }

    /// Returns the store under test.
    #[must_use]
    pub fn store(&self) -> &Arc<F::Store> {
        &self.store
    }

    /// Returns the factory that created the store.
    #[must_use]
    pub fn factory(&self) -> &'f F {
        self.factory
    }

    /// Opens another store instance on the same data. If the store supports only one instance, returns the existing
    /// one.
    pub async fn another(&mut self) -> Arc<F::Store> {
        match self.factory.peer(&self.store).await {
            Some(peer) => {
                let peer = Arc::new(peer);
                self.peers.push(Arc::clone(&peer));
                peer
            }
            None => Arc::clone(&self.store),
        }
    }

    /// Returns `true` if the store keeps a history of completed deliveries.
    #[must_use]
    pub fn keeps_history(&self) -> bool {
        self.store.parts().backend.capabilities().completion_history
    }

    /// Appends events in their own transaction. Each event is due at `now`, unless its [`Draft`] sets another due time.
    pub async fn append(
        &self,
        drafts: impl IntoIterator<Item = Draft>,
        now: Timestamp,
    ) -> Vec<AppendOutcome> {
        append(&*self.store, drafts, now).await
    }

    /// Starts a simulated worker that claims deliveries for these handlers from the store under test.
    pub async fn worker(&self, handlers: &[&str], now: Timestamp) -> Worker<F::Store> {
        Worker::open(&self.store, handlers, now).await
    }

    /// Returns all deliveries that match `query`, following every page.
    pub async fn deliveries(&self, query: DeliveryQuery, now: Timestamp) -> Vec<DeliveryRecord> {
        let mut all = Vec::new();
        let mut query = query;
        loop {
            let DeliveryPage { deliveries, next } = self
                .store
                .parts()
                .admin
                .list_deliveries(&query, now)
                .await
                .unwrap();
            assert!(
                deliveries.len() <= query.limit,
                "a page of {} for a limit of {}",
                deliveries.len(),
                query.limit
            );
            all.extend(deliveries);
            match next {
                Some(cursor) => query = query.after(cursor),
                None => return all,
            }
        }
    }

    /// Returns the record of the delivery for this handler and event, if the store lists one.
    pub async fn delivery(
        &self,
        handler_name: &str,
        event_id: &str,
        now: Timestamp,
    ) -> Option<DeliveryRecord> {
        let all = self
            .deliveries(DeliveryQuery::all().handler(handler(handler_name)), now)
            .await;
        all.into_iter()
            .find(|record| record.id.event_id().as_str() == event_id)
    }

    /// Returns the store's statistics.
    pub async fn statistics(&self, now: Timestamp) -> Statistics {
        self.store.parts().statistics(now).await.unwrap()
    }

    /// Closes every store instance that the fixture opened.
    pub async fn close(self) {
        for peer in self.peers {
            self.factory.destroy(peer).await;
        }
        self.factory.destroy(self.store).await;
    }
}

/// Appends events in their own transaction, and returns one outcome per event.
pub async fn append<S: EventStore>(
    store: &S,
    drafts: impl IntoIterator<Item = Draft>,
    now: Timestamp,
) -> Vec<AppendOutcome> {
    let batch = batch(drafts, now);
    let Appended { outcomes } = store
        .parts()
        .outbox
        .append_alone(&batch)
        .await
        .expect("append");
    assert_eq!(outcomes.len(), batch.events.len(), "one outcome an event");
    outcomes
}

/// Appends events, and asserts that the store rejects them because an id is already in use with another event type. The
/// error message must name both types.
///
/// # Panics
/// Panics if the store does not reject the events.
pub async fn refused<S: EventStore>(
    store: &S,
    drafts: impl IntoIterator<Item = Draft>,
    now: Timestamp,
) {
    expect_conflict(store.parts().outbox.append_alone(&batch(drafts, now)).await);
}

/// Appends events in `transaction`, and asserts that the store rejects them because an id is already in use with
/// another event type. See [`refused`] for the variant without a transaction.
///
/// # Panics
/// Panics if the store does not reject the events.
pub async fn refused_in<S: EventStore>(
    store: &S,
    transaction: &mut S::Transaction,
    drafts: impl IntoIterator<Item = Draft>,
    now: Timestamp,
) {
    expect_conflict(
        store
            .append(transaction.handle(), &batch(drafts, now))
            .await,
    );
}

fn expect_conflict(answer: Result<Appended>) {
    let error = answer.expect_err("an id of another type is refused");
    assert_eq!(error.code(), "RELAYBUS_EVENT_ID_CONFLICT", "{error}");
    let text = error.to_string();
    assert!(
        text.contains("`suite.happened`") && text.contains("`suite.other`"),
        "{text}"
    );
}

/// Begins a transaction with the store's default options.
pub async fn begin<S: EventStore>(store: &S) -> S::Transaction {
    store
        .begin(&TransactionOptions::default())
        .await
        .expect("begin")
}

/// Appends events in `transaction`, and returns one outcome per event.
pub async fn append_in<S: EventStore>(
    store: &S,
    transaction: &mut S::Transaction,
    drafts: impl IntoIterator<Item = Draft>,
    now: Timestamp,
) -> Vec<AppendOutcome> {
    let batch = batch(drafts, now);
    store
        .append(transaction.handle(), &batch)
        .await
        .expect("append")
        .outcomes
}
