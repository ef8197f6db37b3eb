//! Two services exchange events through NATS, while faults are injected into the server and the services.
//!
//! The transport's test program has the same name, so that one row of the release gate selects both.
#![cfg(unix)]

mod gate {
    use relaybus_servers::{mongodb, postgres};
    use relaybus_tests::exchange::{OnNats, run_on};

    const MEMBER: &str = env!("CARGO_BIN_EXE_exchange-member");

    #[tokio::test(flavor = "multi_thread")]
    async fn the_exchange_on_postgres_handles_each_event_once_and_in_order() {
        let summary = run_on::<OnNats>(MEMBER.as_ref(), postgres::SERVICE);
        println!("{}", summary.await.unwrap());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_exchange_on_mongodb_handles_each_event_once_and_in_order() {
        let summary = run_on::<OnNats>(MEMBER.as_ref(), mongodb::SERVICE);
        println!("{}", summary.await.unwrap());
    }
}
