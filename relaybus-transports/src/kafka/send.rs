//! Sending a run: consecutive events of one key.
//!
//! **A run's events first appear in the log in order, and no event is dead-lettered because of another.** These cases
//! need care:
//!
//! - *A batch is rejected while the next one is queued.* The gapless producer stops. Each waiting send continues with a
//!   new producer, from its first unconfirmed event.
//! - *A batch is rejected while the next one is in flight.* The broker rejects the second for its sequence number, but
//!   only if the partition knows the producer. From a new producer, it accepts any number. The first record of a run is
//!   therefore confirmed before the others are queued in the same producer.
//! - *The same, where the rejected batch would be retried,* as while a topic is being created. The client
//!   concludes from the second's success that the first was written, and reports it as delivered. Such a
//!   report has no offset, and counts as a failure.
//! - *A rejection applies to every record of its batch.* A record is dead-lettered only if it was rejected in a batch
//!   of its own. A record that exceeds the topic's batch size is always sent that way, so it stops no producer.
//! - *A retry finds records of its earlier attempt still queued,* possibly in another producer. It waits for their
//!   delivery reports before it queues later records.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use rdkafka::error::RDKafkaErrorCode as Code;
use relaybus::codec::{Binding, Message};
use relaybus::transport::SendRequest;
use relaybus::{Envelope, Result};

use super::connection::{Connection, Way};
use super::error::{closed, publish_timeout, refused, refused_for_good, unencodable};
use super::message::record_of;
use super::producer::Producer;
use super::size::{check_size, size_of_record};
use super::topic::Topic;
use super::unconfirmed_sends::Awaited;
use crate::shared::background::within;

pub(super) async fn publish(connection: &Arc<Connection>, request: SendRequest<'_>) -> Result<()> {
    // Count the send before checking for a close, so that either the close waits for the send or the send fails.
    let _working = connection.life.work.one_more();
    connection.begin()?;
    let topic = connection.topic(request.destination)?;
    let mut run = Run {
        connection,
        topic: &topic,
        request,
        rest: request.events,
        known: None,
        is_suspect: false,
    };
    let limit = connection.options.publish_timeout;
    let sent = connection
        .life
        .ended
        .run_until_cancelled(within(limit, run.send()))
        .await;
    sent.ok_or_else(closed)?.unwrap_or_else(|| {
        topic.faults.has_timed_out.store(true, Relaxed);
        connection.health.doubt.notify_one();
        let fault = topic.faults.problem().filter(|_| connection.health.is_up());
        let cause: String = fault.unwrap_or_else(|| connection.health.cause());
        Err(publish_timeout(request.destination, limit, &cause))
    })
}

struct Run<'a> {
    connection: &'a Arc<Connection>,
    topic: &'a Arc<Topic>,
    request: SendRequest<'a>,
    /// The events that are not confirmed.
    rest: &'a [&'a Envelope],
    /// The producer that has successfully sent a record of this run. It can pipeline the remaining records, because the
    /// broker now enforces their order by sequence number.
    known: Option<Arc<Producer>>,
    /// Whether a batch with events of this run was rejected. Any of them may be the cause and would stop the next
    /// producer too, so the remaining events are sent individually.
    is_suspect: bool,
}

/// An event, ready to be queued.
struct Encoded<'a> {
    event: &'a Envelope,
    message: Message<'a>,
    bytes: usize,
}

impl<'a> Run<'a> {
    async fn send(&mut self) -> Result<()> {
        while let Some(&event) = self.rest.first() {
            // If the earlier attempt's record was rejected, send the event again, because the cause may have been
            // fixed.
            if let Some(awaited) = Awaited::left_for(&self.topic.pending, event)
                && self.confirm(awaited).await.is_ok()
            {
                continue;
            }
            let next = self.encode(event)?;
            self.topic.pending.room(self.connection.share).await;
            match self.way_of(&next).await {
                Way::Alone => self.send_alone(&next).await?,
                Way::Batched(bytes) => self.send_batched(&next, bytes).await?,
            }
        }
        Ok(())
    }

    fn encode(&self, event: &'a Envelope) -> Result<Encoded<'a>> {
        let topic = self.request.destination;
        let message = self.connection.wire.encode(event, Binding::Kafka);
        let message = message.map_err(|refusal| unencodable(topic, refusal))?;
        let bytes = size_of_record(&message);
        check_size(&message).map_err(|refusal| unencodable(topic, refusal))?;
        if message.timestamp.is_some_and(|time| time.as_millis() <= 0) {
            return Err(unencodable(
                topic,
                "a record's timestamp must be later than the Unix epoch (1970-01-01)",
            ));
        }
        Ok(Encoded {
            event,
            message,
            bytes,
        })
    }

    async fn way_of(&self, next: &Encoded<'_>) -> Way {
        // After a rejection, send records individually. Another rejected batch would stop the producer, which other
        // topics share.
        let is_doubtful = self.is_suspect || self.topic.is_refusing.load(Relaxed);
        if is_doubtful || self.connection.options.producer.is_some() {
            return Way::Alone;
        }
        match self.topic.batch_bytes().await {
            bytes if next.bytes <= bytes => Way::Batched(bytes),
            _ => Way::Alone,
        }
    }

    async fn send_alone(&mut self, next: &Encoded<'a>) -> Result<()> {
        let producer = self.connection.producer(Way::Alone)?;
        let Err(code) = self.send_through(&producer, next, None).await else {
            self.topic.is_refusing.store(false, Relaxed);
            return Ok(());
        };
        let options = &self.connection.options;
        let is_final = match options.producer {
            // The application's producer may have batched this record with others, so fail permanently only if the
            // record itself is too large.
            Some(_) => is_about_size(code) && next.bytes > options.max_record_bytes,
            None => {
                is_about_size(code) || matches!(code, Code::InvalidRecord | Code::InvalidTimestamp)
            }
        };
        Err(if is_final {
            refused_for_good(self.request.destination, code, next.bytes)
        } else {
            refused(self.request.destination, producer.stopped().unwrap_or(code))
        })
    }

    /// Sends events in batches of at most `bytes`. It may return `Ok` before all are sent, and the caller then
    /// continues.
    async fn send_batched(&mut self, next: &Encoded<'a>, bytes: usize) -> Result<()> {
        let name = self.request.destination;
        let producer = self.connection.producer(Way::Batched(bytes))?;
        let is_known = self
            .known
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, &producer));
        let Err(code) = self
            .send_through(&producer, next, is_known.then_some(bytes))
            .await
        else {
            self.known = Some(producer);
            return Ok(());
        };
        let Some(cause) = producer.stopped() else {
            return Err(refused(name, code));
        };
        let is_bystander = matches!(code, Code::PurgeQueue | Code::PurgeInflight | Code::Fatal);
        if !is_bystander || cause != Code::GaplessGuarantee {
            self.is_suspect = true;
            self.topic.is_refusing.store(true, Relaxed);
        }
        if is_about_size(code) && self.topic.forget_size(bytes) {
            self.connection.measure(name, self.topic, bytes / 2);
        }
        Ok(())
    }

    /// Sends `next`. If the size limit `followers_up_to` is set, also sends the following events, and stops at the
    /// first that is too large or cannot be queued.
    async fn send_through(
        &mut self,
        producer: &Producer,
        next: &Encoded<'a>,
        followers_up_to: Option<usize>,
    ) -> Result<(), Code> {
        let name = self.request.destination;
        let mut awaited = Awaited::new(&self.topic.pending);
        awaited.push(
            next.event,
            producer.queue(|| record_of(name, &next.message)).await?,
        );
        let followers = self.rest.iter().skip(1).map_while(|&event| {
            let limit = followers_up_to?;
            let follower = self.encode(event).ok().filter(|one| one.bytes <= limit)?;
            Some((
                event,
                producer.offer(record_of(name, &follower.message)).ok()?,
            ))
        });
        followers.for_each(|(event, delivery)| awaited.push(event, delivery));
        self.confirm(awaited).await
    }

    /// Confirms each record that the broker acknowledges, until the first rejection.
    async fn confirm(&mut self, mut awaited: Awaited<'_>) -> Result<(), Code> {
        while let Some(answer) = awaited.next().await {
            answer?;
            self.request.confirm(1);
            self.rest = &self.rest[1..];
        }
        Ok(())
    }
}

fn is_about_size(code: Code) -> bool {
    matches!(code, Code::MessageSizeTooLarge | Code::MessageBatchTooLarge)
}
