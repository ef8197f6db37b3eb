//! Runs one test case on its own runtime, with a timeout so that a hanging store fails the test by name.

use std::pin::{Pin, pin};
use std::time::Duration;

/// The timeout for one test case. It only exists to name a case that hangs, and says nothing about speed. The longest
/// case runs thousands of queries, and can take minutes when a busy machine runs many cases at once.
pub const CASE_LIMIT: Duration = Duration::from_secs(600);

/// Runs the test `case` with `factory`, on a new Tokio runtime with two worker threads.
///
/// The tests that [`store_contract!`](crate::store_contract) and [`transport_contract!`](crate::transport_contract)
/// generate call this function. You can also call it directly to run a single case.
///
/// # Panics
/// Panics if the case fails or takes longer than [`CASE_LIMIT`].
pub fn run<F, C>(name: &str, factory: F, case: C)
where
    C: AsyncFnOnce(&F),
{
    run_erased(name, pin!(async { case(&factory).await }));
}

/// Not generic, so that the runtime's code is not compiled again for each case.
fn run_erased(name: &str, case: Pin<&mut dyn Future<Output = ()>>) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    let ended = runtime.block_on(async { tokio::time::timeout(CASE_LIMIT, case).await });
    assert!(
        ended.is_ok(),
        "case `{name}` did not end within {CASE_LIMIT:?}"
    );
    runtime.shutdown_timeout(Duration::from_secs(5));
}
