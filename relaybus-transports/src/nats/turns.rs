//! Decides whether a member reads its destination or stands by.

use std::time::Duration;

use relaybus::Result;
use tokio::time::Instant;

use super::consumer::{Consumer, Progress};
use super::reader::{POLL_INTERVAL, Reader};
use crate::shared::background::{now, pause};
use crate::shared::backoff::Backoff;

/// How long messages stay unacknowledged before a standby stores them. A shorter delay makes the standbys repeat the
/// work of a member whose database is merely slow.
const TAKEOVER_DELAY: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Role {
    is_active: bool,
    /// The consumer's last known progress, and since when it has been unchanged.
    seen: Option<(Progress, Instant)>,
    /// The earliest message that was redelivered although the ack floor had passed it, which a 2.10 cluster can do
    /// after a crash. It stays unacknowledged unless catching up starts there.
    below_floor: Option<u64>,
}

impl Role {
    fn update(&mut self, progress: &Progress, is_pulled: bool) {
        if progress.unacknowledged == 0 {
            self.below_floor = None;
        }
        let has_moved = self.seen.take_if(|(seen, _)| seen != progress).is_some();
        let (_, since) = self.seen.get_or_insert((progress.clone(), now()));
        self.is_active = match progress.unacknowledged {
            0 => !is_pulled && (self.is_active || !has_moved),
            _ => self.is_active || now() - *since > TAKEOVER_DELAY,
        };
    }
}

impl Reader {
    pub(super) async fn run(mut self) {
        let (closing, mut role) = (self.connection.closing.clone(), Role::default());
        while !closing.is_cancelled() {
            let turn = self.turn(&mut role).await;
            if !closing.is_cancelled() {
                self.report(turn.as_ref().err());
            }
            if turn.is_err() || !role.is_active {
                let wait = Backoff::new(POLL_INTERVAL, POLL_INTERVAL).next_wait();
                closing.run_until_cancelled(pause(wait)).await;
            }
        }
    }

    /// Polls the consumer once, and reads unless another member does.
    async fn turn(&mut self, role: &mut Role) -> Result<()> {
        let Some((mut progress, is_pulled)) = self.consumer.progress(&self.connection).await?
        else {
            let Consumer { group, subject, .. } = &self.consumer;
            self.consumer = Consumer::declare(&self.connection, group, subject).await?;
            return Ok(());
        };
        role.update(&progress, is_pulled);
        let mut caught_up = Ok(());
        if role.is_active && progress.unacknowledged > 0 {
            // A failure does not prevent the pull. After a crash, the leader of a 2.10 cluster can ignore the
            // acknowledgements of messages until it has delivered them again.
            caught_up = self.catch_up(&progress, role.below_floor).await;
            if let Err(error) = &caught_up {
                self.report(Some(error));
            }
            match self.consumer.progress(&self.connection).await? {
                Some((after, _)) if after.deliveries == progress.deliveries => progress = after,
                // Another member has caught up first, or the consumer was deleted.
                _ => role.is_active = false,
            }
        }
        if role.is_active && !self.connection.closing.is_cancelled() {
            role.is_active = self.pull(&progress, &mut role.below_floor).await?;
        }
        caught_up
    }
}
