//! A service written for release 0.6.0. It uses timers with each kind of argument, and builds a handler's context.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use relaybus::clock::Timestamp;
use relaybus::{Event, HandlerContext, MemoryStore, RelayBus, Result, State, consumer, handlers};
use relaybus_testing::{FakeClock, HandlerContextBuilder};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("sixth.ending.v1", key = account)]
struct Ending {
    account: u64,
}

/// The accounts that `remind` has handled.
type Log = Mutex<Vec<u64>>;

#[consumer(Ending, id = "sixth.remind")]
async fn remind(event: Ending, log: State<Log>) {
    log.lock().unwrap().push(event.account);
}

#[tokio::test]
async fn timers_are_set_moved_debounced_and_cancelled() -> Result {
    let log: Arc<Log> = Arc::default();
    let clock = FakeClock::new("2027-01-01T00:00:00Z");
    let bus = RelayBus::builder(MemoryStore::new().timers(true))
        .clock(clock.clone())
        .handlers(handlers![remind])
        .provide_shared(log.clone())
        .build()?;
    let set = |account: u64| {
        let publish = bus.publish_detached(Ending { account });
        publish.timer(format!("trial:{account}"))
    };
    let noon: Timestamp = "2027-01-01T12:00:00Z".parse().unwrap();
    set(1).at(SystemTime::UNIX_EPOCH).await?;
    set(2).delay("1h").max_wait("1h").await?;
    set(3).at(noon).await?;
    set(4).at(noon).await?;
    bus.transaction(async |tx| -> Result {
        let moved = bus.publish(tx, Ending { account: 3 }).delay("1d");
        assert!(moved.timer("trial:3").await?.replaced_timer());
        assert!(bus.cancel_timer(tx, "trial:4").await?);
        assert!(!bus.cancel_timer(tx, String::from("trial:5")).await?);
        Ok(())
    })
    .await?;

    clock.set("2027-01-01T00:30:00Z");
    let hour = Duration::from_secs(3_600);
    set(2).delay(hour).max_wait(hour).await?;
    for (time, accounts) in [
        ("2027-01-01T00:59:00Z", &[1][..]),
        ("2027-01-01T01:00:00Z", &[1, 2]),
        ("2027-01-01T13:00:00Z", &[1, 2]),
        ("2027-01-02T00:00:00Z", &[1, 2, 3]),
    ] {
        clock.set(time);
        bus.drain().await?;
        assert_eq!(*log.lock().unwrap(), accounts, "{time}");
    }
    Ok(())
}

#[test]
fn a_context_is_built_without_a_bus() {
    let builder = HandlerContextBuilder::new("sixth.remind", "e-1")
        .stored_at("2027-01-01T00:00:00Z")
        .attempt(3);
    let last: HandlerContext = builder.clone().max_attempts(3).build();
    assert!(last.is_last_attempt());
    assert!(!builder.max_attempts(None).build().is_last_attempt());
}
