//! How several workers share the lanes, which MongoDB workers own in groups called buckets.

mod fleet {
    use relaybus::store::EventStore;
    use relaybus_stores::MongoStore;
    use relaybus_testing::StoreFactory;

    use crate::kit::Place;

    /// Stores in one database, each with a client of its own.
    struct Factory(Place);

    impl StoreFactory for Factory {
        type Store = MongoStore;

        async fn create(&self) -> MongoStore {
            let store: MongoStore = self.0.options().connect(&self.0.url).await.unwrap();
            store.setup().await.unwrap();
            store
        }

        async fn peer(&self, _: &MongoStore) -> Option<MongoStore> {
            self.0.options().connect(&self.0.url).await.ok()
        }
    }

    crate::lanes::tests!(Factory(Place::new()), 8);
    crate::lanes::tests!(
        Factory(Place::new()),
        8,
        a_canary_gets_the_events_of_a_new_type
    );

    #[tokio::test]
    async fn a_busy_worker_keeps_its_lanes_until_another_has_a_free_slot() {
        crate::lanes::a_busy_worker_keeps_its_lanes_until_another_has_a_free_slot(&Factory(
            Place::new(),
        ))
        .await;
    }
}
