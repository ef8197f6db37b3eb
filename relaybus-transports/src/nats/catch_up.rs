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
use crate::shared::background::now;

impl Reader {
    pub(super) async fn catch_up(
        &self,
        progress: &Progress,
        below_floor: Option<u64>,
    ) -> Result<()> {
        let operation = format!("STREAM.MSG.GET.{}", self.consumer.stream);
        let ((mut next, last), mut verified) = (progress.range, now());
        next = next.min(below_floor.unwrap_or(next));
        while next <= last && !self.connection.closing.is_cancelled() {
            // On a slow network, smaller batches show the standbys that this member makes progress.
            let (mut batch, mut bytes, deadline) = (Vec::new(), 0, now() + POLL_INTERVAL / 2);
            while next <= last
                && batch.len() < BATCH_SIZE
                && bytes < BATCH_BYTES
                && now() < deadline
            {
                let request = json!({ "seq": next, "next_by_subj": self.consumer.subject });
                let Some(response) = self.connection.call(&operation, Some(request)).await? else {
                    next = u64::MAX;
                    break;
                };
                let stored = &response["message"];
                let (sequence, delivery) = self
                    .read_stored(stored, progress.deliveries)
                    .ok_or_else(|| unexpected(&operation))?;
                next = sequence.saturating_add(1);
                if sequence <= last {
                    bytes += text(stored, "hdrs").len() + text(stored, "data").len();
                    batch.push(delivery);
                }
            }
            self.settle(&batch, progress, &mut verified, false).await?;
        }
        Ok(())
    }

    fn read_stored(&self, stored: &Value, deliveries: u64) -> Option<(u64, Delivery<'static>)> {
        let Consumer { stream, name, .. } = &self.consumer;
        let bytes = |field: &str| BASE64_STANDARD.decode(text(stored, field)).ok();
        let (sequence, time) = (stored["seq"].as_u64()?, text(stored, "time").parse().ok()?);
        let headers = message::parse_headers(&bytes("hdrs")?);
        let headers = headers
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect();
        let delivery = Delivery {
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
            ack_subject: format!("$JS.ACK.{stream}.{name}.1.{sequence}.{deliveries}.0.0").into(),
        };
        Some((sequence, delivery))
    }
}

fn text<'v>(stored: &'v Value, field: &str) -> &'v str {
    stored[field].as_str().unwrap_or_default()
}
