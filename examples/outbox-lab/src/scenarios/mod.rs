//! The six scenarios, one per file. Each scenario starts with empty tables and an empty broker.

mod lost_acknowledgements;
mod ordering;
mod outbox;
mod publish_then_save;
mod save_then_publish;
mod two_relays;

use crate::Result;
use crate::lab::Lab;
use crate::report::Report;

/// One scenario of the lab.
#[derive(Clone, Copy, Debug)]
pub enum Scenario {
    /// A dual write loses an event.
    SaveThenPublish,
    /// A dual write announces an order that does not exist.
    PublishThenSave,
    /// The order and its event commit together.
    Outbox,
    /// The relay sends duplicates, and the inbox discards them.
    LostAcknowledgements,
    /// A failed send blocks only the later events of the same order.
    Ordering,
    /// Two relays share one outbox.
    TwoRelays,
}

impl Scenario {
    /// All scenarios, in the order in which the lab runs them.
    pub const ALL: [Self; 6] = [
        Self::SaveThenPublish,
        Self::PublishThenSave,
        Self::Outbox,
        Self::LostAcknowledgements,
        Self::Ordering,
        Self::TwoRelays,
    ];

    /// Returns the scenario's heading.
    #[must_use]
    pub fn title(self) -> &'static str {
        match self {
            Self::SaveThenPublish => "Save, then publish",
            Self::PublishThenSave => "Publish, then save",
            Self::Outbox => "The outbox",
            Self::LostAcknowledgements => "An outage and lost acknowledgements",
            Self::Ordering => "The order of events",
            Self::TwoRelays => "Two relays at once",
        }
    }

    /// Runs the scenario, which is possible once per lab, and stops its services.
    ///
    /// # Errors
    /// Fails if the database fails. A result that differs from the expected one is not an error: see
    /// [`Report::differences`].
    pub async fn run(self, lab: &mut Lab) -> Result<Report> {
        let report: Report = match self {
            Self::SaveThenPublish => save_then_publish::run(lab).await?,
            Self::PublishThenSave => publish_then_save::run(lab).await?,
            Self::Outbox => outbox::run(lab).await?,
            Self::LostAcknowledgements => lost_acknowledgements::run(lab).await?,
            Self::Ordering => ordering::run(lab).await?,
            Self::TwoRelays => two_relays::run(lab).await?,
        };
        lab.stop_services().await?;
        Ok(report)
    }
}
