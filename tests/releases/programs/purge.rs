//! `purge <store>` deletes completed events of any age. A release's own program purges only after its retention interval.
//!
//! This file is compiled only against the previous release.

use relaybus::BoxError;
use relaybus::store::{EventStore, PurgeRequest};
use relaybus_stores::mongodb::MongoOptions;
use relaybus_stores::{PostgresStore, SqliteStore};

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), BoxError> {
    let url: String = std::env::args().nth(1).ok_or("usage: purge <store>")?;
    if url.starts_with("postgres") {
        purge(PostgresStore::builder(&url).build()?).await
    } else if url.starts_with("mongodb") {
        purge(MongoOptions::new().connect(&url).await?).await
    } else {
        purge(SqliteStore::builder(&url).build().await?).await
    }
}

async fn purge(store: impl EventStore) -> Result<(), BoxError> {
    let mut request: PurgeRequest = PurgeRequest::new(10_000);
    // The cutoff is also later than the due time of every timer.
    request.completed_before = Some("2100-01-01T00:00:00Z".parse()?);
    println!("{}", store.parts().retention.purge(&request).await?.events);
    // The MongoDB driver can panic if a client is dropped while the runtime shuts down.
    std::process::exit(0)
}
