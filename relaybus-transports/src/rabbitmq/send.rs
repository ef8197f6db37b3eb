//! Sending a run of events with the same key. Each waits for the confirm of the previous one, because the broker can
//! reject one message and accept the next. Other keys, and events without a key, are sent meanwhile.
//!
//! **An event fails permanently only because of its own message.** When the broker rejects a message, for example for
//! its size, it closes the channel, and every in-flight message gets the same error. Each of them is then resent
//! individually, and only that result counts.

use relaybus::codec::Binding;
use relaybus::transport::SendRequest;
use relaybus::{Envelope, Result};

use super::error::{self, ACCESS_REFUSED, NOT_FOUND, PRECONDITION_FAILED, reply_code};
use super::message::{Outgoing, short};
use super::publisher::Publisher;
use super::writer::{Address, Answer};
use crate::shared::wire::Wire;

pub(super) async fn send(
    publisher: &Publisher,
    wire: &Wire,
    request: SendRequest<'_>,
) -> Result<()> {
    let to = Address {
        exchange: publisher.exchange.name.clone(),
        routing_key: short("the destination", request.destination)?,
        mandatory: !publisher.options.allow_unroutable,
    };
    // Wait while the broker blocks publishers, so that retries do not pile up messages in the writer.
    publisher.link.unblocked().await;
    for event in request.events {
        let answer: Answer = match publisher.send(&to, encode(publisher, wire, event)?).await {
            Answer::Closed(error) if may_be_about_a_message(publisher, &error) => {
                Box::pin(publisher.send_alone(&to, encode(publisher, wire, event)?)).await
            }
            answer => answer,
        };
        if let Answer::Closed(error) = &answer
            && reply_code(error) == Some(PRECONDITION_FAILED)
            && publisher.link.is_up()
        {
            return Err(error::limit_exceeded(format!(
                "the broker rejected this message ({error}): change the event or the broker's limit, and requeue the delivery"
            )));
        }
        outcome(answer, &to)?;
        request.confirm(1);
    }
    Ok(())
}

fn encode(publisher: &Publisher, wire: &Wire, event: &Envelope) -> Result<Outgoing> {
    let message = wire.encode(event, Binding::Amqp);
    let message = message.map_err(|refusal| error::unencodable(refusal.reason()))?;
    let size: usize = message.body.as_ref().map_or(0, |body| body.len());
    let limit: usize = publisher.options.max_message_size;
    if size > limit {
        return Err(error::limit_exceeded(format!(
            "the message has {size} bytes, but `max_message_size` is {limit}: publish a smaller event, or raise the limit on both the transport and the broker"
        )));
    }
    Outgoing::of(message, publisher.link.frame_max())
}

fn may_be_about_a_message(publisher: &Publisher, error: &lapin::Error) -> bool {
    publisher.link.is_up() && !matches!(reply_code(error), Some(ACCESS_REFUSED | NOT_FOUND))
}

/// Converts the broker's response to a result. All of its errors are retryable.
pub(super) fn outcome(answer: Answer, to: &Address) -> Result<()> {
    let routing_key = to.routing_key.as_str();
    Err(match answer {
        Answer::Confirmed => return Ok(()),
        Answer::Returned => error::unroutable(to.exchange.as_str(), routing_key),
        Answer::Rejected => error::rejected(routing_key),
        Answer::Closed(error) | Answer::Unwritten(error) => {
            error::unavailable(format!("cannot send to `{routing_key}` ({error})"))
        }
        Answer::Missing => error::unavailable(format!(
            "RabbitMQ has not confirmed a message for `{routing_key}`: check whether the broker is down, or low on memory or disk space"
        )),
    })
}
