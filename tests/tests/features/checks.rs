//! Waiting for a condition, and checking the order of each key.

use std::time::Duration;

use relaybus_servers::wait::Wait;
use relaybus_tests::deployment::KEYS;

/// The timeout for every wait in these tests.
const TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) async fn until(what: &str, is_so: impl AsyncFnMut() -> bool) {
    let wait = Wait::at_most(TIMEOUT).every(Duration::from_millis(100));
    wait.until(what, is_so).await;
}

/// Groups event numbers by their ordering key, and keeps their order.
pub(crate) fn by_key(numbers: impl IntoIterator<Item = u32>) -> Vec<Vec<u32>> {
    let mut keys: Vec<Vec<u32>> = vec![Vec::new(); KEYS as usize];
    for number in numbers {
        keys[(number % KEYS) as usize].push(number);
    }
    keys
}
