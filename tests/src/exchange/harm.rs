//! What is done to the broker and the services. More events are published while it lasts.

use std::time::{Duration, Instant};

use super::broker::{Broker, Result};
use super::plan::{LEDGER, PAYMENTS};
use super::run::{PATIENCE, Run, pause};

/// Longer than a send waits, and than a member may be silent.
const OUTAGE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) enum Harm {
    /// The broker takes what is sent, and the connections are cut before anybody learns of it.
    AnswersLost,
    KilledBeforeItsAcknowledgement(&'static str),
    Alarm,
    /// Both members of a service stop, one after the other, and others join.
    Deployed(&'static str),
    /// Each member is killed and comes back, seconds after the other.
    Rebalances,
    Forbidden,
    /// With nothing in it: what a deleted topic or queue had is lost.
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
                pause(OUTAGE / 10).await;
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
                pause(OUTAGE / 2).await;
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
                    pause(OUTAGE / 3).await;
                }
            }
            Harm::Forbidden => {
                self.broker.forbid()?;
                self.publish(portion).await?;
                pause(OUTAGE / 2).await;
                self.broker.allow()?;
            }
            Harm::DestinationDeleted(service) => {
                self.until_settled().await?;
                self.broker.delete(service).await?;
                // Its consumers and producers hear of it meanwhile.
                pause(OUTAGE / 2).await;
                self.publish(portion).await?;
                pause(OUTAGE / 2).await;
                self.broker.recreate(service).await?;
            }
            Harm::BrokerFrozen => {
                self.broker.process().freeze()?;
                self.publish(portion).await?;
                pause(OUTAGE).await;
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
        while began.elapsed() < PATIENCE {
            for (_, member) in &mut self.members {
                if !member.is_running() {
                    return Ok(member.restart()?);
                }
            }
            pause(Duration::from_millis(20)).await;
        }
        Err(self.failure("no member has stored a message").await?.into())
    }
}
