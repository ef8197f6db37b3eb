//! The error of a transaction that times out while its publish waits for an ordering key.

use std::time::Duration;

use relaybus::clock::{Timestamp, VirtualClock};
use relaybus::observe::ErrorInfo;
use relaybus::{Error, Event, MemoryStore, RelayBus, Result};
use relaybus_testing::fault::{Fault, FaultPlan, FaultyStore, Op};

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("account.credited.v1")]
struct Credited {}

#[tokio::test(start_paused = true)]
async fn a_transaction_timeout_error_names_the_key_that_the_publish_waited_for() {
    for (millis, is_timeout) in [(1_000, false), (1_990, true), (2_000, true), (3_000, true)] {
        // Simulate a lock timeout in the database: the publish waits for `millis` and then fails.
        let plan = |fault| FaultPlan::new().on(Op::Append, 1, fault);
        let failing = FaultyStore::new(MemoryStore::new(), plan(Fault::Fail));
        let wait = Fault::Delay(Duration::from_millis(millis));
        let bus = RelayBus::builder(FaultyStore::new(failing, plan(wait)))
            .clock(VirtualClock::starting_at(Timestamp::EPOCH))
            .transaction_timeout("2s")
            .build()
            .unwrap();
        let error = bus
            .transaction(async |tx| -> Result {
                bus.publish(tx, Credited {}).key("acme").await?;
                Ok(())
            })
            .await
            .unwrap_err();
        let message = ErrorInfo::of(&error).message;
        let signs = [
            matches!(error, Error::TransactionTimeout { .. }),
            message.contains("waited for an ordering key"),
            message.contains("\"acme\""),
        ];
        assert_eq!(signs, [is_timeout; 3], "after {millis} ms: {message}");
    }
}
