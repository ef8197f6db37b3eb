//! The MongoDB store beside what one would write by hand with the same driver, on the same server.
//!
//! Every side waits for a majority, and so for the journal. The sides take turns, round after
//! round, and their medians are compared.

use std::sync::Arc;
use std::time::SystemTime;

use futures_util::TryStreamExt;
use futures_util::future::try_join_all;
use mongodb::bson::{Document, Uuid, doc};
use mongodb::options::{ClientOptions, ReadConcern, WriteConcern};
use mongodb::{Client, Collection, Database, IndexModel};
use relaybus::store::{
    AnyStore, AppendBatch, EventStore, HandleOf, HandlerSlots, IsolationLevel, StoreTransaction,
    TransactionOptions,
};
use relaybus::{BoxError, Envelope, Event, Handler, RelayBus, registry::HandlerId};
use relaybus_stores::mongodb::{MongoOptions, MongoStore};
use serde::{Deserialize, Serialize};

use crate::backlog::{Worker, fill};
use crate::effort::{Effort, Watch, median};
use crate::events::{HANDLER, HEADERS, PAYLOAD, event, id, runtime};
use crate::figures::{Figure, Outcome};
use crate::scheduling;

/// The variable that tells where the server is.
const SERVER: &str = "RELAYBUS_BENCH_MONGODB_URL";
const DATABASE: &str = "relaybus_bench";
const OUTBOX: &str = "relaybus_outbox";

/// The names of the groups, and the sides of each: all are compared with the first.
pub(crate) const GROUPS: [(&str, &[Side]); 4] = [
    ("mongodb-publish", &[Side::Insert, Side::Publish]),
    (
        "mongodb-dispatch",
        &[Side::Queue, Side::Dispatch(10), Side::Dispatch(200)],
    ),
    (
        "mongodb-key-first",
        &[Side::HotKey(1, Place::First), Side::HotKey(8, Place::First)],
    ),
    (
        "mongodb-key-last",
        &[Side::HotKey(1, Place::Last), Side::HotKey(8, Place::Last)],
    ),
];

/// What is measured.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side {
    /// Transactions that insert 100 documents as the store writes them, encoded beforehand.
    Insert,
    /// Transactions that append 100 events.
    Publish,
    /// `findOneAndUpdate` and `deleteOne` for each job.
    Queue,
    /// Turns that complete and claim so many.
    Dispatch(usize),
    /// So many publishers, whose transactions write a document and publish to one key.
    HotKey(usize, Place),
}

/// Where in its transaction a publish is.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Place {
    First,
    Last,
}

impl Side {
    fn name(self) -> String {
        match self {
            Self::Insert => "bare insert of 100".to_owned(),
            Self::Publish => "publish 100".to_owned(),
            Self::Queue => "usual queue".to_owned(),
            Self::Dispatch(batch) => format!("dispatch by {batch}"),
            Self::HotKey(publishers, Place::First) => format!("{publishers} on a key, event first"),
            Self::HotKey(publishers, Place::Last) => format!("{publishers} on a key, event last"),
        }
    }

    /// What one event takes, in a round of `size` times the least.
    async fn measure(self, bench: &Bench, size: usize) -> Result<Effort, BoxError> {
        match self {
            Self::Insert => bench.insert(3 * size).await,
            Self::Publish => bench.publish(3 * size).await,
            Self::Queue => bench.queue(8 * size).await,
            Self::Dispatch(batch) => bench.dispatch(batch, batch.max(60) * size).await,
            Self::HotKey(publishers, place) => bench.hot_key(publishers, place, 8 * size).await,
        }
    }
}

/// Events a second of each side, and its ratio to the first.
pub(crate) fn compare(sides: &[Side], smoke: bool) -> Outcome {
    let (rounds, size) = if smoke { (1, 1) } else { (5, 20) };
    runtime()?.block_on(async {
        let database = database().await?;
        let mut efforts: Vec<Vec<Effort>> = vec![Vec::new(); sides.len()];
        for _ in 0..rounds {
            for (side, efforts) in sides.iter().zip(&mut efforts) {
                let bench = Bench::fresh(database.clone()).await?;
                efforts.push(side.measure(&bench, size).await?);
                bench.store.close().await?;
            }
        }
        database.drop().await?;
        let (mut figures, first) = (Vec::new(), median(&efforts[0]).wall);
        for (index, side) in sides.iter().enumerate() {
            let (name, each) = (
                format!("mongodb: {}", side.name()),
                median(&efforts[index]).wall,
            );
            let rates: Vec<f64> = efforts[index]
                .iter()
                .map(|effort| 1e6 / effort.wall)
                .collect();
            figures.push(Figure::rate(&name, 1e6 / each).with_samples(rates));
            if index > 0 {
                figures.push(Figure::ratio(
                    &format!("{name} / {}", sides[0].name()),
                    first / each,
                ));
            }
        }
        Ok(figures)
    })
}

#[derive(Event, Serialize, Deserialize)]
#[event("bench.booked.v1", key = account)]
struct Booked {
    account: String,
}

/// An empty store.
struct Bench {
    database: Database,
    store: MongoStore,
    handlers: Arc<[HandlerId]>,
}

impl Bench {
    async fn fresh(database: Database) -> Result<Self, BoxError> {
        database.drop().await?;
        let store = MongoOptions::new()
            .database(DATABASE)
            .with_client(database.client().clone())?;
        store.setup().await?;
        Ok(Self {
            database,
            store,
            handlers: Arc::from([HandlerId::from_static(HANDLER)]),
        })
    }

    fn collection(&self, name: &str) -> Collection<Document> {
        self.database.collection(name)
    }

    async fn publish(&self, transactions: usize) -> Result<Effort, BoxError> {
        let now = SystemTime::now().into();
        let batch = |number: usize| {
            let events = (0..100).map(|place| event(number * 100 + place, &self.handlers, now));
            AppendBatch::new(events.collect(), now)
        };
        let batches: Vec<_> = (0..transactions).map(batch).collect();
        let watch = Watch::start();
        for batch in &batches {
            let mut tx = self.store.begin(&TransactionOptions::default()).await?;
            self.store.append(tx.handle(), batch).await?;
            tx.commit().await.map_err(relaybus::Error::from)?;
        }
        Ok(watch.stop().each(transactions * 100))
    }

    async fn insert(&self, transactions: usize) -> Result<Effort, BoxError> {
        self.publish(1).await?;
        let models: Vec<Document> = self
            .collection(OUTBOX)
            .find(doc! {})
            .await?
            .try_collect()
            .await?;
        let mut documents = Vec::new();
        for (number, mut document) in (100..)
            .zip(models.into_iter().cycle())
            .take(transactions * 100)
        {
            document.insert("_id", Uuid::parse_str(id(number))?);
            documents.push(mongodb::bson::RawDocumentBuf::try_from(&document)?);
        }
        let outbox = self
            .database
            .collection::<mongodb::bson::RawDocumentBuf>(OUTBOX);
        let mut session = self.database.client().start_session().await?;
        let watch = Watch::start();
        for batch in documents.chunks(100) {
            session
                .start_transaction()
                .read_concern(ReadConcern::snapshot())
                .await?;
            outbox.insert_many(batch).session(&mut session).await?;
            session.commit_transaction().await?;
        }
        Ok(watch.stop().each(documents.len()))
    }

    async fn dispatch(&self, batch: usize, count: usize) -> Result<Effort, BoxError> {
        fill(&self.store, &self.handlers, count).await?;
        let slots = vec![HandlerSlots::new(self.handlers[0].clone(), batch)];
        let mut worker = Worker::open(&self.store, slots).await?;
        let watch = Watch::start();
        worker.drain(batch, count).await?;
        let effort = watch.stop();
        worker.close().await?;
        Ok(effort.each(count))
    }

    async fn queue(&self, count: usize) -> Result<Effort, BoxError> {
        let jobs = self.collection("jobs");
        jobs.create_index(IndexModel::builder().keys(doc! { "due": 1 }).build())
            .await?;
        let job =
            |number| doc! { "_id": id(number), "due": 0, "payload": PAYLOAD, "headers": HEADERS };
        jobs.insert_many((0..count).map(job)).await?;
        let watch = Watch::start();
        for _ in 0..count {
            let lease = doc! { "$set": { "due": 30 }, "$inc": { "attempts": 1 } };
            let claim = jobs.find_one_and_update(doc! { "due": { "$lte": 0 } }, lease);
            let job = claim
                .sort(doc! { "due": 1 })
                .await?
                .ok_or("a job is missing")?;
            jobs.delete_one(doc! { "_id": job.get_str("_id")? }).await?;
        }
        Ok(watch.stop().each(count))
    }

    async fn hot_key(
        &self,
        publishers: usize,
        place: Place,
        count: usize,
    ) -> Result<Effort, BoxError> {
        self.database.create_collection("bookings").await?;
        let handler = Handler::new(HANDLER, |_: Envelope<Booked>, _| std::future::ready(()));
        let bus = RelayBus::builder(self.store.clone())
            .handler(handler)
            .build()?;
        let bookings = self.collection("bookings");
        let publisher = async |_| -> Result<(), BoxError> {
            for _ in 0..count / publishers {
                book(&bus, &bookings, place).await?;
            }
            Ok(())
        };
        let watch = Watch::start();
        try_join_all((0..publishers).map(publisher)).await?;
        Ok(watch.stop().each(count))
    }
}

async fn book(
    bus: &RelayBus<MongoStore>,
    bookings: &Collection<Document>,
    place: Place,
) -> Result<(), BoxError> {
    bus.transaction_at(IsolationLevel::RepeatableRead, 1_000, async |tx| {
        if place == Place::Last {
            bookings.insert_one(doc! {}).session(&mut **tx).await?;
        }
        let account = "hot".to_owned();
        bus.publish(tx, Booked { account }).await?;
        if place == Place::First {
            bookings.insert_one(doc! {}).session(&mut **tx).await?;
        }
        Ok(())
    })
    .await
}

/// The pages of the dashboard.
pub(crate) fn pages(smoke: bool) -> Outcome {
    runtime()?.block_on(async {
        let bench = Bench::fresh(database().await?).await?;
        crate::pages::fill(&bench.store, smoke).await?;
        let figures = crate::pages::measure(bench.store).await?;
        bench.database.drop().await?;
        Ok(figures)
    })
}

/// The name and version of the server.
pub(crate) fn version() -> Result<String, BoxError> {
    runtime()?.block_on(async {
        let database: Database = database().await?;
        let info: Document = database.run_command(doc! { "buildInfo": 1 }).await?;
        Ok(format!("MongoDB {}", info.get_str("version")?))
    })
}

async fn database() -> Result<Database, BoxError> {
    let url = std::env::var(SERVER)
        .map_err(|_| format!("`{SERVER}` is not set: run `cargo xtask bench mongodb`"))?;
    let mut options = ClientOptions::parse(url).await?;
    options.write_concern = Some(WriteConcern::majority());
    Ok(Client::with_options(options)?.database(DATABASE))
}

/// Priorities and tenants.
pub(crate) fn scheduling(smoke: bool) -> Outcome {
    runtime()?.block_on(async { scheduling::measure(database().await?, smoke).await })
}

impl scheduling::Database for Database {
    const EVENTS: usize = 2_000;

    async fn empty(&mut self) -> Result<(), BoxError> {
        Ok(Database::drop(self).await?)
    }

    async fn open(&self, scheduling: bool) -> Result<AnyStore, BoxError> {
        let options = MongoOptions::new()
            .database(DATABASE)
            .scheduling(scheduling);
        Ok(AnyStore::new(Arc::new(
            options.connect(&std::env::var(SERVER)?).await?,
        )))
    }
}
