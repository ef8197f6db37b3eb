//! A transaction is retried after a serialization failure even if another error type wraps the failure.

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

/// An error that counts as a serialization failure only if the wrapped error does not.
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

/// Returns how often a transaction's body runs in three cases: the body always conflicts, the body returns
/// another error, and the first commit conflicts.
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
async fn a_wrapped_error_is_retried_only_if_it_is_a_serialization_failure() {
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
async fn an_error_type_can_override_what_counts_as_a_serialization_failure() {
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
