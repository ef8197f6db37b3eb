//! A publish that is cancelled midway never leaves a part of its events in a transaction that commits.

use mongodb::bson::{Document, doc};
use mongodb::{Client, Collection};
use relaybus::store::{AppendBatch, EventStore, StoreTransaction};
use relaybus_servers::wait::until;

use crate::cancelled_publish::{cancel_at, events};
use crate::kit::{Place, at, batch, begin, event};

#[tokio::test]
async fn a_transaction_of_the_bus_cannot_commit() {
    let place = Place::new();
    let store = place.store().await;
    let mut transaction = begin(&*store).await;
    assert!(!cancel_at(1, store.append(&mut transaction, &events(0, 5, 10, false))).await);
    transaction.commit().await.unwrap_err();
    assert_eq!(store.parts().statistics(at(0)).await.unwrap().pending, 0);
}

/// Cancels the publish of `batch` in the application's own transaction, when its first insert has succeeded.
async fn assert_cannot_commit(place: &Place, batch: &AppendBatch) {
    let store = place.store().await;
    let pending = async || store.parts().statistics(at(0)).await.unwrap().pending;
    let before = pending().await;
    let (inserted, mut inserts) = tokio::sync::mpsc::unbounded_channel();
    let mut options = mongodb::options::ClientOptions::parse(&place.url)
        .await
        .unwrap();
    options.command_event_handler = Some(mongodb::event::EventHandler::callback(move |event| {
        if let mongodb::event::command::CommandEvent::Succeeded(done) = event
            && done.command_name == "insert"
        {
            inserted.send(()).unwrap();
        }
    }));
    let client: Client = Client::with_options(options).unwrap();
    let own = place.options().with_client(client.clone()).unwrap();
    let orders: Collection<Document> = client.database(&place.name).collection("orders");
    let mut session = client.start_session().await.unwrap();
    session.start_transaction().await.unwrap();
    tokio::select! {
        biased;
        _ = inserts.recv() => {}
        finished = own.append(&mut session, batch) => panic!("it has finished: {finished:?}"),
    }
    let later = orders.insert_one(doc! {}).session(&mut session).await;
    let committed = session.commit_transaction().await;
    assert!(later.is_err() && committed.is_err(), "{later:?}");
    assert_eq!(orders.count_documents(doc! {}).await.unwrap(), 0);
    assert_eq!(pending().await, before);

    // The session can repeat the transaction, once the server has aborted the first.
    until("the transaction is repeated", async || {
        drop(session.abort_transaction().await);
        session.start_transaction().await.unwrap();
        own.append(&mut session, batch).await.is_ok() && session.commit_transaction().await.is_ok()
    })
    .await;
    assert!(pending().await > before);
}

#[tokio::test]
async fn the_applications_transaction_cannot_commit_the_first_of_several_inserts() {
    assert_cannot_commit(&Place::new(), &events(0, 5, 10 << 20, true)).await;
}

#[tokio::test]
async fn the_applications_transaction_cannot_commit_a_delivery_that_its_event_does_not_list() {
    let place = Place::new();
    let (store, first) = (place.store().await, batch([event("known")], at(0)));
    store.parts().outbox.append_alone(&first).await.unwrap();
    assert_cannot_commit(&place, &batch([event("known").to(&["h", "i"])], at(0))).await;
}
