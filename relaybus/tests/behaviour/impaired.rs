//! A bus that cannot do its job says so in its log, its health report and the operators' overview.

use relaybus::admin::{Need, NeedKind};
use relaybus::event::EventType;
use relaybus::{Envelope, Error, Handler, MemoryStore, Route};
use tracing::Level;

use crate::kit::{Broker, Logged, Note, builder, memory, note, pass, secs};

#[tokio::test(start_paused = true)]
async fn a_failing_route_is_logged_once_and_so_is_its_recovery() {
    let (log, broker) = (Logged::up_to(Level::INFO), Broker::new("kafka"));
    let route = Route::to("kafka", "notes").event::<Note>();
    let bus = memory()
        .transport(broker.shared())
        .route(route)
        .build()
        .unwrap();
    for _ in 0..4 {
        broker.refuse(Error::store_retryable("no queue is bound", "by plan"));
    }
    bus.start().await.unwrap();
    bus.publish_detached(note("a")).await.unwrap();
    pass(secs(60)).await;
    assert_eq!((broker.attempts().count(), broker.sent().count()), (5, 1));
    let warnings: Vec<String> = log.with("deliveries are failing");
    assert!(
        matches!(&warnings[..], [line] if line.contains("kafka:notes") && line.contains("no queue is bound")),
        "{warnings:?}"
    );
    assert_eq!(log.with("succeed again").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_unready_transport_is_reported_to_operators() {
    let broker = Broker::new("kafka");
    let handler = Handler::new("notes", |_: Envelope<Note>, _| std::future::ready(()));
    let bus = memory()
        .transport(broker.shared())
        .handler(handler)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    for (is_ready, expected) in [(true, &[][..]), (false, &[NeedKind::Impaired]), (true, &[])] {
        broker.set_ready(is_ready);
        pass(secs(21)).await;
        let needs: Vec<Need> = bus.admin().overview().await.unwrap().needs;
        assert_eq!(
            needs.iter().map(|need| need.kind).collect::<Vec<_>>(),
            expected
        );
        assert!(needs.iter().all(|need| need.detail.contains("`kafka`")));
        assert_eq!(bus.health().await.problems.len(), expected.len());
    }
}

#[tokio::test(start_paused = true)]
async fn the_inbox_reports_which_event_types_it_ignores() {
    let broker = Broker::new("kafka");
    let handler = Handler::new("notes", |_: Envelope<Note>, _| std::future::ready(()));
    let bus = memory()
        .transport(broker.shared())
        .receive_from("kafka", ["notes"])
        .handler(handler)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    for (name, is_ignored) in [("note.v1", false), ("note.v2", false), ("scan.v1", true)] {
        assert_eq!(
            broker
                .inbox()
                .ignores(&EventType::from_static(name))
                .await
                .unwrap(),
            is_ignored
        );
    }
}

#[tokio::test(start_paused = true)]
async fn leaving_a_retry_to_a_healthy_worker_is_logged_at_debug_level() {
    for (level, is_logged) in [(Level::DEBUG, true), (Level::INFO, false)] {
        let (log, store) = (Logged::up_to(level), MemoryStore::new());
        let broken = Handler::new("notes", |_: Envelope<Note>, _| async {
            Err::<(), _>("the disk is full")
        });
        // The healthy worker is slow, or it would claim every event first.
        let healthy = Handler::new("notes", |_: Envelope<Note>, _| pass(secs(10))).concurrency(1);
        let workers = [(1, broken), (2, healthy)].map(|(seed, handler)| {
            builder(store.clone())
                .seed(seed)
                .handler(handler)
                .build()
                .unwrap()
        });
        for worker in &workers {
            worker.start().await.unwrap();
        }
        for _ in 0..60 {
            workers[0].publish_detached(note("a")).await.unwrap();
            pass(secs(1)).await;
        }
        let lines: Vec<String> = log.with("leaves the retry to another worker");
        assert_eq!(!lines.is_empty(), is_logged, "{lines:?}");
        assert_eq!(log.with("database error"), [""; 0]);
        for worker in &workers {
            worker.stop().await.unwrap();
        }
    }
}
