//! Creates the Kafka, NATS or RabbitMQ transport for `--broker`. The services' code is the same with every transport.

use std::sync::Arc;

use relaybus::BoxError;
use relaybus::transport::Transport;

/// Returns a service's transport for the broker at `url`. It is named `wire`, which is the name that the routes use.
pub(crate) async fn transport(url: &str, service: &str) -> Result<Arc<dyn Transport>, BoxError> {
    let feature = match url.split_once("://") {
        Some(("kafka", _)) => "kafka",
        Some(("nats", _)) => "nats",
        Some(("amqp" | "amqps", _)) => "rabbitmq",
        _ => {
            return Err(
                "`--broker` takes `kafka://host:9092`, `nats://host:4222` or `amqp://user:password@host:5672`".into(),
            );
        }
    };
    match feature {
        #[cfg(feature = "kafka")]
        "kafka" => kafka(url.trim_start_matches("kafka://"), service).await,
        #[cfg(feature = "nats")]
        "nats" => nats(url, service).await,
        #[cfg(feature = "rabbitmq")]
        "rabbitmq" => rabbitmq(url, service),
        _ => Err(format!(
            "{service} is built without this broker's client: add `--features {feature}`"
        )
        .into()),
    }
}

#[cfg(feature = "rabbitmq")]
fn rabbitmq(url: &str, service: &str) -> Result<Arc<dyn Transport>, BoxError> {
    let options = relaybus_transports::rabbitmq::RabbitMqTransport::builder(url);
    Ok(Arc::new(
        options
            .name("wire")
            .group(format!("two-services.{service}"))
            .build()?,
    ))
}

#[cfg(feature = "kafka")]
async fn kafka(brokers: &str, service: &str) -> Result<Arc<dyn Transport>, BoxError> {
    create_topics(brokers).await?;
    let options = relaybus_transports::kafka::KafkaTransport::builder(brokers);
    Ok(Arc::new(
        options
            .name("wire")
            .group(format!("two-services.{service}"))
            .build()?,
    ))
}

/// Creates the example's topics, because the Kafka transport never creates topics itself.
#[cfg(feature = "kafka")]
async fn create_topics(brokers: &str) -> Result<(), BoxError> {
    use relaybus_transports::kafka::rdkafka::admin::{
        AdminClient, AdminOptions, NewTopic, TopicReplication,
    };
    use relaybus_transports::kafka::rdkafka::{ClientConfig, error::RDKafkaErrorCode};

    let admin: AdminClient<_> = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .create()?;
    let names = ["orders", "orders.dead", "shipments", "shipments.dead"]
        .map(|name| format!("two-services.{name}"));
    let topics = names
        .each_ref()
        .map(|name| NewTopic::new(name, 3, TopicReplication::Fixed(1)));
    let results = admin.create_topics(&topics, &AdminOptions::new()).await;
    for result in
        results.map_err(|error| format!("no response from Kafka at `{brokers}`: {error}"))?
    {
        match result {
            Ok(_) | Err((_, RDKafkaErrorCode::TopicAlreadyExists)) => {}
            Err((topic, error)) => return Err(format!("cannot create `{topic}`: {error}").into()),
        }
    }
    Ok(())
}

#[cfg(feature = "nats")]
async fn nats(url: &str, service: &str) -> Result<Arc<dyn Transport>, BoxError> {
    let options = relaybus_transports::nats::NatsTransport::builder(url);
    let group = format!("two-services-{service}");
    let transport = options.name("wire").group(&group).build()?;
    transport.connect().await?;
    create_streams(url, &group).await?;
    Ok(Arc::new(transport))
}

/// Creates the example's streams, because the NATS transport never creates streams itself.
#[cfg(feature = "nats")]
async fn create_streams(url: &str, group: &str) -> Result<(), BoxError> {
    /// The server's code for a subject that another stream captures already.
    const CAPTURED: &str = r#""err_code":10065"#;

    let server: async_nats::ServerAddr = url.split(',').next().unwrap_or(url).parse()?;
    let options = match (server.username(), server.password()) {
        (Some(user), Some(password)) => {
            async_nats::ConnectOptions::with_user_and_password(user.into(), password.into())
        }
        (Some(token), None) => async_nats::ConnectOptions::with_token(token.into()),
        _ => async_nats::ConnectOptions::new(),
    };
    let client = options.connect(server).await?;
    for (name, subject) in [
        ("two-services".to_owned(), "two-services.*".to_owned()),
        (format!("{group}-dead"), format!("relaybus.dead.{group}")),
    ] {
        let config = format!(r#"{{"name":"{name}","subjects":["{subject}"]}}"#);
        let response = client.request(format!("$JS.API.STREAM.CREATE.{name}"), config.into());
        let response = response.await.map_err(|error| {
            format!(
                "cannot create the stream `{name}` ({error}): start the server with `--jetstream`"
            )
        })?;
        let response = String::from_utf8_lossy(&response.payload);
        if response.contains(r#""error":"#) && !response.contains(CAPTURED) {
            return Err(format!("cannot create the stream `{name}`: {response}").into());
        }
    }
    Ok(())
}
