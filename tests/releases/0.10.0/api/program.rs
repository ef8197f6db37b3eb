//! A worker written for release 0.10.0. It connects through a pooler, and listens on a direct connection.

use relaybus::{BoxError, RelayBus};
use relaybus_stores::PostgresStore;

#[tokio::test]
async fn a_worker_behind_a_pooler_builds_without_a_server() -> Result<(), BoxError> {
    let store = PostgresStore::builder("postgres://app@localhost:6432/shop")
        .listen_url("postgres://app@localhost:5432/shop")
        .build()?;
    RelayBus::builder(store).build()?;
    Ok(())
}
