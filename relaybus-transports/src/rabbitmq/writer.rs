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
use super::exchange::Exchange;
use super::message::Outgoing;
use crate::shared::background::within;

/// A channel with this many unconfirmed messages accepts no further run.
const MAX_IN_FLIGHT: usize = 2000;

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
    /// The message was not sent, because no channel could be opened.
    Unwritten(lapin::Error),
    /// The connection ended, or the broker stayed silent.
    Missing,
}

/// Messages to publish in order on one channel, each with the sender for its result.
pub(super) type Run = Vec<(Outgoing, oneshot::Sender<Answer>)>;

pub(super) struct Writer {
    pub(super) link: Arc<Link>,
    pub(super) channels: Arc<Channels>,
    pub(super) address: Address,
    /// The exchange for events, if this writer publishes to it. Each new channel checks that it still exists.
    pub(super) exchange: Option<Exchange>,
    /// How long the writer waits for a confirm before it replaces the channel.
    pub(super) patience: Duration,
}

struct InFlight {
    confirm: BoxFuture<'static, lapin::Result<Confirmation>>,
    id: Option<ShortString>,
    is_returned: bool,
    written_at: Duration,
    answer: oneshot::Sender<Answer>,
}

impl Writer {
    /// Publishes runs until all senders are dropped, and opens a new channel whenever one closes.
    pub(super) async fn work(self, mut runs: mpsc::Receiver<Run>) {
        while let Some(run) = runs.recv().await {
            let _reserved = self.channels.reserve().await;
            match self.open().await {
                Ok(channel) => {
                    let channel: Arc<Channel> = Arc::new(channel);
                    self.serve(&channel, run, &mut runs).await;
                    close_channel(&channel).await;
                }
                Err(error) => {
                    let waiting = std::iter::from_fn(|| runs.try_recv().ok()).flatten();
                    for (_, answer) in run.into_iter().chain(waiting) {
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

    async fn serve(&self, channel: &Arc<Channel>, first: Run, runs: &mut mpsc::Receiver<Run>) {
        let mut flight = VecDeque::new();
        self.write(channel, first, &mut flight);
        let mut takes_runs: bool = true;
        let end = loop {
            let (is_idle, has_room) = (flight.is_empty(), flight.len() < MAX_IN_FLIGHT);
            tokio::select! {
                biased;
                Some(confirm) = self.oldest(&mut flight) => match confirm {
                    Ok(confirm) => {
                        answer_oldest(&mut flight, confirm);
                        takes_runs = takes_runs && !self.channels.take_request();
                    }
                    Err(end) => break end,
                },
                run = runs.recv(), if takes_runs && has_room => match run {
                    Some(run) => self.write(channel, run, &mut flight),
                    None => takes_runs = false,
                },
                () = self.channels.requested(), if takes_runs && is_idle => return,
                else => return,
            }
        };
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
        let waited = SystemClock::default()
            .monotonic()
            .saturating_sub(oldest.written_at);
        let confirm = within(self.patience.saturating_sub(waited), &mut oldest.confirm).await;
        Some(confirm.map_or(Err(Answer::Missing), |confirm| {
            confirm.map_err(Answer::Closed)
        }))
    }

    fn write(&self, channel: &Arc<Channel>, run: Run, flight: &mut VecDeque<InFlight>) {
        let written_at = SystemClock::default().monotonic();
        // Skip the messages of cancelled sends. The route retries those events, so publishing them here would create
        // duplicates.
        for (message, answer) in run
            .into_iter()
            .take_while(|(_, answer)| !answer.is_closed())
        {
            let id = message.properties.message_id().clone();
            let mut confirm = publish(channel.clone(), self.address.clone(), message).boxed();
            // Poll the publish once, which queues its frames. Awaiting it would cost one socket write per message.
            if let Some(early) = (&mut confirm).now_or_never() {
                confirm = std::future::ready(early).boxed();
            }
            flight.push_back(InFlight {
                confirm,
                id,
                is_returned: false,
                written_at,
                answer,
            });
        }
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
                written_at: Duration::ZERO,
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
