//! Collects the records of a finished test run: the journal, the publishers' transaction outcomes, and the database's
//! contents.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::time::Duration;

use relaybus::store::{DeliveryQuery, DeliveryStatus, EventPage, EventQuery, MAX_PAGE};
use relaybus::{BoxError, Envelope, RelayBus, observe::ErrorInfo};

use super::base::Tables;
use super::journal::{Line, Start, What, lines};
use super::operator::{CHORE, EFFECT, LITTER};
use super::plan::Plan;
use super::publisher::{Answer, answers, read_answers};
use super::verdict::{BOOKED, TALLIED};
use super::{Base, Settings, features, timers};
use crate::sim::features::{Features, is_erased, is_plaintext};

/// A transaction that a publisher began.
#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) label: String,
    pub(super) plan: Plan,
    pub(super) answer: Answer,
}

/// A dead letter.
#[derive(Clone, Debug)]
pub(super) struct Dead {
    pub(super) attempts: u32,
    pub(super) code: String,
}

/// All records of a test run, from which the guarantees are checked.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub(super) features: Features,
    pub(super) workers: usize,
    pub(super) journal: Vec<Line>,
    pub(super) transactions: Vec<Transaction>,
    /// The event name and key of each row in the application's table, in commit order per key.
    pub(super) rows: Vec<(String, Option<String>)>,
    /// The event name and key of each effect of the transactional handler, in commit order per key.
    pub(super) effects: Vec<(String, Option<String>)>,
    /// Events that the store has: event type and name.
    pub(super) stored: Vec<(String, String)>,
    /// The names of the events that the handlers with `batch` have published. They are not in `stored`.
    pub(super) tallied: Vec<String>,
    /// The writes of the handler of `Chore` events.
    pub(super) chore_effects: Vec<String>,
    /// The number of events without handlers that the purge failed to delete.
    pub(super) litter: usize,
    /// The records of timer changes and firings. They are not in `tallied`.
    pub(super) timers: Vec<String>,
    /// The ids of the events whose payloads were erased.
    pub(super) erased: HashSet<String>,
    /// The ids of the events whose payloads are readable in the store.
    pub(super) plaintext: Vec<String>,
    /// Dead letters by handler and event.
    pub(super) dead: HashMap<(String, String), Dead>,
    /// The name of each event, by event id.
    pub(super) names: HashMap<String, String>,
    /// The number of leftover rows in each table that should be empty.
    pub(super) left: Vec<(String, i64)>,
    /// `ok`, or what is wrong with the database.
    pub(super) integrity: String,
    /// The time limit for a takeover that no other fault delays, or `None` if it is not checked.
    pub(super) longest_takeover: Option<Duration>,
    /// See [`Base::longest_dead_session`].
    pub(super) longest_dead_session: Option<Duration>,
    pub(super) lease: Duration,
    /// See [`Base::CONFLICTS`].
    pub(super) conflicts: bool,
}

impl Evidence {
    pub(super) async fn collect<B: Base>(
        folder: &Path,
        settings: &Settings,
        publishers: u32,
    ) -> Result<Self, BoxError> {
        let mut evidence = Self {
            features: features(settings.seed),
            workers: usize::try_from(settings.workers)?,
            ..Self::default()
        };
        for line in lines(&folder.join("journal")) {
            // Skip lines that do not parse. A line that a kill truncated can happen to end with a dot, the end-of-line
            // marker.
            evidence.journal.extend(Line::parse(&line));
        }
        for publisher in 0..publishers {
            for (number, answer) in read_answers(&answers(folder, publisher))
                .into_iter()
                .enumerate()
            {
                let plan = Plan::of(settings.seed, publisher, u32::try_from(number)?);
                evidence.transactions.push(Transaction {
                    label: format!("{publisher}.{number}"),
                    plan,
                    answer,
                });
            }
        }
        for line in &evidence.journal {
            if let What::Start(start) = &line.what {
                evidence
                    .names
                    .insert(start.event.clone(), start.name.clone());
            }
        }
        let bus: RelayBus<B> = super::chaos::observer::<B>(folder, settings.seed).await?;
        evidence.read_dead(&bus).await?;
        evidence.read_events(&bus).await?;
        bus.stop().await?;
        let Tables {
            rows,
            effects,
            left,
            integrity,
        } = B::tables(folder).await?;
        evidence = Self {
            rows,
            effects,
            left,
            integrity,
            longest_takeover: B::MAX_TAKEOVER,
            lease: B::LEASE,
            conflicts: B::CONFLICTS,
            ..evidence
        };
        Ok(evidence)
    }

    async fn read_events<B: Base>(&mut self, bus: &RelayBus<B>) -> Result<(), BoxError> {
        let mut query: EventQuery = EventQuery::all().limit(MAX_PAGE);
        loop {
            let page: EventPage = bus.list_events(&query).await?;
            for event in page.events {
                match event.event_type.as_str() {
                    LITTER => self.litter += 1,
                    CHORE => {}
                    _ => self.add_event(bus, event)?,
                }
            }
            match page.next {
                Some(next) => query = query.after(next),
                None => return Ok(()),
            }
        }
    }

    fn add_event<B: Base>(&mut self, bus: &RelayBus<B>, event: Envelope) -> Result<(), BoxError> {
        let (id, kind): (String, String) = (event.id.to_string(), event.event_type.to_string());
        if is_plaintext(&event) {
            self.plaintext.push(id.clone());
        }
        let name: String = if kind == TALLIED {
            event.correlation_id.to_string()
        } else if is_erased(&event) {
            // The payload is erased, so take the event's name from the journal. It is missing there if no handler ran.
            self.erased.insert(id.clone());
            self.names.get(&id).cloned().unwrap_or(id)
        } else {
            let payload: serde_json::Value =
                serde_json::from_str(bus.unseal(event)?.payload.as_str())?;
            payload["name"].as_str().unwrap_or_default().to_owned()
        };
        match kind.as_str() {
            TALLIED if name.starts_with(EFFECT) => self.chore_effects.push(name),
            TALLIED if name.starts_with(timers::PREFIX) => self.timers.push(name),
            TALLIED => self.tallied.push(name),
            _ => self.stored.push((kind, name)),
        }
        Ok(())
    }

    async fn read_dead<B: Base>(&mut self, bus: &RelayBus<B>) -> Result<(), BoxError> {
        let mut query = DeliveryQuery::all().status(DeliveryStatus::Dead).limit(500);
        loop {
            let page = bus.list_deliveries(&query).await?;
            for delivery in page.deliveries {
                let info: ErrorInfo =
                    serde_json::from_str(delivery.last_error.as_deref().unwrap_or("{}"))?;
                let id = (
                    delivery.id.handler().as_str().to_owned(),
                    delivery.id.event_id().as_str().to_owned(),
                );
                self.dead.insert(
                    id,
                    Dead {
                        attempts: delivery.attempts,
                        code: info.code.unwrap_or_default(),
                    },
                );
            }
            match page.next {
                Some(next) => query.after = Some(next),
                None => break,
            }
        }
        Ok(())
    }

    /// The names of the events that a handler has dead-lettered.
    pub(super) fn dead_names(&self, handler: &str) -> HashSet<&str> {
        let own = self.dead.keys().filter(|(of, _)| of == handler);
        own.filter_map(|(_, event)| self.names.get(event))
            .map(String::as_str)
            .collect()
    }

    /// The starts of a handler, in the order of the journal, each with the number of its line.
    pub(super) fn starts<'a>(
        &'a self,
        handler: &'a str,
    ) -> impl Iterator<Item = (usize, &'a Line, &'a Start)> {
        self.journal
            .iter()
            .enumerate()
            .filter_map(move |(number, line)| match &line.what {
                What::Start(start) if start.handler == handler => Some((number, line, start)),
                _ => None,
            })
    }

    /// The names of the committed events: those with a row in the application's table, and the stored events of
    /// detached publishes.
    pub(super) fn committed(&self) -> HashSet<&str> {
        let rows = self.rows.iter().map(|(name, _)| name.as_str());
        let published = self.stored.iter().filter(|(kind, _)| kind != BOOKED);
        let stored: HashSet<&str> = published.map(|(_, name)| name.as_str()).collect();
        let detached = self
            .transactions
            .iter()
            .filter(|transaction| !transaction.plan.has_rows());
        let detached = detached
            .flat_map(|transaction| transaction.plan.kept())
            .map(|event| event.name.as_str());
        rows.chain(detached.filter(|name| stored.contains(name)))
            .collect()
    }

    /// Formats the last 40 journal lines that match `concerns`, for a failure report.
    pub(super) fn story(&self, concerns: impl Fn(usize, &Line) -> bool) -> String {
        let told = self
            .journal
            .iter()
            .enumerate()
            .filter(|(number, line)| concerns(*number, line));
        let all: Vec<String> = told.map(|(_, line)| format!("    {line}")).collect();
        let skipped = all.len().saturating_sub(40);
        let head = if skipped > 0 {
            format!("    .. {skipped} lines before\n")
        } else {
            String::new()
        };
        head + &all[skipped..].join("\n")
    }
}
