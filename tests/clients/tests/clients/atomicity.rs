//! Events and data stay atomic when user code ends a transaction without the bus's knowledge.

use std::sync::Arc;
use std::time::Duration;

use relaybus::store::{EventStore, HandleOf};
use relaybus::{EventBatch, RelayBus};
use relaybus_client_tests::handlers::{Act, Bulk, Note, Shared, Single, cancel_nested, effect};
use relaybus_client_tests::{Body, Client, Fallible};
use relaybus_stores::postgres::PostgreSql;

use crate::lab::{Lab, task};

/// More await points than any client's nested transaction has.
const POINTS: usize = 12;

/// Writes a row, cancels a nested transaction, and publishes, perhaps in a second nested transaction.
fn body<C: Client>(bus: &RelayBus<C::Store>, point: usize, in_nested: bool) -> Body<'static, C> {
    let bus: RelayBus<C::Store> = bus.clone();
    let publish: Body<'static, C> = Box::new(move |tx| {
        Box::pin(async move {
            let mut tx: &mut dyn HandleOf<PostgreSql> = tx;
            Ok(bus.publish(&mut tx, Note(String::new())).await.map(drop)?)
        })
    });
    Box::new(move |tx| {
        Box::pin(async move {
            C::execute(tx, &effect(1)).await?;
            let was_cancelled: bool = cancel_nested::<C>(tx, point).await;
            assert!(point + 1 < POINTS || !was_cancelled, "raise `POINTS`");
            if in_nested {
                C::nest(tx, publish).await
            } else {
                publish(tx).await
            }
        })
    })
}

pub(crate) async fn cancelled_nested_transactions<C: Client>(lab: &Lab<C>) {
    const BALANCE: &str =
        "SELECT (SELECT count(*) FROM effects) || ' and ' || count(*) FROM relaybus_events";
    let mut random: fastrand::Rng = fastrand::Rng::with_seed(31);
    let mut stored: usize = 0;
    for round in 0..4 * POINTS {
        let (point, in_nested): (usize, bool) =
            (round % POINTS, random.bool() && C::NESTS_AFTER_CANCELLING);
        let body_of_bus: Body<'static, C> = body::<C>(&lab.bus, point, in_nested);
        let of_bus: Fallible = lab
            .bus
            .transaction(async |tx| body_of_bus(C::handle(tx)).await)
            .await;
        stored += usize::from(of_bus.is_ok());
        assert_eq!(
            lab.ask(BALANCE).await,
            format!("{stored} and {stored}"),
            "{point}: {of_bus:?}"
        );

        // The client may report a commit that did not happen, so compare only the numbers of stored rows and events.
        let own: Option<Fallible> = lab
            .client
            .in_own_transaction(body::<C>(&lab.bus, point, false))
            .await;
        stored = lab
            .ask("SELECT count(*) FROM effects")
            .await
            .parse()
            .unwrap();
        assert_eq!(
            lab.ask(BALANCE).await,
            format!("{stored} and {stored}"),
            "{point}: {own:?}"
        );
    }
    assert!(stored > 0);
    lab.take_stored().await;
}

/// Five handler calls share a transaction, and up to two of them end it or cancel a nested transaction. The writes of
/// the other three must commit exactly once.
pub(crate) async fn misbehaving_in_a_shared_transaction<C: Client>(lab: &Lab<C>) {
    const HEALTHY: &str =
        "SELECT string_agg(number::text, '' ORDER BY position) FROM effects WHERE number >= 0";
    // With sqlx, cancelling at await point 0 interrupts the nested `begin`, at 1 leaves a savepoint open, and at 2
    // interrupts the nested commit.
    let mut pairs: Vec<[Act; 2]> = (0..4)
        .map(|point| [Act::CancelNested(1), Act::CancelNested(point)])
        .collect();
    pairs.extend(
        [
            Act::AlwaysCommit,
            Act::AlwaysRollBack,
            Act::CancelInNested(0),
        ]
        .map(|act| [Act::Succeed, act]),
    );
    for [first, second] in pairs {
        let healthy = |number: i64| task(number, Act::Succeed);
        let tasks = [
            healthy(0),
            task(-1, first),
            healthy(1),
            task(-1, second),
            healthy(2),
        ];
        let events = tasks.map(|task| Shared {
            key: "k".to_owned(),
            task,
        });
        let bus = lab.new_bus();
        bus.store().parts().backend.verify().await.unwrap();
        bus.publish_all_detached(EventBatch::from_iter(events))
            .await
            .unwrap();
        bus.drain().await.unwrap();
        bus.stop().await.unwrap();
        assert_eq!(lab.ask(HEALTHY).await, "012", "{first:?}, {second:?}");
        lab.take_stored().await;
    }
}

pub(crate) async fn cancelled_in_a_batch<C: Client>(lab: &Lab<C>) {
    let tasks = |point: usize| {
        (0..5_usize).map(move |number| match number {
            2 => task(-1, Act::CancelNested(point)),
            _ => task((5 * point + number) as i64, Act::Succeed),
        })
    };
    // Await point 0 comes last. Cancelling there ends the whole transaction, after which the bus gives each event its
    // own transaction.
    let shared = (0..6).rev().flat_map(tasks).map(|task| Shared {
        key: "k".to_owned(),
        task,
    });
    lab.bus
        .publish_all_detached(EventBatch::from_iter(shared))
        .await
        .unwrap();
    lab.drain().await;
    let healthy: &str =
        "SELECT count(*) || ' of ' || count(DISTINCT number) FROM effects WHERE number >= 0";
    assert_eq!(lab.ask(healthy).await, "24 of 24");
    lab.take_stored().await;

    // A batch handler may keep writing after its transaction has ended. Each delivery must either complete in the same
    // transaction as its row, or stay unfinished.
    for point in 0..6 {
        let bulk: EventBatch = tasks(point)
            .map(|task| Bulk {
                key: "k".to_owned(),
                task,
            })
            .collect();
        lab.bus.publish_all_detached(bulk).await.unwrap();
        lab.drain().await;
    }
    let atomic: &str = "SELECT (SELECT count(*) FROM effects WHERE tx IN (SELECT tx FROM completions)) + count(*) FROM relaybus_deliveries";
    assert_eq!(lab.ask(atomic).await, "30");
    lab.take_stored().await;
}

pub(crate) async fn shutdown_during_a_lock_wait<C: Client>(lab: Lab<C>) {
    let script = Arc::clone(&lab.script);
    let mut holder = script.direct.acquire().await.unwrap();
    sqlx_0_9::raw_sql("SELECT pg_advisory_lock(7)")
        .execute(&mut *holder)
        .await
        .unwrap();
    let event: Single = Single {
        key: "k".to_owned(),
        task: task(0, Act::WaitForLock),
    };
    lab.bus.publish_detached(event).await.unwrap();
    let waiting: &str = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'";
    lab.wait_for(waiting, "1").await;
    let stopped = lab.bus.stop_within(Duration::from_secs(10)).await.unwrap();
    let left: &str = "SELECT attempts || ' attempts, ' || (SELECT count(*) FROM relaybus_sessions) || ' sessions' FROM relaybus_deliveries WHERE NOT dead";
    assert_eq!(
        (stopped.abandoned_deliveries, lab.ask(left).await),
        (0, "0 attempts, 0 sessions".to_owned())
    );
    holder.close().await.unwrap();
    lab.close().await;
}
