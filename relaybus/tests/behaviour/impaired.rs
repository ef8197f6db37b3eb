//! A bus that cannot do its job says so in its log, its health report and the operators' overview.

use relaybus::admin::{Need, NeedKind};
use relaybus::event::EventType;
use relaybus::{Envelope, Error, Handler, Route};
use tracing::Level;

use crate::kit::{Broker, Logged, Note, memory, note, pass, secs};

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
async fn a_transport_that_is_not_ready_needs_an_operator() {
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
async fn the_inbox_tells_which_types_it_ignores() {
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
