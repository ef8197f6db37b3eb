//! A process of the deployment tests: the API, or one version of the worker.

#[cfg(unix)]
fn main() -> Result<(), relaybus::BoxError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    relaybus_tests::deployment::main_of_process(&arguments)
}

#[cfg(not(unix))]
fn main() {}
