//! A real broker in the place of the wire. The services stay as they are: they get another transport.

use std::sync::Arc;

use relaybus::BoxError;
use relaybus::transport::Transport;

/// The transport of this service to the broker at `url`, under the name that its routes use.
pub(crate) async fn transport(url: &str, service: &str) -> Result<Arc<dyn Transport>, BoxError> {
    let feature = match url.split_once("://") {
        Some(("kafka", _)) => "kafka",
        Some(("amqp" | "amqps", _)) => "rabbitmq",
        _ => {
            return Err(
                "`--broker` takes `kafka://host:9092` or `amqp://user:password@host:5672`".into(),
            );
        }
    };
    match feature {
        #[cfg(feature = "kafka")]
        "kafka" => kafka(url.trim_start_matches("kafka://"), service).await,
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

/// The transport creates none: that is for whoever runs the cluster.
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
    let answers = admin.create_topics(&topics, &AdminOptions::new()).await;
    for answer in
        answers.map_err(|error| format!("no answer from Kafka at `{brokers}`: {error}"))?
    {
        match answer {
            Ok(_) | Err((_, RDKafkaErrorCode::TopicAlreadyExists)) => {}
            Err((topic, error)) => return Err(format!("cannot create `{topic}`: {error}").into()),
        }
    }
    Ok(())
}
