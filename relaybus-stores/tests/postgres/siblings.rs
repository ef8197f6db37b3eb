//! Several sessions of one process: the first leaves lanes free for the later ones, but only for a limited time.

use std::time::Duration;

use relaybus::store::{
    ClaimRequest, EventStore, HandlerSlots, SessionRequest, StoreSession, TurnRequest,
};
use relaybus_stores::PostgresStore;

use crate::kit::{Schema, at, connect, handler, named};

const EVENTS: usize = 200;

async fn filled(schema: &Schema) -> PostgresStore {
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let ids: Vec<String> = (0..EVENTS).map(|number| format!("e-{number}")).collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    store
        .parts()
        .outbox
        .append_alone(&named(&ids, None, at(0)))
        .await
        .unwrap();
    store
}

async fn one_of(sessions: usize, store: &PostgresStore, owner: &str) -> Box<dyn StoreSession> {
    let mut request =
        SessionRequest::new(owner, vec![handler("h")], Duration::from_secs(30), at(1));
    request.siblings = sessions - 1;
    store.parts().outbox.open_session(&request).await.unwrap()
}

/// Runs a sweep, and returns the number of runs that it claimed.
async fn sweep(session: &mut Box<dyn StoreSession>) -> usize {
    let slots = [HandlerSlots::new(handler("h"), EVENTS)];
    let mut request = TurnRequest::new(at(2)).claiming(ClaimRequest::new(&slots, EVENTS, 1));
    request.sweep = true;
    session.turn(&request).await.unwrap().runs.len()
}

/// How often the handler's lanes have changed their owners.
async fn lane_changes(schema: &Schema) -> i64 {
    let text = format!("SELECT epoch FROM {}.relaybus_handlers", schema.name);
    let query = sqlx::query_scalar(sqlx::AssertSqlSafe(text));
    query.fetch_one(&mut connect().await).await.unwrap()
}

#[tokio::test]
async fn two_sessions_each_own_their_share_of_lanes_at_their_first_claim() {
    let schema = Schema::new();
    let store = filled(&schema).await;
    let mut first = one_of(2, &store, "first").await;
    let share = sweep(&mut first).await;
    assert!((60..140).contains(&share), "{share}");
    let mut second = one_of(2, &store, "second").await;
    assert_eq!(sweep(&mut second).await, EVENTS - share);
    store.parts().backend.close().await.unwrap();
}

#[tokio::test]
async fn lanes_reserved_for_an_unopened_session_become_available_after_one_sweep() {
    let schema = Schema::new();
    let store = filled(&schema).await;
    let mut only = one_of(2, &store, "only").await;
    let share = sweep(&mut only).await;
    assert_eq!(sweep(&mut only).await, EVENTS - share);
    store.parts().backend.close().await.unwrap();
}

/// Three sessions cannot share 256 lanes equally. They must not rebalance the extra lane, because a moving lane briefly
/// has no owner.
#[tokio::test]
async fn no_lane_moves_after_three_sessions_start() {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let mut sessions = Vec::new();
    for owner in ["first", "second", "last"] {
        sessions.push(one_of(3, &store, owner).await);
    }
    let at_start: i64 = lane_changes(&schema).await;
    // The last session has the fewest lanes, so it sweeps first and could ask the others for one.
    for session in sessions.iter_mut().rev() {
        sweep(session).await;
    }
    assert_eq!(lane_changes(&schema).await, at_start);
    store.parts().backend.close().await.unwrap();
}
