//! The `payments` service on PostgreSQL or MongoDB, and its record of handled events.

use mongodb::ClientSession;
use mongodb::bson::doc;
use relaybus::clock::{Clock, SystemClock};
use relaybus::store::EventStore;
use relaybus::trace::TRACEPARENT;
use relaybus::{Envelope, RelayBus, consumer, handlers};
use relaybus_stores::mongodb::MongoOptions;
use relaybus_stores::{MongoStore, PostgresStore};
use serde::{Deserialize, Serialize};
use sqlx::PgConnection;

use super::broker::{Broker, Result};
use super::plan::{Booked, LEDGER, PAYMENTS, Paid};
use super::service::{NOTE, NOTES, Site};
use super::verdict::Note;

const DATABASE: &str = "payments";

pub(super) enum Payments {
    Postgres(RelayBus<PostgresStore>),
    Mongodb(RelayBus<MongoStore>),
}

/// A note on MongoDB. The events of one key are handled one at a time, so their times give their order.
#[derive(Serialize, Deserialize)]
struct Noted {
    at: i64,
    number: i64,
    trace: Option<String>,
}

impl Payments {
    pub(super) async fn open<B: Broker>(site: &Site) -> Result<Self> {
        if site.database.starts_with("mongodb:") {
            let store = MongoOptions::new()
                .database(DATABASE)
                .connect(&site.database)
                .await?;
            let builder = site.builder::<B, Paid, _>(store, PAYMENTS, LEDGER)?;
            let builder = builder.handlers(handlers![settle_on_mongodb]);
            return Ok(Self::Mongodb(
                builder
                    .leave_out(["ledger.book", "payments.settle"])
                    .build()?,
            ));
        }
        let store = PostgresStore::builder(&site.database).build()?;
        let builder = site.builder::<B, Paid, _>(store, PAYMENTS, LEDGER)?;
        let builder = builder.handlers(handlers![settle]);
        Ok(Self::Postgres(
            builder
                .leave_out(["ledger.book", "payments.settle-on-mongodb"])
                .build()?,
        ))
    }

    pub(super) fn any(&self) -> RelayBus {
        match self {
            Self::Postgres(bus) => bus.any(),
            Self::Mongodb(bus) => bus.any(),
        }
    }

    pub(super) async fn setup(&self) -> Result {
        match self {
            Self::Postgres(bus) => {
                bus.store().setup().await?;
                let table =
                    "CREATE TABLE noted (place bigserial PRIMARY KEY, number bigint, trace text)";
                sqlx::query(table).execute(bus.store().pool()).await?;
            }
            Self::Mongodb(bus) => {
                bus.store().setup().await?;
                bus.store().db().create_collection("noted").await?;
            }
        }
        Ok(())
    }

    pub(super) async fn count(&self) -> Result<i64> {
        Ok(match self {
            Self::Postgres(bus) => {
                let count = sqlx::query_scalar("SELECT count(*) FROM noted");
                count.fetch_one(bus.store().pool()).await?
            }
            Self::Mongodb(bus) => {
                let noted = bus.store().db().collection::<Noted>("noted");
                noted.count_documents(doc! {}).await?.try_into()?
            }
        })
    }

    /// Returns the notes in handling order.
    pub(super) async fn notes(&self) -> Result<Vec<Note>> {
        match self {
            Self::Postgres(bus) => Ok(sqlx::query_as(NOTES).fetch_all(bus.store().pool()).await?),
            Self::Mongodb(bus) => {
                let noted = bus.store().db().collection::<Noted>("noted");
                let (mut cursor, mut notes) = (
                    noted.find(doc! {}).sort(doc! { "at": 1 }).await?,
                    Vec::new(),
                );
                while cursor.advance().await? {
                    let Noted { number, trace, .. } = cursor.deserialize_current()?;
                    notes.push((number, trace));
                }
                Ok(notes)
            }
        }
    }
}

#[consumer(Booked, id = "payments.settle", transactional)]
async fn settle(event: Envelope<Booked>, tx: &mut PgConnection) -> Result {
    sqlx::query(NOTE)
        .bind(event.payload.number)
        .bind(event.headers.get(TRACEPARENT))
        .execute(tx)
        .await?;
    Ok(())
}

#[consumer(Booked, id = "payments.settle-on-mongodb", transactional)]
async fn settle_on_mongodb(
    event: Envelope<Booked>,
    session: &mut ClientSession,
) -> mongodb::error::Result<()> {
    let note = Noted {
        at: SystemClock::default().now().as_micros(),
        number: event.payload.number,
        trace: event.headers.get(TRACEPARENT).map(str::to_owned),
    };
    let noted = session.client().database(DATABASE).collection("noted");
    noted.insert_one(note).session(session).await?;
    Ok(())
}
