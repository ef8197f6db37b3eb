//! The error types in which a retried transaction finds a serialization failure.

use relaybus::bus::IsSerializationFailure;
use relaybus::memory::MemoryTransaction;
use relaybus::store::IsolationLevel;
use relaybus::{BoxError, Error, Result, transaction};

use super::levels::{Levels, Refusal};
use super::{Runs, bus_of};

#[derive(Debug, thiserror::Error)]
#[error("the order failed")]
struct Sourced(#[from] Error);

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Transparent(#[from] Error);

/// An error whose `IsSerializationFailure` implementation returns the opposite of its source's.
#[derive(Debug, thiserror::Error)]
#[error("the order failed")]
struct Contrary(#[from] Error);

impl IsSerializationFailure for Contrary {
    fn is_serialization_failure(&self) -> bool {
        !self.0.is_serialization_failure()
    }
}

fn conflict() -> Result {
    Err(Error::SerializationFailure { source: None })
}

fn require_send<F: Send>(future: F) -> F {
    future
}

/// Counts the runs when the body always conflicts, when it fails otherwise, and when the first commit conflicts.
macro_rules! runs_with {
    ($error:ty, $wrap:expr) => {{
        #[transaction(isolation = "serializable", attempts = 3)]
        async fn run(
            _: &mut MemoryTransaction,
            runs: &Runs,
            body: fn() -> Result,
        ) -> Result<(), $error> {
            runs.next();
            body().map_err($wrap)
        }

        let store = Levels::default();
        let (bus, runs) = (bus_of(store.clone()), Runs::default());
        let count = async |body: fn() -> Result| {
            drop(require_send(run(&bus, &runs, body)).await);
            runs.count()
        };
        let conflicting = count(conflict).await;
        let failing = count(|| Err(Error::LeaseLost)).await;
        store.refuse(Refusal::Serialization);
        (conflicting, failing, count(|| Ok(())).await)
    }};
}

#[tokio::test(start_paused = true)]
async fn only_a_serialization_failure_is_retried_in_every_wrapper() {
    assert_eq!(runs_with!(anyhow::Error, Into::into), (3, 1, 2));
    assert_eq!(
        runs_with!(anyhow::Error, |error| anyhow::anyhow!(error)
            .context("order")),
        (3, 1, 2)
    );
    assert_eq!(runs_with!(BoxError, Into::into), (3, 1, 2));
    assert_eq!(runs_with!(Sourced, Sourced), (3, 1, 2));
    assert_eq!(runs_with!(Transparent, Transparent), (3, 1, 2));
}

#[tokio::test(start_paused = true)]
async fn a_custom_is_serialization_failure_overrides_the_errors_source_chain() {
    assert_eq!(runs_with!(Contrary, Contrary), (1, 3, 1));
}

#[tokio::test(start_paused = true)]
async fn transaction_at_retries_a_boxed_anyhow_error() {
    let (bus, runs) = (bus_of(Levels::default()), Runs::default());
    let result = bus
        .transaction_at(
            IsolationLevel::Serializable,
            3,
            async |_| -> Result<(), BoxError> {
                runs.next();
                Ok(conflict().map_err(anyhow::Error::new)?)
            },
        )
        .await
        .map_err(anyhow::Error::from_boxed);
    assert!(result.is_err());
    assert_eq!(runs.count(), 3);
}
