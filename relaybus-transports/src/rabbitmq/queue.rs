//! Names, declares and finds a queue.

use lapin::options::QueueDeclareOptions;
use lapin::types::{FieldTable, ShortString};
use lapin::{Channel, Queue};
use relaybus::{Error, Result};

use super::connection::Link;
use super::error::{ACCESS_REFUSED, is_queue_down, reply_code};
use super::message::{short, text};
use crate::shared::background::lock;

/// The name of an exchange or a queue, or a pattern, from the user's settings.
pub(super) fn name(name: &str) -> Result<ShortString> {
    let fitting = short("a name", name).ok().filter(|name| !name.is_empty());
    fitting.ok_or_else(|| {
        Error::configuration(format!(
            "`{name}` is not a valid AMQP name: use 1 to 255 bytes without NUL characters"
        ))
    })
}

/// Declares a queue, or finds it if the user may not declare it. Returns whether the broker has checked the arguments.
/// A rejection closes `channel`, which is then replaced.
pub(super) async fn ensure_queue(
    link: &Link,
    channel: &mut Channel,
    queue: &ShortString,
    mut arguments: FieldTable,
) -> lapin::Result<bool> {
    // Repeat a rejected declaration only if the queue is now missing, because lapin and the broker log each rejection
    // as an error.
    if lock(&link.undeclarable).contains(queue) {
        if find_queue(channel, queue).await.is_ok() {
            return Ok(false);
        }
        *channel = link.channel().await?;
    }
    arguments.insert("x-queue-type".into(), text("quorum"));
    let declaring = channel.queue_declare(queue.clone(), QueueDeclareOptions::durable(), arguments);
    match declaring.await {
        Err(refusal) if reply_code(&refusal) == Some(ACCESS_REFUSED) => {
            lock(&link.undeclarable).insert(queue.clone());
            *channel = link.channel().await?;
            match find_queue(channel, queue).await {
                Ok(_) => Ok(false),
                Err(error) if is_queue_down(&error) => Err(error),
                Err(_) => Err(refusal),
            }
        }
        declared => declared.map(|_| true),
    }
}

pub(super) async fn find_queue(channel: &Channel, queue: &ShortString) -> lapin::Result<Queue> {
    let options = QueueDeclareOptions::default().passive();
    channel
        .queue_declare(queue.clone(), options, FieldTable::default())
        .await
}
