//! Stores the messages that were delivered and never acknowledged, by reading them from the stream in order.
//!
//! The responses are JSON, so this also reads the messages whose headers make the client drop its connection.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use relaybus::Result;
use serde_json::{Value, json};

use super::consumer::{Consumer, Progress};
use super::error::unexpected;
use super::message;
use super::reader::{BATCH_BYTES, BATCH_SIZE, Delivery, POLL_INTERVAL, Reader};
use crate::shared::background::{lock, now};

impl Reader {
    pub(super) async fn catch_up(
        &self,
        progress: &Progress,
        below_floor: Option<u64>,
    ) -> Result<()> {
        let ((mut next, last), mut verified) = (progress.range, now());
        next = next.min(below_floor.unwrap_or(next));
        while next <= last && !self.connection.closing.is_cancelled() {
            let batch = (self.read_batch(&mut next, last, progress.deliveries)).await?;
            self.settle(&batch, progress, &mut verified, false).await?;
        }
        Ok(())
    }

    /// Reads some matching messages between `next` and `last`, and advances `next`. `deliveries` matters only for
    /// acknowledging them.
    pub(super) async fn read_batch(
        &self,
        next: &mut u64,
        last: u64,
        deliveries: u64,
    ) -> Result<Vec<Delivery<'static>>> {
        let operation = format!("STREAM.MSG.GET.{}", self.consumer.stream);
        // On a slow network, smaller batches show the standbys that this member makes progress.
        let (mut batch, mut bytes, deadline) = (Vec::new(), 0, now() + POLL_INTERVAL / 2);
        while *next <= last && batch.len() < BATCH_SIZE && bytes < BATCH_BYTES && now() < deadline {
            let request = json!({ "seq": next, "next_by_subj": self.consumer.subject });
            let Some(response) = self.connection.call(&operation, Some(request)).await? else {
                *next = u64::MAX;
                break;
            };
            let stored = &response["message"];
            let delivery = self.read_stored(stored, deliveries);
            let delivery = delivery.ok_or_else(|| unexpected(&operation))?;
            *next = delivery.sequence().saturating_add(1);
            if delivery.sequence() <= last {
                bytes += text(stored, "hdrs").len() + text(stored, "data").len();
                batch.push(delivery);
            }
        }
        Ok(batch)
    }

    fn read_stored(&self, stored: &Value, deliveries: u64) -> Option<Delivery<'static>> {
        let Consumer { stream, name, .. } = &self.consumer;
        let bytes = |field: &str| BASE64_STANDARD.decode(text(stored, field)).ok();
        let (sequence, time) = (stored["seq"].as_u64()?, text(stored, "time").parse().ok()?);
        let headers = message::parse_headers(&bytes("hdrs")?);
        let headers = headers
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect();
        let site = lock(&self.ack_site);
        Some(Delivery {
            message: message::read(
                text(stored, "subject"),
                sequence,
                time,
                headers,
                &bytes("data")?,
            )
            .into_owned(),
            // The server identifies the message by its stream sequence number. A 2.10 cluster ignores the
            // acknowledgement if its consumer sequence number is not above the ack floor's.
            ack_subject: format!("$JS.ACK.{site}{stream}.{name}.1.{sequence}.{deliveries}.0.0")
                .into(),
        })
    }
}

fn text<'v>(stored: &'v Value, field: &str) -> &'v str {
    stored[field].as_str().unwrap_or_default()
}
