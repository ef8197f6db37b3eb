//! Sessions of one process: the first leaves lanes to those that follow, but not for ever.

use std::time::Duration;

use relaybus::store::{ClaimRequest, EventStore, HandlerSlots, SessionRequest, TurnRequest};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::PostgresSession;

use crate::kit::{Schema, at, handler, named};

const EVENTS: usize = 200;

async fn filled(schema: &Schema) -> PostgresStore {
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let ids: Vec<String> = (0..EVENTS).map(|number| format!("e-{number}")).collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    store.append_alone(&named(&ids, None, at(0))).await.unwrap();
    store
}

async fn one_of_two(store: &PostgresStore, owner: &str) -> PostgresSession {
    let mut request =
        SessionRequest::new(owner, vec![handler("h")], Duration::from_secs(30), at(1));
    request.siblings = 1;
    store.open_session(&request).await.unwrap()
}

/// How much a sweep claims.
async fn sweep(store: &PostgresStore, session: &mut PostgresSession) -> usize {
    let slots = [HandlerSlots::new(handler("h"), EVENTS)];
    let mut request = TurnRequest::new(at(2)).claiming(ClaimRequest::new(&slots, EVENTS, 1));
    request.sweep = true;
    store.turn(session, &request).await.unwrap().runs.len()
}

#[tokio::test]
async fn both_have_their_share_with_their_first_claim() {
    let schema = Schema::new();
    let store = filled(&schema).await;
    let mut first = one_of_two(&store, "first").await;
    let share = sweep(&store, &mut first).await;
    assert!((60..140).contains(&share), "{share}");
    let mut second = one_of_two(&store, "second").await;
    assert_eq!(sweep(&store, &mut second).await, EVENTS - share);
    store.close().await.unwrap();
}

#[tokio::test]
async fn the_share_of_one_that_never_comes_waits_for_one_sweep() {
    let schema = Schema::new();
    let store = filled(&schema).await;
    let mut only = one_of_two(&store, "only").await;
    let share = sweep(&store, &mut only).await;
    assert_eq!(sweep(&store, &mut only).await, EVENTS - share);
    store.close().await.unwrap();
}
