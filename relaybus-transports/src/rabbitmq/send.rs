//! Sending a run of events: all are written at once, and confirmed up to the first that fails.
//!
//! **An event fails permanently only because of its own message.** When the broker rejects a message, for example for
//! its size, it closes the channel, and every in-flight message gets the same error. Each of them is then resent
//! individually, and only that result counts.

use relaybus::codec::Binding;
use relaybus::transport::SendRequest;
use relaybus::{Envelope, Result};

use super::error::{self, ACCESS_REFUSED, NOT_FOUND, PRECONDITION_FAILED, reply_code};
use super::message::Outgoing;
use super::publisher::Publisher;
use super::writer::{Address, Answer};
use crate::shared::wire::Wire;

pub(super) struct Sending<'s> {
    pub(super) publisher: &'s Publisher,
    pub(super) wire: &'s Wire,
    pub(super) to: Address,
    pub(super) max_message_size: usize,
}

impl Sending<'_> {
    pub(super) async fn send(&self, request: SendRequest<'_>) -> Result<()> {
        // Wait while the broker blocks publishers, so that retries do not pile up messages in the writer.
        self.publisher.link.unblocked().await;
        let mut messages = Vec::with_capacity(request.events.len());
        // Send only the events before the first one that cannot be encoded.
        let encoded = request
            .events
            .iter()
            .try_for_each(|event| self.encode(event).map(|message| messages.push(message)));
        if messages.is_empty() {
            return encoded;
        }
        let answers = self.publisher.queue(&self.to, messages).await;
        for (event, answer) in request.events.iter().zip(answers) {
            match answer.await {
                Answer::Closed(error) if self.may_be_about_a_message(&error) => {
                    Box::pin(self.send_alone(event)).await?;
                }
                answer => outcome(answer, &self.to)?,
            }
            request.confirm(1);
        }
        encoded
    }

    fn encode(&self, event: &Envelope) -> Result<Outgoing> {
        let message = self.wire.encode(event, Binding::Amqp);
        let message = message.map_err(|refusal| error::unencodable(refusal.reason()))?;
        let size = message.body.as_ref().map_or(0, |body| body.len());
        if size > self.max_message_size {
            return Err(error::limit_exceeded(format!(
                "the message has {size} bytes, but `max_message_size` is {}: publish a smaller event, or raise the limit on both the transport and the broker",
                self.max_message_size
            )));
        }
        Outgoing::of(message, self.publisher.link.frame_max())
    }

    fn may_be_about_a_message(&self, error: &lapin::Error) -> bool {
        self.publisher.link.is_up()
            && !matches!(reply_code(error), Some(ACCESS_REFUSED | NOT_FOUND))
    }

    async fn send_alone(&self, event: &Envelope) -> Result<()> {
        match self
            .publisher
            .send_alone(&self.to, self.encode(event)?)
            .await
        {
            Answer::Closed(error) if reply_code(&error) == Some(PRECONDITION_FAILED) => {
                Err(error::limit_exceeded(format!(
                    "the broker rejected this message ({error}): change the event or the broker's limit, and requeue the delivery"
                )))
            }
            answer => outcome(answer, &self.to),
        }
    }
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
