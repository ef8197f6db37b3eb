//! A worker for the `kill -9` test. Usage: `client-worker CLIENT URL [hang]`.
//!
//! With `hang`, the worker leaves an application transaction open, and its first handler call never returns.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use relaybus::RelayBus;
use relaybus_client_tests::clients::{
    Deadpool, Diesel, DieselAsync, SeaOrm, Sqlx08, Sqlx09, TokioPostgres,
};
use relaybus_client_tests::handlers::{Note, Script, effect};
use relaybus_client_tests::{Client, End, Fallible, Work};
use relaybus_stores::PostgresStore;

#[tokio::main]
async fn main() -> Fallible {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [client, url, rest @ ..] = arguments.as_slice() else {
        return Err("usage: client-worker CLIENT URL [hang]".into());
    };
    let hangs: bool = !rest.is_empty();
    match client.as_str() {
        "deadpool" => work::<Deadpool>(url, hangs).await,
        "diesel" => work::<Diesel>(url, hangs).await,
        "diesel_async" => work::<DieselAsync>(url, hangs).await,
        "sea_orm" => work::<SeaOrm>(url, hangs).await,
        "sqlx_0_8" => work::<Sqlx08>(url, hangs).await,
        "sqlx_0_9" => work::<Sqlx09>(url, hangs).await,
        "tokio_postgres" => work::<TokioPostgres>(url, hangs).await,
        other => Err(format!("unknown client `{other}`").into()),
    }
}

async fn work<C: Client>(url: &str, hangs: bool) -> Fallible {
    let client: C = C::connect(url, false, Default::default()).await?;
    let script: Arc<Script> = Arc::new(Script::new(url)?);
    script.runs.store(usize::from(!hangs), Ordering::SeqCst);
    let builder = client.bus(PostgresStore::builder(url).build()?);
    let bus: RelayBus<C::Store> = builder.provide_shared(script).build()?;
    bus.start().await?;
    if !hangs {
        return std::future::pending().await;
    }
    let publish_and_hang: Work<'_> = Box::new(move |mut tx| {
        Box::pin(async move {
            bus.publish(&mut tx, Note("uncommitted".into())).await?;
            println!("published");
            std::future::pending().await
        })
    });
    let never = client
        .in_transaction(&effect(-1), publish_and_hang, End::Commit)
        .await;
    never.map(drop)
}
