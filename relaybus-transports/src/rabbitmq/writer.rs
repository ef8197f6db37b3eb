//! The task that publishes on one channel, and matches the broker's confirms to their messages.
//!
//! **A message counts as confirmed only when a queue has it.** The broker returns an unroutable message, and then
//! confirms it. The client attaches the return to whichever confirm comes next. If one acknowledgement covers a routed
//! message and a later returned one, the first gets the return and the second looks delivered. The writer therefore
//! reads confirms in publishing order, in which a return never comes after its own confirm, and applies a return to
//! every in-flight message with that id.
//!
//! Reading in order makes all messages of a channel wait for the slowest queue. That is why a channel
//! serves one routing key.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lapin::options::{BasicPublishOptions, ConfirmSelectOptions};
use lapin::types::ShortString;
use lapin::{Channel, Confirmation};
use relaybus::clock::{Clock, SystemClock};
use tokio::sync::{mpsc, oneshot};

use super::channels::Channels;
use super::connection::{Link, close_channel};
use super::error::is_missing;
use super::exchange::Exchange;
use super::message::Outgoing;
use super::options::RabbitMqOptions;
use crate::shared::background::within;

/// Where messages go.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Address {
    pub(super) exchange: ShortString,
    pub(super) routing_key: ShortString,
    /// Whether the broker returns unroutable messages.
    pub(super) mandatory: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Answer {
    Confirmed,
    Returned,
    Rejected,
    /// The channel closed with an error, which this message or another one may have caused.
    Closed(lapin::Error),
    /// The message was not sent, because no channel could be opened or its exchange has just come back.
    Unwritten(lapin::Error),
    /// The connection ended, or the broker stayed silent.
    Missing,
}

/// A message to publish, with the sender for its result.
pub(super) type Request = (Outgoing, oneshot::Sender<Answer>);

pub(super) struct Writer {
    pub(super) link: Arc<Link>,
    pub(super) channels: Arc<Channels>,
    pub(super) address: Address,
    /// The exchange for events, if this writer publishes to it. Each new channel checks that it still exists.
    pub(super) exchange: Option<Exchange>,
    pub(super) options: Arc<RabbitMqOptions>,
}

struct InFlight {
    confirm: BoxFuture<'static, lapin::Result<Confirmation>>,
    id: Option<ShortString>,
    is_returned: bool,
    deadline: Duration,
    answer: oneshot::Sender<Answer>,
}

impl Writer {
    /// Publishes requests until all senders are dropped, and opens a new channel whenever one closes.
    pub(super) async fn work(self, mut requests: mpsc::Receiver<Request>) {
        while let Some(request) = requests.recv().await {
            let _reserved = self.channels.reserve().await;
            match self.open().await {
                Ok(channel) => {
                    let channel: Arc<Channel> = Arc::new(channel);
                    self.serve(&channel, request, &mut requests).await;
                    close_channel(&channel).await;
                }
                Err(error) => {
                    let waiting = std::iter::from_fn(|| requests.try_recv().ok());
                    for (_, answer) in std::iter::once(request).chain(waiting) {
                        let _ = answer.send(Answer::Unwritten(error.clone()));
                    }
                }
            }
        }
    }

    async fn open(&self) -> lapin::Result<Channel> {
        let channel = if let Some(exchange) = &self.exchange {
            exchange.channel(&self.link).await?
        } else {
            self.link.channel().await?
        };
        channel
            .confirm_select(ConfirmSelectOptions::default())
            .await?;
        Ok(channel)
    }

    async fn serve(
        &self,
        channel: &Arc<Channel>,
        first: Request,
        requests: &mut mpsc::Receiver<Request>,
    ) {
        let mut flight = VecDeque::new();
        self.write(channel, first, &mut flight);
        let mut is_accepting: bool = true;
        let end = loop {
            let is_idle: bool = flight.is_empty();
            tokio::select! {
                biased;
                Some(confirm) = self.oldest(&mut flight) => match confirm {
                    Ok(confirm) => {
                        answer_oldest(&mut flight, confirm);
                        is_accepting = is_accepting && !self.channels.take_request();
                    }
                    Err(end) => break end,
                },
                request = requests.recv(), if is_accepting => match request {
                    Some(request) => self.write(channel, request, &mut flight),
                    None => is_accepting = false,
                },
                () = self.channels.requested(), if is_accepting && is_idle => return,
                else => return,
            }
        };
        if let (Answer::Closed(error), Some(exchange)) = (&end, &self.exchange)
            && is_missing(error)
        {
            exchange.note_missing();
            // Finding the exchange again starts the wait for the groups, also for the other writers.
            let _ = exchange.ensure(&self.link).await;
        }
        for message in flight {
            let _ = message.answer.send(end.clone());
        }
    }

    /// Waits for the publisher confirm of the oldest in-flight message. Returns `None` if no message is in flight.
    async fn oldest(
        &self,
        flight: &mut VecDeque<InFlight>,
    ) -> Option<Result<Confirmation, Answer>> {
        let oldest = flight.front_mut()?;
        let now: Duration = SystemClock::default().monotonic();
        let confirm = within(oldest.deadline.saturating_sub(now), &mut oldest.confirm).await;
        Some(confirm.map_or(Err(Answer::Missing), |confirm| {
            confirm.map_err(Answer::Closed)
        }))
    }

    fn write(&self, channel: &Arc<Channel>, request: Request, flight: &mut VecDeque<InFlight>) {
        let (message, answer) = request;
        // Skip the message of a cancelled send. The route retries that event, so publishing it would create a duplicate.
        if answer.is_closed() {
            return;
        }
        if let Some(exchange) = &self.exchange
            && let Err(error) = exchange.check_rebound(self.options.rebind_time())
        {
            return drop(answer.send(Answer::Unwritten(error)));
        }
        let id = message.properties.message_id().clone();
        let mut confirm = publish(channel.clone(), self.address.clone(), message).boxed();
        // Poll the publish once, which queues its frames. Awaiting it would cost one socket write per message.
        if let Some(early) = (&mut confirm).now_or_never() {
            confirm = std::future::ready(early).boxed();
        }
        let now: Duration = SystemClock::default().monotonic();
        flight.push_back(InFlight {
            confirm,
            id,
            is_returned: false,
            deadline: now.saturating_add(self.options.publish_timeout),
            answer,
        });
    }
}

async fn publish(
    channel: Arc<Channel>,
    to: Address,
    message: Outgoing,
) -> lapin::Result<Confirmation> {
    let options = BasicPublishOptions {
        mandatory: to.mandatory,
        immediate: false,
    };
    let Outgoing { properties, body } = message;
    let written = channel.basic_publish(to.exchange, to.routing_key, options, &body, properties);
    written.await?.await
}

fn answer_oldest(flight: &mut VecDeque<InFlight>, confirm: Confirmation) {
    let is_taken = confirm.is_ack();
    if let Some(returned) = confirm.take_message() {
        for message in flight.iter_mut() {
            message.is_returned |= message.id == *returned.properties.message_id();
        }
    }
    if let Some(oldest) = flight.pop_front() {
        let _ = oldest.answer.send(match (oldest.is_returned, is_taken) {
            (true, _) => Answer::Returned,
            (false, true) => Answer::Confirmed,
            (false, false) => Answer::Rejected,
        });
    }
}

#[cfg(test)]
mod tests {
    use lapin::message::{BasicReturnMessage, Delivery};

    use super::*;

    /// The confirms are simulated, because a real broker causes this mismatch only at the moment when a binding is
    /// removed.
    #[test]
    fn a_returned_message_is_matched_to_its_send_by_message_id() {
        let mut flight = VecDeque::new();
        let [mut routed, mut returned] = ["routed", "returned"].map(|id| {
            let (answer, answered) = oneshot::channel();
            let (confirm, id) = (std::future::pending().boxed(), Some(id.into()));
            flight.push_back(InFlight {
                confirm,
                id,
                is_returned: false,
                deadline: Duration::ZERO,
                answer,
            });
            answered
        });
        let mut delivery = Delivery::mock(0, "".into(), "".into(), false, Vec::new());
        delivery.properties = delivery.properties.with_message_id("returned".into());
        let message = BasicReturnMessage {
            delivery,
            reply_code: 312,
            reply_text: "NO_ROUTE".into(),
        };
        answer_oldest(&mut flight, Confirmation::Ack(Some(message)));
        answer_oldest(&mut flight, Confirmation::Ack(None));
        assert!(matches!(routed.try_recv(), Ok(Answer::Confirmed)));
        assert!(matches!(returned.try_recv(), Ok(Answer::Returned)));
    }
}
