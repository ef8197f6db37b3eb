//! Counts the database commands of the queue alone, with a handler that does nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use mail_outbox::{HANDLER, MailRequested};
use mongodb::Client;
use mongodb::event::EventHandler;
use mongodb::event::command::CommandEvent;
use mongodb::options::ClientOptions;
use relaybus::store::EventStore;
use relaybus::{DispatcherOptions, Envelope, Handler, RelayBus};
use relaybus_stores::SqliteStore;
use relaybus_stores::mongodb::{MongoOptions, MongoStore};

use crate::kit::{Rig, eventually, job_of, on_both_stores};

const POLL: Duration = Duration::from_millis(50);
const JOBS: u64 = 200;

#[test]
fn the_queue_sends_at_most_two_database_commands_per_job_or_idle_poll() {
    on_both_stores(async |rig| {
        if rig.mongodb.is_some() {
            let commands: Arc<AtomicU64> = Arc::default();
            let counter: Arc<AtomicU64> = Arc::clone(&commands);
            let mut options: ClientOptions =
                ClientOptions::parse(&rig.options.store).await.unwrap();
            options.command_event_handler = Some(EventHandler::callback(move |event| {
                if matches!(event, CommandEvent::Started(_)) {
                    counter.fetch_add(1, Ordering::SeqCst);
                }
            }));
            let client: Client = Client::with_options(options).unwrap();
            let options: MongoOptions = MongoOptions::new()
                .scheduling(true)
                .completion_history(true);
            let store: MongoStore = options.with_client(client).unwrap();
            measure(rig, store, || commands.load(Ordering::SeqCst)).await;
        } else {
            let builder = SqliteStore::from_url(&rig.options.store).unwrap();
            let store: SqliteStore = builder
                .scheduling(true)
                .completion_history(true)
                .build()
                .await
                .unwrap();
            measure(rig, store.clone(), || {
                store.calls().reads + store.calls().writes
            })
            .await;
        }
    });
}

async fn measure(rig: &Rig, store: impl EventStore, commands: impl Fn() -> u64) {
    let handled: Arc<AtomicU64> = Arc::default();
    let counter: Arc<AtomicU64> = Arc::clone(&handled);
    let handler = Handler::new(HANDLER.as_str(), move |_: Envelope<MailRequested>, _| {
        counter.fetch_add(1, Ordering::SeqCst);
        std::future::ready(())
    });
    let bus = RelayBus::builder(store)
        .handler(handler)
        .setup_store(false)
        .reports(false)
        .dispatcher(
            DispatcherOptions::default()
                .concurrency(5)
                .poll_interval(POLL)
                .lease("60s"),
        )
        .build()
        .unwrap();
    let mails: Vec<MailRequested> = (0..JOBS)
        .map(|number| job_of(&format!("tenant{}", number % 4), "ada").mail)
        .collect();
    rig.outbox.bus().publish_all_detached(mails).await.unwrap();

    let (began, before): (Instant, u64) = (Instant::now(), commands());
    bus.start().await.unwrap();
    eventually("all jobs have run", async || {
        handled.load(Ordering::SeqCst) == JOBS
    })
    .await;
    let (busy, polls): (u64, u64) = (commands() - before, polls_since(began));
    assert!(
        busy <= 2 * JOBS + 2 * polls,
        "{busy} commands for {JOBS} jobs and {polls} polls"
    );

    eventually("all jobs are completed", async || {
        rig.outbox.stats().await.unwrap().completed == JOBS
    })
    .await;
    let (began, before): (Instant, u64) = (Instant::now(), commands());
    eventually("the worker has polled often", async || {
        commands() - before >= 40
    })
    .await;
    let (idle, polls): (u64, u64) = (commands() - before, polls_since(began));
    println!(
        "{}: {busy} commands for {JOBS} jobs, {idle} in {polls} idle polls",
        bus.store().parts().backend.name()
    );
    // The six extra commands allow for the end of the drain and for a lease renewal.
    assert!(idle <= 2 * polls + 6, "{idle} commands in {polls} polls");
    bus.stop().await.unwrap();
}

/// Returns an upper bound on the number of polls since `began`, which also holds on a slow machine.
fn polls_since(began: Instant) -> u64 {
    u64::try_from(began.elapsed().as_millis() / POLL.as_millis()).unwrap() + 1
}
