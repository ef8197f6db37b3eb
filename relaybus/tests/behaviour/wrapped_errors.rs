//! The bus retries, postpones or dead-letters a delivery in the same way if the handler's error is wrapped in
//! another error type.

use relaybus::bus::IsSerializationFailure;
use relaybus::observe::ErrorInfo;
use relaybus::store::DeliveryStatus::{self, Dead, Pending};
use relaybus::{BoxError, Envelope, Error, Handler, MemoryStore, RelayBus};

use crate::kit::{Note, Seen, deliveries, memory, note, pass, secs, soon};

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Transparent(Error);

const WRAPPERS: [fn(Error) -> BoxError; 6] = [
    |error| error.into(),
    |error| anyhow::Error::new(error).into(),
    |error| anyhow::Error::new(error).context("sending").into(),
    |error| Transparent(error).into(),
    |error| anyhow::Error::new(Transparent(error)).into(),
    |error| std::sync::Arc::new(error).into(),
];

/// Returns the number of calls within a minute, and the delivery's status and attempts.
async fn outcome(
    error: fn() -> Error,
    wrap: fn(Error) -> BoxError,
) -> (usize, DeliveryStatus, u32) {
    let calls: Seen<u32> = Seen::default();
    let seen: Seen<u32> = calls.clone();
    let send = Handler::new("send", move |_: Envelope<Note>, _| {
        seen.push(0_u32);
        async move { Err::<(), BoxError>(wrap(error())) }
    });
    let bus: RelayBus<MemoryStore> = memory().retry(soon(3)).handler(send).build().unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(note("mail")).await.unwrap();
    pass(secs(60)).await;
    let delivery = deliveries(&bus).await.remove(0);
    bus.stop().await.unwrap();
    (calls.count(), delivery.status, delivery.attempts)
}

#[tokio::test(start_paused = true)]
async fn wrapping_a_handler_error_does_not_change_how_the_delivery_is_retried() {
    let with_source = || Error::NonRetryable {
        message: "closed".to_owned(),
        source: Some("cause".into()),
    };
    for (index, wrap) in WRAPPERS.into_iter().enumerate() {
        let waits: [fn() -> Error; 3] = [
            || Error::postponed(secs(300)),
            || Error::rate_limited(secs(300)),
            || Error::tenant_rate_limited(secs(300)),
        ];
        for error in waits {
            assert_eq!(outcome(error, wrap).await, (1, Pending, 0), "{index}");
        }
        let permanent: [fn() -> Error; 3] = [
            || Error::non_retryable("closed"),
            with_source,
            || Error::InvalidEnvelope {
                reason: "empty".to_owned(),
            },
        ];
        for error in permanent {
            assert_eq!(outcome(error, wrap).await, (1, Dead, 1), "{index}");
        }
        assert_eq!(
            outcome(|| Error::lifecycle("later"), wrap).await,
            (3, Dead, 3),
            "{index}"
        );
        assert!(wrap(Error::SerializationFailure { source: None }).is_serialization_failure());
        assert!(!wrap(Error::LeaseLost).is_serialization_failure());
    }
}

#[test]
fn a_wrapped_request_to_wait_keeps_its_code_unless_the_delivery_is_dead_lettered() {
    for (index, wrap) in WRAPPERS.into_iter().enumerate() {
        let code = |error: Error| {
            let source: BoxError = wrap(error);
            ErrorInfo::of(&Error::Handler { source })
                .code
                .unwrap_or_default()
        };
        for error in [
            Error::postponed(secs(1)),
            Error::rate_limited(secs(1)),
            Error::tenant_rate_limited(secs(1)),
        ] {
            let expected: &str = error.code();
            assert_eq!(code(error), expected, "{index}");
        }
        let permanent = Error::NonRetryable {
            message: "too late".to_owned(),
            source: Some(Error::postponed(secs(1)).into()),
        };
        assert_ne!(code(permanent), "RELAYBUS_POSTPONED", "{index}");
    }
}
