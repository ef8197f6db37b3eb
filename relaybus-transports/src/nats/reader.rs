//! One member's reader of one destination, and the rules that keep the stream's order.
//!
//! 1. A reader acknowledges a message only after storing or dead-lettering it (`settle`).
//! 2. It starts to store pulled messages only when the consumer has no unacknowledged message (`pull`).
//! 3. It continues while each message is a first delivery that directly follows the previous delivery (`pull`).
//! 4. Otherwise it reads the unacknowledged range from the stream, in order (`catch_up`).
//!
//! Every batch therefore starts at or before the first unstored message, and has no gaps. The inbox drops duplicates,
//! so first copies are stored in order even when several members read at once. They take `turns` only to save work.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_nats::Subject;
use relaybus::__private::Escaped;
use relaybus::Error;
use relaybus::codec::Message;
use relaybus::transport::Inbox;

use super::connection::Connection;
use super::consumer::Consumer;
use crate::shared::background::lock;

/// One batch arrives while another is stored, and a consumer allows 1,000 unacknowledged messages by default.
pub(super) const BATCH_SIZE: usize = 500;
pub(super) const BATCH_BYTES: usize = 4 << 20;
/// A standby polls the consumer after between half of this time and all of it.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Why a destination is not being received.
pub(super) type Problem = Arc<Mutex<Option<String>>>;

pub(super) struct Reader {
    pub(super) connection: Arc<Connection>,
    pub(super) consumer: Consumer,
    pub(super) inbox: Inbox,
    pub(super) problem: Problem,
}

/// A message of the stream, and the subject that acknowledges it.
pub(super) struct Delivery<'m> {
    pub(super) message: Message<'m>,
    pub(super) ack_subject: Subject,
}

impl Reader {
    /// Records the outcome of a step. Of consecutive failures, only the first is logged.
    pub(super) fn report(&self, error: Option<&Error>) {
        let subject = &self.consumer.subject;
        let problem = error.map(|error| format!("cannot receive `{subject}`: {error}"));
        let before = std::mem::replace(&mut *lock(&self.problem), problem);
        match (before, error) {
            (None, Some(error)) => {
                tracing::warn!(subject = %Escaped(subject), error = %Escaped(error), "cannot receive from NATS: retrying");
            }
            (Some(_), None) => {
                tracing::info!(subject = %Escaped(subject), "receiving from NATS again")
            }
            _ => {}
        }
    }
}
