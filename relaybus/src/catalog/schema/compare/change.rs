//! The result of comparing two catalog snapshots: each change, its severity and who is affected.

use std::fmt;

/// The severity of a change to a catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// The change is compatible, and no action is needed.
    Compatible,
    /// The change is safe if you roll it out in the right order. The change's description explains what to watch for.
    Caution,
    /// The change breaks existing consumers, publishers or stored events.
    Breaking,
}

impl Severity {
    /// Returns the severity's name: `compatible`, `caution` or `breaking`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Compatible => "compatible",
            Self::Caution => "caution",
            Self::Breaking => "breaking",
        }
    }
}

/// The consumers or publishers that a change to a catalog affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Audience {
    /// Consumers that still use the old catalog and receive events from publishers that use the new one.
    DeployedConsumers,
    /// Consumers that use the new catalog and read events that were stored or sent before the change.
    StoredEvents,
    /// Publishers that still use the old catalog and send events to consumers that use the new one.
    DeployedPublishers,
    /// Publishers that will use future versions of the catalog.
    LaterPublishers,
}

impl Audience {
    /// Returns the audience's name: `deployed_consumers`, `stored_events`, `deployed_publishers` or `later_publishers`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::DeployedConsumers => "deployed_consumers",
            Self::StoredEvents => "stored_events",
            Self::DeployedPublishers => "deployed_publishers",
            Self::LaterPublishers => "later_publishers",
        }
    }
}

impl fmt::Display for Audience {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DeployedConsumers => "consumers already deployed that read new events",
            Self::StoredEvents => {
                "consumers of this version that read events stored before the change"
            }
            Self::DeployedPublishers => "publishers that are not upgraded",
            Self::LaterPublishers => "publishers of later versions",
        })
    }
}

/// One difference between two catalog snapshots, and who is affected by it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The severity of the change.
    pub severity: Severity,
    /// The event that changed, such as `OrderPlaced (order.placed.v1)`. Empty if the change applies to the whole
    /// catalog.
    pub event: String,
    /// A sentence that describes the change.
    pub what: String,
    /// Each group of consumers or publishers that the change affects, with a description of the effect on that group.
    pub affects: Vec<(Audience, String)>,
}

impl Change {
    pub(super) fn new(
        severity: Severity,
        event: &str,
        what: String,
        affects: &[(Audience, &str)],
    ) -> Self {
        let affects = affects.iter().map(|&(who, why)| (who, why.to_owned()));
        Self {
            severity,
            event: event.to_owned(),
            what,
            affects: affects.collect(),
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.severity.name())?;
        if !self.event.is_empty() {
            write!(f, "{}: ", self.event)?;
        }
        f.write_str(&self.what)?;
        for (audience, why) in &self.affects {
            write!(f, "\n    {audience}: {why}")?;
        }
        Ok(())
    }
}

/// The differences between two snapshots of a catalog, as returned by
/// [`CatalogSnapshot::compare`](super::super::CatalogSnapshot::compare).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Comparison {
    /// The changes, most severe first.
    pub changes: Vec<Change>,
}

impl Comparison {
    /// Returns `true` if at least one change is breaking.
    #[must_use]
    pub fn is_breaking(&self) -> bool {
        self.worst() == Some(Severity::Breaking)
    }

    /// Returns the highest severity among the changes, or `None` if nothing changed.
    #[must_use]
    pub fn worst(&self) -> Option<Severity> {
        self.changes.iter().map(|change| change.severity).max()
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, change) in self.changes.iter().enumerate() {
            let line_break = if index == 0 { "" } else { "\n" };
            write!(f, "{line_break}{change}")?;
        }
        Ok(())
    }
}
