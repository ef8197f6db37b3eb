//! A process of one of the services that exchange events through a broker.

#[cfg(unix)]
#[tokio::main]
async fn main() -> Result<(), relaybus::BoxError> {
    use relaybus_tests::exchange::{Broker, OnKafka, OnNats, OnRabbitMq, member};
    tracing_subscriber::fmt().init();
    let mut arguments = std::env::args().skip(1);
    let (broker, rest) = (arguments.next(), Vec::from_iter(arguments));
    match broker.as_deref() {
        Some(OnKafka::NAME) => member::<OnKafka>(&rest).await,
        Some(OnNats::NAME) => member::<OnNats>(&rest).await,
        _ => member::<OnRabbitMq>(&rest).await,
    }
}

#[cfg(not(unix))]
fn main() {}
