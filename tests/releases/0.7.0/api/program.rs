//! A service written for release 0.7.0. It uses the error types and the conversions that this release began to accept.

use std::error::Error;

use relaybus::clock::Timestamp;
use relaybus::codec::Refusal;
use relaybus::event::EventType;
use relaybus::store::EventStore;
use relaybus::{BoxError, MemoryStore, RelayBus, Route, transaction};
use relaybus_stores::SqliteStore;

#[derive(Debug, thiserror::Error)]
#[error("the bus failed")]
struct Standard(#[from] relaybus::Error);

/// Like `anyhow::Error`, this type wraps a standard error without being one.
#[derive(Debug)]
struct Wrapper(BoxError);

impl From<relaybus::Error> for Wrapper {
    fn from(error: relaybus::Error) -> Self {
        Self(error.into())
    }
}

impl AsRef<dyn Error + Send + Sync> for Wrapper {
    fn as_ref(&self) -> &(dyn Error + Send + Sync + 'static) {
        &*self.0
    }
}

#[transaction(isolation = "serializable")]
async fn standard(tx: &mut sqlx::SqliteConnection) -> Result<i64, Standard> {
    Ok(sqlx::query_scalar("SELECT 7").fetch_one(tx).await.unwrap())
}

#[transaction(isolation = "serializable")]
async fn wrapped(tx: &mut sqlx::SqliteConnection) -> Result<i64, Wrapper> {
    Ok(sqlx::query_scalar("SELECT 8").fetch_one(tx).await.unwrap())
}

#[tokio::test]
async fn isolated_transactions_return_the_services_own_errors() -> Result<(), BoxError> {
    let folder = tempfile::tempdir()?;
    let store = SqliteStore::open(folder.path().join("bus.db")).await?;
    store.setup().await?;
    let bus = RelayBus::builder(store).build()?;
    assert_eq!(standard(&bus).await?, 7);
    assert_eq!(wrapped(&bus).await.unwrap(), 8);
    Ok(())
}

#[expect(dead_code, reason = "it only has to compile")]
fn an_event_type_is_a_destination(sent: EventType, received: EventType) {
    let _ = Route::to("broker", sent);
    let _ = RelayBus::builder(MemoryStore::new())
        .keys_from_payloads(true)
        .receive_from("broker", [received]);
}

#[test]
fn a_codec_propagates_errors_and_reads_any_utc_offset() {
    fn time(json: &str) -> Result<Timestamp, Refusal> {
        let text: String = serde_json::from_str(json)?;
        Ok(text.parse().map_err(|_| "expected a time")?)
    }
    assert!(time("{").is_err());
    assert_eq!(
        time(r#""2027-01-01T02:00:00+02:00""#).unwrap(),
        time(r#""2027-01-01T00:00:00Z""#).unwrap()
    );
}
