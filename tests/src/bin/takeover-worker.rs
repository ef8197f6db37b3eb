//! The worker process that the takeover tests start, kill and freeze.

#[cfg(unix)]
fn main() -> Result<(), relaybus::BoxError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    relaybus_tests::takeover::main_of_process(&arguments)
}

#[cfg(not(unix))]
fn main() {}
