//! The faults that are injected into the broker and the services. Publishing continues during each fault.

use std::time::{Duration, Instant};

use super::broker::{Broker, Result};
use super::plan::{LEDGER, PAYMENTS};
use super::run::{Run, WAIT_TIMEOUT, delay};

/// An outage outlasts both the send timeout and a consumer's session timeout.
const OUTAGE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) enum Harm {
    /// The broker accepts messages, but the connections are cut before its acknowledgements arrive.
    AnswersLost,
    KilledBeforeItsAcknowledgement(&'static str),
    Alarm,
    /// A rolling deployment replaces both processes of a service.
    Deployed(&'static str),
    /// The processes are killed and restarted one by one, seconds apart.
    Rebalances,
    Forbidden,
    /// The topic or queue is deleted. It is drained first, because its messages would be lost.
    DestinationDeleted(&'static str),
    BrokerFrozen,
    BrokerKilled,
}

pub(super) const ROUND: [Harm; 11] = [
    Harm::AnswersLost,
    Harm::KilledBeforeItsAcknowledgement(LEDGER),
    Harm::Deployed(PAYMENTS),
    Harm::Alarm,
    Harm::KilledBeforeItsAcknowledgement(PAYMENTS),
    Harm::Deployed(LEDGER),
    Harm::Forbidden,
    Harm::Rebalances,
    Harm::DestinationDeleted(LEDGER),
    Harm::BrokerFrozen,
    Harm::BrokerKilled,
];

impl<B: Broker> Run<B> {
    pub(super) async fn suffer(&mut self, harm: Harm, portion: i64) -> Result {
        match harm {
            Harm::AnswersLost => {
                self.broker.proxy().stall_answers();
                self.publish(portion).await?;
                delay(OUTAGE / 10).await;
                self.broker.proxy().cut();
                self.broker.proxy().resume();
            }
            Harm::KilledBeforeItsAcknowledgement(service) => {
                std::fs::write(self.site.trap(service), "")?;
                self.publish(portion).await?;
                self.replace_the_dead().await?;
            }
            Harm::Alarm => {
                self.broker.raise_alarm()?;
                self.publish(portion).await?;
                delay(OUTAGE / 2).await;
                self.broker.clear_alarm()?;
            }
            Harm::Deployed(service) => {
                self.publish(portion).await?;
                for (_, member) in self.members.iter_mut().filter(|(of, _)| *of == service) {
                    member.stop()?;
                    member.restart()?;
                }
            }
            Harm::Rebalances => {
                for member in 0..self.members.len() {
                    self.publish(portion / 4).await?;
                    self.members[member].1.restart()?;
                    delay(OUTAGE / 3).await;
                }
            }
            Harm::Forbidden => {
                self.broker.forbid()?;
                self.publish(portion).await?;
                delay(OUTAGE / 2).await;
                self.broker.allow()?;
            }
            Harm::DestinationDeleted(service) => {
                self.until_settled().await?;
                self.broker.delete(service).await?;
                // Give the consumers and producers time to notice the deletion.
                delay(OUTAGE / 2).await;
                self.publish(portion).await?;
                delay(OUTAGE / 2).await;
                self.broker.recreate(service).await?;
            }
            Harm::BrokerFrozen => {
                self.broker.process().freeze()?;
                self.publish(portion).await?;
                delay(OUTAGE).await;
                self.broker.process().thaw()?;
            }
            Harm::BrokerKilled => {
                self.broker.process().kill();
                self.publish(portion).await?;
                self.broker.restart()?;
            }
        }
        Ok(())
    }

    async fn replace_the_dead(&mut self) -> Result {
        let began = Instant::now();
        while began.elapsed() < WAIT_TIMEOUT {
            for (_, member) in &mut self.members {
                if !member.is_running() {
                    return Ok(member.restart()?);
                }
            }
            delay(Duration::from_millis(20)).await;
        }
        Err(self.failure("no member has stored a message").await?.into())
    }
}
