//! How several workers share the lanes, which MongoDB workers own in groups called buckets.

mod fleet {
    use std::sync::Arc;
    use std::time::Duration;

    use mongodb::bson::doc;
    use relaybus::store::{EventStore, HandlerLoad, TurnRequest};
    use relaybus_stores::MongoStore;
    use relaybus_testing::StoreFactory;

    use crate::kit::{Place, Worker, at, collection, handler};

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

    #[tokio::test]
    async fn a_worker_on_an_older_release_gets_lanes_from_a_busy_worker_only_when_idle() {
        let place: Place = Place::new();
        let store: Arc<MongoStore> = place.store().await;
        let sessions = collection(&store, "relaybus_sessions");
        let mut full = Worker::open(&store, &["h"], at(0)).await;
        let own = sessions.find_one(doc! {}).await.unwrap().unwrap();
        let own: &str = own.get_str("_id").unwrap();
        let loads = [HandlerLoad::new(
            handler("h"),
            Some(Duration::from_secs(600)),
        )];
        let mut request: TurnRequest<'_> = TurnRequest::new(at(1));
        (request.sweep, request.loads) = (true, &loads);
        let mut old = Worker::open(&store, &["h"], at(0)).await;
        for _ in 0..3 {
            old.turn(&[], 1, 1, at(1)).await.unwrap();
            full.turn(&[], 1, 1, at(1)).await.unwrap();
        }
        for (in_flight, left) in [(vec![doc! { "c": 0, "i": ["e"] }], 16), (Vec::new(), 0)] {
            let as_before = doc! { "$unset": { "hf": 1 }, "$set": { "f": in_flight } };
            sessions
                .update_one(doc! { "_id": { "$ne": own } }, as_before)
                .await
                .unwrap();
            for _ in 0..4 {
                full.send(&request).await.unwrap();
            }
            let session = sessions
                .find_one(doc! { "_id": own })
                .await
                .unwrap()
                .unwrap();
            // Subtract the first entry of `own`, which is the session's name.
            assert_eq!(session.get_array("own").unwrap().len() - 1, left);
        }
    }
}
