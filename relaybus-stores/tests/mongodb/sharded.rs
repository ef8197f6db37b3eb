//! A store whose outbox and keys are spread over two shards.

use std::cell::Cell;
use std::sync::LazyLock;
use std::time::Duration;

use mongodb::Client;
use mongodb::bson::doc;
use relaybus::store::EventStore;
use relaybus_servers::mongodb::Sharded;

use crate::kit::{Place, Worker, append, at, event, ids};

/// Returns a cluster with one slow shard for the contract tests, if `RELAYBUS_TEST_SHARDED` is set. If the value is
/// `moving`, chunks keep migrating between shards. The cluster stops when the process exits.
pub fn for_the_contract() -> Option<&'static Sharded> {
    static CLUSTER: LazyLock<Option<Sharded>> = LazyLock::new(|| {
        relaybus_servers::variable("RELAYBUS_TEST_SHARDED")?;
        let cluster = Sharded::start().unwrap();
        cluster.slow_down(5).unwrap();
        Some(cluster)
    });
    CLUSTER.as_ref()
}

#[tokio::test]
async fn setup_rejects_every_shard_key_but_the_id() {
    let cluster = Sharded::start().unwrap();
    for (collection, field, starts) in [
        ("outbox", "_id", true),
        ("outbox", "k", false),
        ("outbox", "l", false),
        ("keys", "n", false),
        ("timers", "d", false),
    ] {
        let place = Place::at(&cluster.url());
        let options = place.options().timers(collection == "timers");
        let store = options.connect(&place.url).await.unwrap();
        store.setup().await.unwrap();
        let shard = doc! { "shardCollection": format!("{}.relaybus_{collection}", place.name), "key": { field: "hashed" } };
        store
            .db()
            .client()
            .database("admin")
            .run_command(shard)
            .await
            .unwrap();
        for checked in [store.setup().await, store.parts().backend.verify().await] {
            let names_a_key =
                checked.map_err(|error| error.to_string().contains(r#"{ _id: "hashed" }"#));
            assert_eq!(
                names_a_key,
                starts.then_some(()).ok_or(true),
                "{collection} by {field}"
            );
        }
    }
}

/// Events of one key are published during a claim, so some commit after one shard has responded and before the other
/// has. The second handler's deliveries are separate documents, often on a different shard from the event.
#[tokio::test(flavor = "multi_thread")]
async fn a_claim_skips_no_event_of_a_key_when_one_shard_responds_late() {
    let cluster = Sharded::start().unwrap();
    let place = Place::at(&cluster.url());
    let store = place.store().await;
    cluster.shard_store(&place.name).unwrap();
    let mut worker = Worker::open(&store, &["second"], at(0)).await;
    worker.expect_nothing(at(0)).await;
    cluster.slow_down(400).unwrap();
    for key in ["a", "b", "c"] {
        let publish = async |first: usize| {
            let draft = |number: usize| {
                event(&format!("{key}{number}"))
                    .key(key)
                    .to(&["first", "second"])
                    .fresh()
            };
            append(&*store, (first..first + 4).map(draft), at(1)).await;
        };
        publish(0).await;
        let is_claimed = Cell::new(false);
        let claiming = async {
            let turn = worker.turn(&[], 1, 1_000, at(1)).await.unwrap();
            is_claimed.set(true);
            turn
        };
        let publishing = async {
            for first in (4..).step_by(4).take_while(|_| !is_claimed.get()) {
                publish(first).await;
                // sleep: limits the number of events, so that they all fit into one run.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let (turn, ()) = tokio::join!(claiming, publishing);
        let run = ids(&turn.runs[0].deliveries);
        let expected = Vec::from_iter((0..run.len()).map(|number| format!("{key}{number}")));
        assert_eq!(run, expected);
        assert!(run.len() > 4, "no transaction committed during the claim");
    }
}

#[tokio::test]
async fn a_batch_reaches_a_shard_in_few_commands() {
    let mut cluster = Sharded::start().unwrap();
    let place = Place::at(&cluster.url());
    let store = place.store().await;
    cluster.shard_store(&place.name).unwrap();
    let port = cluster.shard(0).port(0);
    let shard = Client::with_uri_str(format!("mongodb://127.0.0.1:{port}/?directConnection=true"));
    let admin = shard.await.unwrap().database("admin");
    let writes = async || {
        let status = admin.run_command(doc! { "serverStatus": 1 }).await.unwrap();
        let metrics = status.get_document("metrics").unwrap();
        let commands = metrics.get_document("commands").unwrap();
        let total = |name: &str| commands.get_document(name).unwrap().get_i64("total");
        ["insert", "update"].map(|name| total(name).unwrap())
    };
    let draft = |number: usize| event(&format!("e{number}")).key(&format!("k{number}"));
    let before = writes().await;
    append(&*store, (0..400).map(draft), at(1)).await;
    let after = writes().await;
    // Ordered writes would take about 100 commands of each kind. The shard's own bookkeeping takes a few.
    for (before, after) in before.into_iter().zip(after) {
        assert!((1..25).contains(&(after - before)), "{before}, {after}");
    }
}

/// Shards update a batch's per-key sequence counters in parallel. Two batches can therefore each lock the counters on
/// one shard, and both get a write conflict.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_batches_are_stored_in_the_same_order_for_every_key() {
    let cluster = Sharded::start().unwrap();
    let place = Place::at(&cluster.url());
    let (first, second, third) = (
        place.store().await,
        place.store().await,
        place.store().await,
    );
    cluster.shard_store(&place.name).unwrap();
    let publish = async |store, name: &str, step: usize| {
        for round in 0..10 {
            let draft = |key: usize| {
                event(&format!("{name}{round}-{key}"))
                    .key(&format!("k{key}"))
                    .to(&["handler"])
            };
            // Each publisher lists the keys in a different order, so only the sequence counters can give all keys the
            // same batch order.
            let keys = (0..20).map(|index| index * step % 20);
            append(store, keys.map(draft), at(1)).await;
        }
    };
    tokio::join!(
        publish(&*first, "a", 1),
        publish(&*second, "b", 19),
        publish(&*third, "c", 7)
    );
    let mut worker = Worker::open(&first, &["handler"], at(2)).await;
    let turn = worker.turn(&[], 20, 1_000, at(2)).await.unwrap();
    let orders = Vec::from_iter(turn.runs.iter().map(|run| {
        let batch = |id: &str| id.split_once('-').unwrap().0.to_owned();
        Vec::from_iter(ids(&run.deliveries).iter().map(|id| batch(id)))
    }));
    assert_eq!(orders[0].len(), 30);
    assert_eq!(orders, vec![orders[0].clone(); 20]);
}
