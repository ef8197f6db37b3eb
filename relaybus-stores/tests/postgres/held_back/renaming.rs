//! A session keeps its name, lanes and deliveries when the store renumbers its row.

use relaybus::store::operate::{Change, Session};
use relaybus::store::{Claimed, EventStore, Settled, TurnRequest};
use relaybus_servers::wait::until;
use relaybus_testing::store_suite::kit::{LEASE, at, batch, event};
use sqlx::PgConnection;

use super::{Database, READER, Worker};

const NUMBER: &str = "SELECT no::bigint FROM relaybus_sessions";
const BLOCKED: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";

#[tokio::test]
async fn a_session_survives_a_lost_response_while_its_row_is_renumbered() {
    let mut database: Database = Database::start(false).await;
    let mut workers: [Worker; 1] = [Worker::open(&database.store, &["h"], at(0)).await];
    let _old: PgConnection = database.run(READER).await;
    let events = batch((0..201).map(|n| event(&format!("event-{n}"))), at(0));
    database
        .store
        .parts()
        .outbox
        .append_alone(&events)
        .await
        .unwrap();
    let held: Vec<Claimed> = workers[0].claim_all(200, at(0)).await;
    database.await_marks(&mut workers, true, at(0)).await;
    let [mut worker] = workers;
    let before: Vec<Session> = database.admin().sessions(at(0), at(0)).await.unwrap();

    // This lock delays the renumbering, so that it commits after the worker has stopped waiting for the response.
    let mut lock: PgConnection = database
        .run("BEGIN; SELECT FROM relaybus_handlers FOR UPDATE")
        .await;
    let mut renewal: TurnRequest<'_> = TurnRequest::new(at(0));
    renewal.renew = Some(at(0).after(LEASE));
    let renewals = async {
        for _ in 0..2_000 {
            worker.send(&renewal).await.unwrap();
        }
    };
    tokio::select! {
        () = renewals => panic!("the row was never renamed"),
        () = until(BLOCKED, async || database.number(BLOCKED).await == 1) => {}
    }
    sqlx::raw_sql("COMMIT").execute(&mut lock).await.unwrap();
    until(NUMBER, async || database.number(NUMBER).await == 2).await;

    assert_eq!(worker.complete(&held[0], at(0)).await, Settled::Applied);
    assert_eq!(worker.claim(10, at(0)).await.len(), 1);
    let owned: &str =
        "SELECT count(*) FROM relaybus_handlers WHERE owners = decode(repeat('02', 256), 'hex')";
    assert_eq!(database.number(owned).await, 1);
    let after: Vec<Session> = database.admin().sessions(at(0), at(0)).await.unwrap();
    assert_eq!(after[0].owner, before[0].owner);
    let end: Change = Change::EndSession(before[0].owner.clone());
    assert_eq!(database.act(end, at(1)).await, 1);
    let mut next: Worker = Worker::open(&database.store, &["h"], at(1)).await;
    assert_eq!(next.drain(at(1)).await.len(), 200);
}
