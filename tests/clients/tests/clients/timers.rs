//! Setting, cancelling and firing timers through each client.

use relaybus::RelayBus;
use relaybus::store::EventStore;
use relaybus_client_tests::handlers::{Note, effect};
use relaybus_client_tests::{Client, End, Fallible, Work};

use crate::lab::Lab;
use crate::publishing::{AWKWARD, class};

const PENDING: &str =
    "SELECT string_agg(name, ' ' ORDER BY name) FROM relaybus_timers WHERE body IS NOT NULL";

#[derive(Clone, Copy, Debug)]
enum Write {
    Set(&'static str),
    Cancel(&'static str),
}

/// Builds a closure that sets or cancels a timer. It returns whether the timer was pending, or the kind of error.
fn work<C: Client>(bus: &RelayBus<C::Store>, write: Write) -> Work<'static> {
    let bus: RelayBus<C::Store> = bus.clone();
    Box::new(move |mut tx| {
        Box::pin(async move {
            let result: relaybus::Result<bool> = match write {
                Write::Set(name) => {
                    let set = bus.publish(&mut tx, Note(String::new())).delay("1h");
                    let receipt = set.max_wait("2h").timer(name).await;
                    receipt.map(|receipt| receipt.replaced_timer())
                }
                Write::Cancel(name) => bus.cancel_timer(&mut tx, name).await,
            };
            Ok(match result {
                Ok(was_pending) => was_pending.to_string(),
                failed => class(&failed),
            })
        })
    })
}

pub(crate) async fn all_cases<C: Client>(lab: &Lab<C>) {
    let bus: RelayBus<C::Store> = lab.new_bus_with_timers();
    bus.store().setup().await.unwrap();
    commit_and_rollback(lab, &bus).await;
    timer_writes_fail_without_an_open_transaction(lab, &bus).await;
    firing(lab, &bus).await;
    bus.stop().await.unwrap();
}

/// Checks that setting or cancelling a timer takes effect only on commit. Leaves the timer `a` pending.
async fn commit_and_rollback<C: Client>(lab: &Lab<C>, bus: &RelayBus<C::Store>) {
    for (write, end, expected) in [
        (Write::Set("a"), End::Rollback, "false: "),
        (Write::Set("a"), End::Commit, "false: a"),
        (Write::Set("a"), End::Commit, "true: a"),
        (Write::Set("b"), End::Commit, "false: a b"),
        (Write::Cancel("b"), End::Rollback, "true: a b"),
        (Write::Cancel("b"), End::Commit, "true: a"),
        (Write::Cancel("b"), End::Commit, "false: a"),
    ] {
        let work: Work<'_> = work::<C>(bus, write);
        let found = lab.client.in_transaction("SELECT 1", work, end).await;
        let observed: String = format!("{}: {}", found.unwrap(), lab.ask(PENDING).await);
        assert_eq!(observed, expected, "{write:?}, {end:?}");
    }
}

async fn timer_writes_fail_without_an_open_transaction<C: Client>(
    lab: &Lab<C>,
    bus: &RelayBus<C::Store>,
) {
    for write in [Write::Set("b"), Write::Cancel("a")] {
        let outside = lab.client.outside_transaction(work::<C>(bus, write)).await;
        if let Some(class) = outside.unwrap() {
            assert_eq!(class, "RELAYBUS_TRANSACTION_REQUIRED");
        }
        for end in ["ROLLBACK", "COMMIT"] {
            let sql: String = format!("{}; {end}", effect(1));
            let own = (lab.client).in_transaction(&sql, work::<C>(bus, write), End::Rollback);
            let class: String = own.await.unwrap();
            assert!(class.starts_with("RELAYBUS_TRANSACTION_"), "{class}");
            let of_bus = bus.transaction(async |tx| -> Fallible {
                C::execute(C::handle(tx), &sql).await?;
                let class: String = work::<C>(bus, write)(tx).await?;
                assert!(class.starts_with("RELAYBUS_TRANSACTION_"), "{class}");
                Ok(())
            });
            assert!(of_bus.await.is_err(), "{write:?} after {end}");
            assert_eq!(lab.ask(PENDING).await, "a", "{write:?} after {end}");
        }
    }
    assert_eq!(lab.take_stored().await, "rows=4 events=0");
}

/// `bus.drain` fires a due timer through the client's pool, and deletes the row of the cancelled timer `b`.
async fn firing<C: Client>(lab: &Lab<C>, bus: &RelayBus<C::Store>) {
    let set = bus.publish_detached(Note(AWKWARD.to_owned()));
    set.timer(AWKWARD).await.unwrap();
    // Backdate the timers. The bus only estimates the server's time, so it could miss a timer that has just become due.
    lab.execute("UPDATE relaybus_timers SET due_at = due_at - interval '1 minute'")
        .await;
    bus.drain().await.unwrap();
    let left: &str = "SELECT string_agg(name, ' ') FROM relaybus_timers";
    assert_eq!(lab.ask(left).await, "a");
    let fired: &str = "SELECT payload #>> '{}' FROM relaybus_events";
    assert_eq!(lab.ask(fired).await, AWKWARD);
    assert_eq!(lab.take_stored().await, "rows=0 events=1");
}
