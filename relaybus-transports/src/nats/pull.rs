//! Pulls and stores messages for as long as each one is the consumer's next delivery, and its own first.

use std::pin::pin;
use std::time::Duration;

use async_nats::{Client, HeaderMap, StatusCode};
use relaybus::clock::Timestamp;
use relaybus::{Error, Result};
use serde_json::json;

use super::consumer::{Consumer, Limits, State};
use super::error::unavailable;
use super::message;
use super::reader::{BATCH_BYTES, BATCH_SIZE, Delivery, Reader};
use crate::shared::background::{lock, now, within};
use crate::shared::gather::gather;

const EXPIRY: Duration = Duration::from_secs(5);
/// After a failure, a pull that ends early shows that the reader works again.
const EXPIRY_AFTER_FAILURE: Duration = Duration::from_millis(500);
/// Ends a pull whose remaining bytes are too few for the next message.
const TOO_LARGE: &str = "Message Size Exceeds MaxBytes";

impl Reader {
    /// Pulls for about [`EXPIRY`], or until the order breaks. Returns whether this member stays active.
    /// Lowers `below_floor` to any message that is delivered although the ack floor has passed it.
    pub(super) async fn pull(&self, state: &State, below_floor: &mut Option<u64>) -> Result<bool> {
        let (connection, progress, limits) = (&*self.connection, &state.progress, &state.limits);
        let (batch_size, deadline) = (BATCH_SIZE.min(limits.messages), now() + EXPIRY);
        let mut disconnected = pin!(connection.disconnected.notified());
        let client = connection.client()?;
        // While a message is unacknowledged, no delivery may be stored. Pulling still lets the server forget the
        // unacknowledged messages that the stream has lost.
        let first = progress.deliveries.saturating_add(1);
        let mut expected = (progress.unacknowledged == 0).then_some(first);
        // All pulls share one subscription, because in a cluster the status that ends a pull can overtake its messages.
        let reply = client.new_inbox();
        let mut responses = client
            .subscribe(reply.clone())
            .await
            .map_err(|_| connection.lost())?;
        let mut bytes_left = self.request_batch(&client, &reply, limits).await?;
        let (mut remaining, mut has_expired, mut verified) = (batch_size, false, now());
        while remaining > 0 {
            let gathering = gather(&mut responses, BATCH_SIZE, |response| response.length);
            // Tokio's budget for cooperative scheduling would end every batch after 128 messages.
            let gathering = tokio::task::unconstrained(gathering);
            let arrived = tokio::select! {
                biased;
                () = connection.closing.cancelled() => return Ok(false),
                () = &mut disconnected => return Err(connection.lost()),
                arrived = within(2 * EXPIRY, gathering) => arrived.unwrap_or_default(),
            };
            if arrived.is_empty() {
                return Err(connection.silent(&self.pull_subject()));
            }
            let (deliveries, statuses): (Vec<_>, Vec<_>) = arrived
                .into_iter()
                .partition(|response| response.reply.is_some());
            self.learn_ack_site(deliveries.last());
            let mut batch = Vec::with_capacity(deliveries.len());
            for (number, delivery) in deliveries.iter().map_while(first_delivery) {
                if expected != Some(number) {
                    break;
                }
                expected = number.checked_add(1);
                batch.push(delivery);
            }
            if batch.len() < deliveries.len() {
                // A gap or a redelivery. Of several members that pull at once, only one gets the first delivery. That
                // member stays active and catches up.
                let sequences = deliveries.iter().filter_map(|one| Some(numbers(one)?[1]));
                let passed = sequences.filter(|sequence| *sequence < progress.range.0);
                *below_floor = passed.chain(*below_floor).min();
                if !batch.is_empty() {
                    self.settle(&batch, progress, &mut verified, false).await?;
                }
                return Ok(expected > Some(first));
            }
            remaining = remaining.saturating_sub(batch.len());
            bytes_left = bytes_left.saturating_sub(deliveries.iter().map(|one| one.length).sum());
            if bytes_left == 0 {
                // The server sends no status when the messages use up exactly the requested bytes.
                remaining = 0;
            }
            let unsent: Result<usize> = statuses.iter().map(|end| unsent(end, batch_size)).sum();
            let is_timeout = |end: &async_nats::Message| end.status == Some(StatusCode::TIMEOUT);
            has_expired |= now() >= deadline || statuses.iter().any(is_timeout);
            if let Ok(unsent) = unsent {
                remaining = remaining.saturating_sub(unsent);
                // The next batch arrives while the inbox stores this one.
                if remaining == 0 && !has_expired {
                    bytes_left = self.request_batch(&client, &reply, limits).await?;
                    remaining = batch_size;
                }
            }
            if !batch.is_empty() || unsent.is_ok() && expected.is_some() {
                let is_followed = batch.len() == batch_size && remaining > 0;
                self.settle(&batch, progress, &mut verified, is_followed)
                    .await?;
            }
            unsent?;
        }
        Ok(true)
    }

    /// Returns the number of bytes that it has requested.
    async fn request_batch(&self, client: &Client, reply: &str, limits: &Limits) -> Result<usize> {
        let has_failed = lock(&self.status).failure.is_some();
        let expiry = if has_failed {
            EXPIRY_AFTER_FAILURE
        } else {
            EXPIRY
        };
        let bytes = BATCH_BYTES.max(2 * client.max_payload()).min(limits.bytes);
        let request = json!({
            "batch": BATCH_SIZE.min(limits.messages),
            "max_bytes": bytes,
            "expires": expiry.min(limits.expiry).as_nanos(),
        });
        let (subject, request) = (self.pull_subject(), request.to_string());
        let sending = client.publish_with_reply(subject, reply.to_owned(), request.into());
        sending.await.map_err(|_| self.connection.lost())?;
        Ok(bytes)
    }

    /// Remembers the two tokens that only the second format of an acknowledgement subject has.
    fn learn_ack_site(&self, delivery: Option<&async_nats::Message>) {
        if let Some(reply) = delivery.and_then(|delivery| delivery.reply.as_ref()) {
            let tokens = reply.split_inclusive('.');
            let count = if tokens.clone().count() == 9 { 0 } else { 2 };
            *lock(&self.ack_site) = tokens.skip(2).take(count).collect();
        }
    }

    fn pull_subject(&self) -> String {
        let Consumer { stream, name, .. } = &self.consumer;
        format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{name}")
    }
}

/// Returns how many of the requested messages an ended pull did not deliver.
fn unsent(end: &async_nats::Message, requested: usize) -> Result<usize> {
    let count = end
        .headers
        .as_ref()
        .and_then(|headers| headers.get("Nats-Pending-Messages"));
    let count = count.and_then(|count| count.as_str().parse().ok());
    if count == Some(requested) && end.description.as_deref() == Some(TOO_LARGE) {
        return Err(Error::configuration(
            "the next message exceeds the consumer's `max_bytes`: raise or remove that limit",
        ));
    }
    count.ok_or_else(|| {
        unavailable(format!(
            "NATS ended a pull with `{} {}`: check the consumer if the error persists",
            end.status.unwrap_or_default(),
            end.description.as_deref().unwrap_or("No Responders")
        ))
    })
}

/// Returns a first delivery with its consumer sequence number, and `None` for a redelivery.
fn first_delivery(response: &async_nats::Message) -> Option<(u64, Delivery<'_>)> {
    let [1, sequence, number, nanoseconds] = numbers(response)? else {
        return None;
    };
    let ack_subject = response.reply.clone()?;
    let headers = response.headers.iter().flat_map(HeaderMap::iter);
    let headers = headers.flat_map(|(name, values)| {
        values
            .iter()
            .map(move |value| (name.as_ref(), value.as_ref()))
    });
    let time = Timestamp::from_micros((nanoseconds / 1000).cast_signed());
    let body = &response.payload;
    let message = message::read(&response.subject, sequence, time, headers.collect(), body);
    Some((
        number,
        Delivery {
            message,
            ack_subject,
        },
    ))
}

/// Returns a message's delivery count, stream sequence number, consumer sequence number and time in nanoseconds.
fn numbers(response: &async_nats::Message) -> Option<[u64; 4]> {
    let tokens = response.reply.as_ref()?.split('.');
    // The second format of this subject has two more tokens in front, and may have more at the end.
    let skipped = if tokens.clone().count() == 9 { 4 } else { 6 };
    let mut tokens = tokens.skip(skipped);
    let mut next = || tokens.next()?.parse().ok();
    Some([next()?, next()?, next()?, next()?])
}
