//! Runs the same publishing and handler tests with every PostgreSQL client, directly and through PgBouncer.
#![cfg(unix)]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests of real servers, connections and tasks"
)]

mod atomicity;
mod cached;
mod crash;
mod guest;
mod handlers;
mod lab;
mod login;
mod migrations;
mod misuse;
mod publishing;
mod silence;
mod timers;
mod tls;

macro_rules! contract {
    ($($module:ident: $client:ident),*) => {$(
        mod $module {
            use relaybus_client_tests::clients::$client as Tested;

            use crate::lab::{Lab, Route};
            use crate::{atomicity, crash, guest, handlers, publishing};

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn publishing_and_handling_work_on_a_direct_connection() {
                crate::all_cases(Lab::<Tested>::open(Route::Direct).await).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn publishing_and_handling_work_through_pgbouncer() {
                crate::all_cases(Lab::<Tested>::open(Route::PgBouncer).await).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn publishing_and_handling_work_through_pgbouncer_with_prepared_statements() {
                guest::leaves_no_trace::<Tested>(Route::PreparingPgBouncer).await;
                crate::all_cases(Lab::<Tested>::open(Route::PreparingPgBouncer).await).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn the_bus_pollutes_neither_pooled_connections_nor_postgres_statistics() {
                guest::leaves_no_trace::<Tested>(Route::Direct).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn handlers_work_when_the_sql_function_that_completes_deliveries_is_missing() {
                handlers::without_the_function(Lab::<Tested>::open(Route::Direct).await).await;
                handlers::losing_the_functions(Lab::<Tested>::open(Route::Direct).await).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn commits_no_event_without_its_data() {
                let lab = Lab::<Tested>::open(Route::Direct).await;
                atomicity::cancelled_nested_transactions(&lab).await;
                lab.bus.start().await.unwrap();
                atomicity::cancelled_in_a_batch(&lab).await;
                atomicity::shutdown_during_a_lock_wait(lab).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn publishes_in_one_round_trip() {
                publishing::round_trips(Lab::<Tested>::open(Route::Polling).await).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn handles_each_event_once_after_kill_9() {
                let lab = Lab::<Tested>::open(Route::Direct).await;
                crash::kill_a_worker(lab, stringify!($module)).await;
            }
        }
    )*};
}

contract!(
    deadpool: Deadpool,
    diesel: Diesel,
    diesel_async: DieselAsync,
    sea_orm: SeaOrm,
    sqlx_0_8: Sqlx08,
    sqlx_0_9: Sqlx09,
    tokio_postgres: TokioPostgres
);

async fn all_cases<C: relaybus_client_tests::Client>(lab: lab::Lab<C>) {
    publishing::commit_and_rollback(&lab).await;
    publishing::awkward_values(&lab).await;
    publishing::known_ids(&lab).await;
    publishing::error_classes(&lab).await;
    publishing::no_transaction(&lab).await;
    publishing::ended_by_sql(&lab).await;
    publishing::transactions_of_the_bus(&lab).await;
    publishing::outdated_subscriptions(&lab).await;
    atomicity::misbehaving_in_a_shared_transaction(&lab).await;
    timers::all_cases(&lab).await;
    lab.bus.start().await.unwrap();
    handlers::single_events(&lab).await;
    handlers::backlogs(&lab).await;
    lab.close().await;
}
