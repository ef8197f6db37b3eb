//! Decides whether a member reads its destination or stands by.

use std::time::Duration;

use relaybus::Result;
use tokio::time::Instant;

use super::consumer::Progress;
use super::reader::{POLL_INTERVAL, Reader};
use crate::shared::background::{now, sleep};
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
            if turn.is_err() || !role.is_active && !closing.is_cancelled() {
                self.position.is_verified = false;
                let wait = Backoff::new(POLL_INTERVAL, POLL_INTERVAL).next_wait();
                closing.run_until_cancelled(sleep(wait)).await;
            }
        }
        self.record_at_close().await;
    }

    /// Polls the consumer once, and reads unless another member does.
    async fn turn(&mut self, role: &mut Role) -> Result<()> {
        self.return_to_former_stream().await?;
        // The old stream is finished only if it is drained after the move.
        let has_moved = self.routing.has_moved;
        let Some(mut state) = self.consumer.state(&self.connection).await? else {
            return self.declare_again(false).await;
        };
        role.update(&state.progress, state.is_pulled);
        let (began, mut may_pull) = (now(), true);
        if role.is_active && self.position.is_due() {
            let stream = self.connection.stream(&self.consumer.stream).await?;
            self.check_routing(Some(&stream)).await;
            may_pull = self.reconcile(&state, &stream).await?;
            if may_pull && now() - began > POLL_INTERVAL {
                // The consumer's state is out of date.
                return Ok(());
            }
        } else if !role.is_active {
            self.check_routing(None).await;
        }
        if role.is_active && has_moved && state.is_drained() {
            return self.declare_again(true).await;
        }
        let mut caught_up = Ok(());
        if role.is_active && state.progress.unacknowledged > 0 {
            // A failure does not prevent the pull. After a crash, the leader of a 2.10 cluster can ignore the
            // acknowledgements of messages until it has delivered them again.
            caught_up = self.catch_up(&state.progress, role.below_floor).await;
            if let Err(error) = &caught_up {
                self.report(Some(error));
            }
            match self.consumer.state(&self.connection).await? {
                Some(after) if after.progress.deliveries == state.progress.deliveries => {
                    state = after
                }
                // Another member has caught up first, or the consumer was deleted.
                _ => role.is_active = false,
            }
        }
        role.is_active &= may_pull;
        if role.is_active && !self.connection.closing.is_cancelled() {
            role.is_active = self.pull(&state, &mut role.below_floor).await?;
        }
        caught_up
    }
}
