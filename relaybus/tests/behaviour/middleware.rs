//! Middleware: `tower` layers around every local handler.

use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use relaybus::memory::MemoryTransaction;
use relaybus::store::DeliveryStatus;
use relaybus::{
    BoxError, Envelope, Error, Handler, HandlerContext, MemoryStore, Route, registry::HandlerCall,
};
use tower::limit::ConcurrencyLimitLayer;
use tower::{Layer, Service};

use crate::kit::{
    Broker, Note, Placed, Probe, Seen, Shipped, builder, deliveries, limited, memory, note, pass,
    placed, secs, shipped,
};

/// What a layer does with a call.
#[derive(Clone, Copy)]
enum Does {
    Passes,
    Rejects,
    Swallows,
    Skips,
    Cuts(Duration),
    Panics,
}

#[derive(Clone)]
struct Named(&'static str, Does, Seen);

#[derive(Clone)]
struct NamedService<S>(Named, S);

impl<S> Layer<S> for Named {
    type Service = NamedService<S>;

    fn layer(&self, inner: S) -> NamedService<S> {
        NamedService(self.clone(), inner)
    }
}

impl<S> Service<HandlerCall> for NamedService<S>
where
    S: Service<HandlerCall, Response = (), Error = Error>,
    S::Future: Send + 'static,
{
    type Response = ();
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<(), BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.1.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, call: HandlerCall) -> Self::Future {
        let Named(name, does, seen) = self.0.clone();
        let text = format!(
            "{name} {} {} {}",
            call.context.handler(),
            call.context.attempt(),
            call.event.event_type
        );
        seen.push(format!("{text} in"));
        let inner = self.1.call(call);
        Box::pin(async move {
            let result = match does {
                Does::Passes => inner.await.map_err(BoxError::from),
                Does::Rejects => Err(Error::non_retryable("not on my watch").into()),
                Does::Swallows => inner.await.or(Ok(())),
                Does::Skips => Ok(()),
                Does::Cuts(after) => tokio::select! {
                    result = inner => result.map_err(BoxError::from),
                    () = pass(after) => Err("cut short".into()),
                },
                Does::Panics => panic!("the layer panicked"),
            };
            seen.push(format!(
                "{text} out {}",
                if result.is_ok() { "ok" } else { "failed" }
            ));
            result
        })
    }
}

fn keeping(seen: &Seen) -> Handler {
    let seen = seen.clone();
    Handler::new("notes", move |event: Envelope<Note>, _| {
        seen.handled(event.payload.text)
    })
}

/// Also checks that middleware does not apply to routes.
#[tokio::test(start_paused = true)]
async fn the_last_added_middleware_layer_is_the_outermost() {
    let (seen, broker) = (Seen::default(), Broker::new("kafka"));
    let bus = memory()
        .layer(Named("inner", Does::Passes, seen.clone()))
        .layer(Named("outer", Does::Passes, seen.clone()))
        .transport(broker.shared())
        .route(Route::to("kafka", "orders").event::<Placed>())
        .handler(keeping(&seen))
        .build()
        .unwrap();
    bus.publish_detached(note("the handler")).await.unwrap();
    bus.publish_detached(placed("a", 1)).await.unwrap();
    assert_eq!(bus.drain().await.unwrap(), 2);
    assert_eq!(
        seen.all(),
        [
            "outer notes 1 note.v1 in",
            "inner notes 1 note.v1 in",
            "the handler",
            "inner notes 1 note.v1 out ok",
            "outer notes 1 note.v1 out ok",
        ]
    );
    assert_eq!(broker.sent().count(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_result_of_the_outermost_layer_decides_the_outcome() {
    for (does, handled, left) in [
        (
            Does::Rejects,
            false,
            Some((DeliveryStatus::Dead, "not on my watch")),
        ),
        (Does::Skips, false, None),
        (Does::Swallows, true, None),
        (
            Does::Panics,
            false,
            Some((DeliveryStatus::Pending, "the layer panicked")),
        ),
    ] {
        let (seen, log) = (Seen::default(), Seen::default());
        let bus = memory()
            .layer(Named("layer", does, log))
            .handler(keeping(&seen))
            .build()
            .unwrap();
        bus.publish_detached(note("a")).await.unwrap();
        bus.run_once().await.unwrap();
        assert_eq!(seen.count(), usize::from(handled));
        let record = deliveries(&bus).await.pop();
        match left {
            None => assert!(record.is_none()),
            Some((status, error)) => {
                let record = record.unwrap();
                assert_eq!((record.status, record.attempts), (status, 1));
                assert!(record.last_error.unwrap().contains(error));
            }
        }
    }
}

/// A transactional handler that writes the event's number. It fails for number 0 and hangs for 9.
fn writing(rows: &Seen) -> Handler {
    let rows = rows.clone();
    Handler::transactional::<Placed, _>("writing", move |event, tx, _: &HandlerContext| {
        let rows = rows.clone();
        Box::pin(async move {
            let number = event.payload.number;
            let tx: &mut MemoryTransaction = tx.downcast_mut().unwrap();
            tx.on_commit(move || rows.push(number.to_string()));
            match number {
                0 => Err(Error::lifecycle("failed")),
                9 => std::future::pending().await,
                _ => Ok(()),
            }
        })
    })
}

#[tokio::test(start_paused = true)]
async fn layers_also_wrap_transactional_handlers() {
    for (does, number, rows_written, left) in [
        (Does::Passes, 1, 1, None),
        (Does::Passes, 0, 0, Some("failed")),
        (Does::Rejects, 1, 0, Some("not on my watch")),
        (Does::Skips, 1, 0, None),
        (Does::Cuts(secs(1)), 9, 0, Some("cut short")),
        (Does::Panics, 1, 0, Some("the layer panicked")),
    ] {
        let (rows, log) = (Seen::default(), Seen::default());
        let bus = memory()
            .layer(Named("layer", does, log))
            .handler(writing(&rows).retry(limited(1)))
            .build()
            .unwrap();
        bus.publish_detached(placed("a", number)).await.unwrap();
        bus.drain().await.unwrap();
        let records = deliveries(&bus).await;
        assert_eq!(rows.count(), rows_written, "{records:?}");
        assert_eq!(records.len(), usize::from(left.is_some()), "{records:?}");
        if let Some(error) = left {
            assert!(
                records[0].last_error.as_ref().unwrap().contains(error),
                "{records:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_layer_can_suppress_a_payload_decoding_error() {
    let (rows, log) = (Seen::default(), Seen::default());
    let bus = memory()
        .layer(Named("layer", Does::Swallows, log))
        .handler(writing(&rows))
        .build()
        .unwrap();
    #[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
    #[event("order.placed.v1")]
    struct Other {}
    bus.publish_detached(Other {}).await.unwrap();
    assert_eq!(bus.drain().await.unwrap(), 1);
    assert!(
        deliveries(&bus).await.is_empty(),
        "the layer said that all is well"
    );
    assert_eq!(rows.count(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_handler_timeout_includes_time_spent_in_middleware() {
    let (seen, log) = (Seen::default(), Seen::default());
    let bus = memory()
        .layer(Named("layer", Does::Cuts(secs(60)), log))
        .handler(keeping(&seen))
        .handler(
            Handler::new("shipments", |_: Envelope<Shipped>, _| {
                std::future::pending::<()>()
            })
            .timeout(secs(2))
            .retry(limited(1)),
        )
        .build()
        .unwrap();
    bus.publish_detached(shipped("a")).await.unwrap();
    bus.drain().await.unwrap();
    assert!(
        deliveries(&bus).await[0]
            .last_error
            .as_ref()
            .unwrap()
            .contains("RELAYBUS_HANDLER_TIMEOUT")
    );
}

#[tokio::test(start_paused = true)]
async fn no_transaction_is_open_while_a_handler_waits_for_a_concurrency_limit_layer() {
    let (store, rows, began) = (
        Probe::new(MemoryStore::new()),
        Seen::default(),
        Seen::<String>::default(),
    );
    let keep = began.clone();
    let slow = Handler::new("slow", move |event: Envelope<Note>, _| {
        keep.push(event.payload.text);
        pass(secs(10))
    });
    let bus = builder(store.clone())
        .layer(ConcurrencyLimitLayer::new(2))
        .handler(slow)
        .handler(writing(&rows).timeout(secs(12)))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    for text in ["a", "b"] {
        bus.publish_detached(note(text)).await.unwrap();
    }
    began.until(2).await;
    bus.publish_detached(placed("k", 1)).await.unwrap();
    pass(secs(5)).await;
    assert_eq!(store.begun().count(), 0, "the layer lets it wait");
    rows.until(1).await;
    assert_eq!(
        (store.begun().count(), rows.all()),
        (1, vec!["1".to_owned()])
    );

    // A shutdown while the handler waits for the layer does not count as an attempt.
    for text in ["c", "d"] {
        bus.publish_detached(note(text)).await.unwrap();
    }
    began.until(4).await;
    bus.publish_detached(placed("k", 2)).await.unwrap();
    pass(secs(1)).await;
    assert!(bus.stop_within(secs(5)).await.unwrap().graceful);
    let left = deliveries(&bus).await;
    assert!(left.iter().all(|record| record.attempts == 0), "{left:?}");
}
