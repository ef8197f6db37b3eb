//! Runs the contract suite through a proxy. Half of the cases use a completion history.
//!
//! The cases expect each call to succeed, so the proxy injects only faults that a store must hide: each write of a
//! session arrives a second time, late, and every other commit gets a response that leaves its outcome unknown.
//! `fail_points` tests the faults that make calls fail.

use std::sync::Mutex;

use mongodb::bson::doc;
use relaybus::store::EventStore;
use relaybus_servers::mongodb::Migrations;
use relaybus_servers::variable;
use relaybus_stores::mongodb::{MongoOptions, MongoStore, MongoTransaction};
use relaybus_testing::{StoreFactory, store_contract};

use crate::kit::{Place, proxied_client, url};
use crate::proxy::{Fault, is_in_transaction};
use crate::sharded;

#[derive(Default)]
struct Factory {
    history: bool,
    scheduling: bool,
    migrations: Mutex<Vec<Migrations>>,
    places: Mutex<Vec<Place>>,
}

impl Factory {
    async fn open(&self, database: &str) -> MongoStore {
        let options = MongoOptions::new()
            .database(database)
            .completion_history(self.history)
            .scheduling(self.scheduling)
            .timers(true);
        let (client, proxy) = proxied_client(url()).await;
        let mut commits = 0;
        proxy.harm(move |name, command| match name {
            "commitTransaction" => {
                commits += 1;
                (commits % 2 == 1).then_some(Fault::Unconfirmed)
            }
            // Do not duplicate a worker's status report. It has no fencing token, so a late copy would apply until the
            // next report.
            _ if command.get_str(name).ok() == Some("relaybus_reports") => None,
            // Do not duplicate a rate limit write. A late copy would temporarily restore a limit that an operator has
            // lifted.
            _ if command.get_str(name).ok() == Some("relaybus_rate_limits") => None,
            "update" | "delete" if !is_in_transaction(command) => Some(Fault::Twice),
            _ => None,
        });
        options.with_client(client).unwrap()
    }
}

impl StoreFactory for Factory {
    type Store = MongoStore;

    async fn create(&self) -> MongoStore {
        let place = Place::new();
        let store = self.open(&place.name).await;
        store.setup().await.unwrap();
        if let Some(cluster) = sharded::for_the_contract() {
            cluster.shard_store(&place.name).unwrap();
            if variable("RELAYBUS_TEST_SHARDED").as_deref() == Some("moving") {
                let migrations = cluster.migrate(&place.name);
                self.migrations.lock().unwrap().push(migrations);
            }
        }
        self.places.lock().unwrap().push(place);
        store
    }

    fn early_ends(&self) -> &'static [&'static str] {
        &[
            "abort",
            "commit",
            "abort and start",
            "commit and start",
            "an ignored duplicate key",
        ]
    }

    async fn end_early(&self, transaction: &mut MongoTransaction, way: &'static str) {
        if way.starts_with("abort") {
            transaction.abort_transaction().await.unwrap();
        } else if way.starts_with("commit") {
            transaction.commit_transaction().await.unwrap();
        } else {
            let name: String = self.places.lock().unwrap()[0].name.clone();
            let orders = transaction.client().database(&name).collection("orders");
            let twice = orders.insert_many([doc! { "_id": 1 }, doc! { "_id": 1 }]);
            twice.session(&mut *transaction).await.unwrap_err();
        }
        if way.ends_with("start") {
            transaction.start_transaction().await.unwrap();
        }
    }

    async fn peer(&self, store: &MongoStore) -> Option<MongoStore> {
        Some(self.open(store.db().name()).await)
    }
}

store_contract! {
    mod with_faults;
    factory = Factory { history: relaybus_servers::halves::is_second(), scheduling: relaybus_servers::halves::has_scheduling(), ..Factory::default() };
}
