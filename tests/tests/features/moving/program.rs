//! The program of `docs/moving.md`.

use relaybus::clock::Timestamp;
use relaybus::publish::EventOptions;
use relaybus::{BoxError, Envelope, Event, EventBatch, RelayBus, State, consumer, handlers};
use relaybus_stores::PostgresStore;
use sqlx::PgPool;

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("parcel.scanned.v1", key = parcel)]
struct ParcelScanned {
    parcel: String,
    place: String,
}

/// Does what the old relay did with a row. Here, a table stands for the provider.
#[consumer(ParcelScanned, id = "provider.notify")]
async fn notify(event: Envelope<ParcelScanned>, provider: State<PgPool>) -> sqlx::Result<()> {
    let idempotency_key: &str = event.id.as_str();
    sqlx::query(
        "INSERT INTO notices (key, parcel, place) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING",
    )
    .bind(idempotency_key)
    .bind(&event.payload.parcel)
    .bind(&event.payload.place)
    .execute(&*provider)
    .await?;
    Ok(())
}

/// Starts a bus on the application's pool.
pub(crate) async fn start(pool: &PgPool) -> Result<RelayBus<PostgresStore>, BoxError> {
    let bus = RelayBus::builder(PostgresStore::with_pool(pool.clone()).build()?)
        .source("parcels")
        .provide(pool.clone())
        .handlers(handlers![notify])
        .build()?;
    bus.start().await?;
    Ok(bus)
}

/// Moves up to 500 scheduled rows of one type, and returns their number.
pub(crate) async fn move_scheduled(
    bus: &RelayBus<PostgresStore>,
    pool: &PgPool,
) -> Result<usize, BoxError> {
    let take = "WITH taken AS (
            UPDATE outbox SET sent_at = now() WHERE id IN (
                SELECT id FROM outbox WHERE type = 'parcel.scanned.v1' AND sent_at IS NULL AND run_at IS NOT NULL
                ORDER BY id LIMIT 500 FOR UPDATE)
            RETURNING id, payload, run_at)
        SELECT id, payload::text, (extract(epoch FROM run_at) * 1e6)::bigint FROM taken ORDER BY id";
    let mut tx = pool.begin().await?;
    let rows: Vec<(i64, String, i64)> = sqlx::query_as(take).fetch_all(&mut *tx).await?;
    let mut batch = EventBatch::new();
    for (id, payload, run_at) in rows {
        let event: ParcelScanned = serde_json::from_str(&payload)?;
        let options = EventOptions::new().id(format!("outbox-{id}"));
        batch.push_with(&event, options.at(Timestamp::from_micros(run_at)));
    }
    let moved: usize = bus.publish_all(&mut *tx, batch).await?.len();
    tx.commit().await?;
    Ok(moved)
}

/// An endpoint's transaction, which now publishes instead of inserting into `outbox`.
pub(crate) async fn scan(
    bus: &RelayBus<PostgresStore>,
    pool: &PgPool,
    parcel: String,
    place: String,
) -> Result<(), BoxError> {
    let mut tx = pool.begin().await?;
    sqlx::query("UPDATE parcels SET place = $2 WHERE id = $1")
        .bind(&parcel)
        .bind(&place)
        .execute(&mut *tx)
        .await?;
    bus.publish(&mut *tx, ParcelScanned { parcel, place })
        .await?;
    Ok(tx.commit().await?)
}
