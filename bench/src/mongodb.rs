//! The MongoDB server of a run, and the groups `mongodb-scheduling` and `mongodb-ids`.

use std::sync::Arc;

use mongodb::bson::{Document, doc};
use mongodb::options::{ClientOptions, WriteConcern};
use mongodb::{Client, Database};
use relaybus::BoxError;
use relaybus::store::AnyStore;
use relaybus_stores::mongodb::MongoOptions;

use crate::figures::Outcome;
use crate::runtime::runtime;
use crate::scheduling;

/// The variable that holds the server's URL.
const SERVER: &str = "RELAYBUS_BENCH_MONGODB_URL";
const DATABASE: &str = "relaybus_bench";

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

/// A batch with ids.
pub(crate) fn ids(smoke: bool) -> Outcome {
    runtime()?.block_on(async { crate::ids::measure(database().await?, smoke).await })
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
