//! One member's reader of one destination, and the rules that keep the stream's order.
//!
//! 1. A reader acknowledges a message only after storing or dead-lettering it (`settle`).
//! 2. It starts to store pulled messages only when the consumer has no unacknowledged message (`pull`).
//! 3. It continues while each message is a first delivery that directly follows the previous delivery (`pull`).
//! 4. Otherwise it reads the unacknowledged range from the stream, in order (`catch_up`).
//!
//! Every batch therefore starts at or before the first unstored message, and has no gaps. The inbox drops duplicates,
//! so first copies are stored in order even when several members read at once. They take `turns` only to save work.
//! `position` covers a consumer, a stream or a database that has lost its state.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_nats::Subject;
use relaybus::__private::Escaped;
use relaybus::Error;
use relaybus::codec::Message;
use relaybus::transport::Inbox;

use super::connection::Connection;
use super::consumer::Consumer;
use super::position::Position;
use super::stream_checks::Routing;
use crate::shared::background::lock;
use crate::shared::loss::Loss;

/// One batch arrives while another is stored, and a consumer allows 1,000 unacknowledged messages by default.
pub(super) const BATCH_SIZE: usize = 500;
pub(super) const BATCH_BYTES: usize = 4 << 20;
/// A standby polls the consumer after between half of this time and all of it.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The problems of one destination.
#[derive(Default)]
pub(super) struct Status {
    /// Why the reader's last step failed.
    pub(super) failure: Option<String>,
    /// Why new messages would not arrive.
    pub(super) misrouting: Option<String>,
    /// Why the stream could lose messages.
    risk: Option<String>,
    pub(super) loss: Loss,
}

impl Status {
    pub(super) fn is_receiving(&self) -> bool {
        self.failure.is_none() && self.misrouting.is_none()
    }

    pub(super) fn problems(&self) -> Vec<String> {
        let loss: Option<String> = self.loss.problem();
        let stoppage = self.failure.as_ref().or(self.misrouting.as_ref());
        let problems = [stoppage, self.risk.as_ref(), loss.as_ref()];
        problems.into_iter().flatten().cloned().collect()
    }
}

pub(super) struct Reader {
    pub(super) connection: Arc<Connection>,
    pub(super) consumer: Consumer,
    pub(super) inbox: Inbox,
    pub(super) status: Arc<Mutex<Status>>,
    pub(super) position: Position,
    pub(super) routing: Routing,
    /// The domain and account of the latest delivery's acknowledgement subject, each with a dot after it. It is empty in
    /// the first format, which the server also accepts.
    pub(super) ack_site: Mutex<String>,
}

/// A message of the stream, and the subject that acknowledges it.
pub(super) struct Delivery<'m> {
    pub(super) message: Message<'m>,
    pub(super) ack_subject: Subject,
}

impl Delivery<'_> {
    pub(super) fn sequence(&self) -> u64 {
        (self.message.position).map_or(0, |at| at.offset.cast_unsigned())
    }
}

impl Reader {
    pub(super) fn new(connection: Arc<Connection>, consumer: Consumer, inbox: Inbox) -> Self {
        Self {
            connection,
            consumer,
            inbox,
            status: Arc::default(),
            position: Position::default(),
            routing: Routing::new(),
            ack_site: Mutex::default(),
        }
    }

    /// Records the outcome of a check of the stream's settings, and logs each new finding.
    pub(super) fn report_settings(&self, misrouting: Option<Error>, risk: Option<Error>) {
        let (subject, status) = (&self.consumer.subject, &mut *lock(&self.status));
        let misrouting = misrouting.map(|error| format!("cannot receive `{subject}`: {error}"));
        let risk = risk.map(|error| error.to_string());
        for (known, found) in [
            (&mut status.misrouting, misrouting),
            (&mut status.risk, risk),
        ] {
            if let Some(problem) = found.as_ref().filter(|_| *known != found) {
                tracing::warn!("{problem}", problem = Escaped(problem));
            }
            *known = found;
        }
    }

    /// Records the outcome of a step. Of consecutive failures, only the first is logged.
    pub(super) fn report(&self, error: Option<&Error>) {
        let subject = &self.consumer.subject;
        let problem = error.map(|error| format!("cannot receive `{subject}`: {error}"));
        let before = std::mem::replace(&mut lock(&self.status).failure, problem);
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
