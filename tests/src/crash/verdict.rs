//! Checks the records of a test run against the bus's guarantees.
//!
//! A *late start* is a start under a superseded claim: the process froze between checking its lease and calling the
//! handler. Late starts are counted and must have no effect. The checks of order and attempts ignore them.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::time::Duration;

use super::combined::{ATTEMPTS, LIMITED, batched};
use super::evidence::{Evidence, Transaction};
use super::faults::Harm;
use super::handlers::POISON_STARTS;
use super::journal::{Line, Start, What};
use super::plan::Kind;
use super::publisher::Answer;
use super::sessions_of;

/// The type of the events that the transactional handler publishes.
pub(super) const BOOKED: &str = "crash.booked.v1";
/// The type of the events that the handlers with `batch` publish.
pub(super) const TALLIED: &str = "crash.tallied.v1";
/// The handlers of `Moved` that write only to the journal.
const PLAIN: [&str; 4] = ["note", "flaky", "refuse", "replay"];
/// Each handler, and whether it waits for a completion to be durable before it starts the key's next event.
const HANDLERS: [(&str, bool); 7] = [
    ("ledger", true),
    ("audit", true),
    ("note", true),
    ("flaky", true),
    ("refuse", true),
    ("poison", true),
    ("replay", false),
];

/// The statistics of a test run.
#[derive(Clone, Debug, Default)]
pub(super) struct Figures {
    transactions: usize,
    in_doubt: usize,
    events: usize,
    deliveries: usize,
    repeated: usize,
    late: usize,
    dead: usize,
    errors: usize,
    /// The sorted times in milliseconds from a worker's death to the restart of its interrupted deliveries.
    takeovers: Vec<u64>,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            transactions,
            in_doubt,
            events,
            deliveries,
            repeated,
            late,
            dead,
            errors,
            takeovers,
        } = self;
        let at = |percent: usize| {
            takeovers
                .get(takeovers.len().saturating_sub(1) * percent / 100)
                .copied()
                .unwrap_or(0)
        };
        write!(
            f,
            "{transactions} transactions ({in_doubt} in doubt), {events} events, {deliveries} deliveries, {repeated} repeated after harm, \
             {late} late starts, {dead} dead letters, {errors} errors reported; takeover of {} deliveries after {} / {} / {} ms \
             (half, 90 %, longest; where nothing else was in the way)",
            takeovers.len(),
            at(50),
            at(90),
            at(100)
        )
    }
}

/// Runs every check, and returns the violations and the statistics.
pub(super) fn judge(evidence: &Evidence) -> (Vec<String>, Figures) {
    let mut judge = Judge::new(evidence);
    judge.file();
    judge.transactions();
    judge.effects();
    judge.batches();
    judge.deliveries();
    judge.dead_letters();
    judge.healthy_dead_letters();
    judge.order(LIMITED, true);
    for (handler, strict) in HANDLERS {
        judge.order(handler, strict);
        judge.claims(handler, strict);
    }
    judge.figures.errors = evidence
        .journal
        .iter()
        .filter(|line| matches!(line.what, What::Error { .. }))
        .count();
    judge.figures.dead = evidence.dead.len();
    judge.figures.takeovers.sort_unstable();
    judge.takeovers();
    judge.dead_sessions();
    (judge.faults, judge.figures)
}

struct Judge<'a> {
    evidence: &'a Evidence,
    faults: Vec<String>,
    figures: Figures,
    committed: HashSet<&'a str>,
    /// The names of the committed ordinary events. `poison` has the poison events, each with whether it crashes its
    /// worker.
    moved: Vec<&'a str>,
    poison: Vec<(&'a str, bool)>,
    refused: HashSet<&'a str>,
    /// The position of each event in the store, by whether its type is [`BOOKED`] and by its name.
    positions: HashMap<(bool, &'a str), usize>,
    harm: Harm,
}

impl<'a> Judge<'a> {
    fn new(evidence: &'a Evidence) -> Self {
        let committed = evidence.committed();
        let (mut moved, mut poison, mut refused) = (Vec::new(), Vec::new(), HashSet::new());
        for transaction in &evidence.transactions {
            for event in transaction
                .plan
                .kept()
                .filter(|event| committed.contains(event.name.as_str()))
            {
                if transaction.plan.kind == Kind::Poison {
                    poison.push((event.name.as_str(), event.name.ends_with(".0")));
                } else {
                    moved.push(event.name.as_str());
                    if event.refused {
                        refused.insert(event.name.as_str());
                    }
                }
            }
        }
        let events = evidence
            .stored
            .iter()
            .map(|(kind, name)| (kind == BOOKED, name.as_str()));
        let harm = Harm::of(&evidence.journal);
        let figures = Figures {
            transactions: evidence.transactions.len(),
            events: evidence.stored.len(),
            ..Figures::default()
        };
        Self {
            evidence,
            faults: Vec::new(),
            figures,
            committed,
            moved,
            poison,
            refused,
            positions: events.zip(0..).collect(),
            harm,
        }
    }

    fn fault(&mut self, what: String) {
        self.faults.push(what);
    }

    fn fault_of(&mut self, what: &str, name: &str) {
        let names = &self.evidence.names;
        let story = self.evidence.story(|_, line| {
            line.event()
                .is_some_and(|event| names.get(event).is_some_and(|n| n == name))
        });
        self.fault(format!("{what}: `{name}`\n{story}"));
    }

    fn file(&mut self) {
        if self.evidence.integrity != "ok" {
            self.fault(format!(
                "the database is damaged: {}",
                self.evidence.integrity
            ));
        }
        if let (true, Some(id)) = (
            self.evidence.features.sealing,
            self.evidence.plaintext.first(),
        ) {
            self.fault(format!("the payload of `{id}` is stored as plaintext"));
        }
        for (table, count) in &self.evidence.left {
            if *count != 0 {
                self.fault(format!("{count} rows are left in `{table}`"));
            }
        }
    }

    /// Whether another fault between two journal lines may have delayed a takeover by `process`.
    fn delayed(&self, from: usize, to: usize, process: u32) -> bool {
        match self.evidence.longest_takeover {
            Some(_) => {
                self.harm.restarted(from, to) || self.harm.between(process, from, to).is_some()
            }
            // A frozen process may hold SQLite's write lock, which blocks all others.
            None => self.harm.anybody_stopped(from, to),
        }
    }

    /// The time from the fault at journal line `from` until `restart` at line `to`. If the new owner started older events
    /// meanwhile, the delivery was queued behind them, and the time counts from the last of those starts. A backlog can
    /// thus hide a late takeover from this measurement, but not from [`Self::dead_sessions`].
    fn takeover_micros(&self, from: usize, to: usize, restart: &Start) -> u64 {
        let journal = &self.evidence.journal;
        let position = |start: &Start| {
            self.positions
                .get(&(start.handler == "audit", start.name.as_str()))
                .copied()
        };
        let is_ahead = |line: &&Line| {
            line.process == journal[to].process
                && matches!(&line.what, What::Start(start) if position(start) < position(restart))
        };
        let since = journal[from..to]
            .iter()
            .rfind(is_ahead)
            .unwrap_or(&journal[from]);
        journal[to].micros.saturating_sub(since.micros)
    }

    /// Checks only the median takeover time, because a new owner may itself be killed or busy before it starts a
    /// delivery.
    fn takeovers(&mut self) {
        let takeovers = &self.figures.takeovers;
        let most = takeovers
            .get(takeovers.len() / 2)
            .map(|millis| Duration::from_millis(*millis));
        if let (Some(most), Some(limit)) = (most, self.evidence.longest_takeover)
            && most > limit
        {
            self.fault(format!(
                "half of the takeovers took longer than {limit:?}, up to {most:?} and more"
            ));
        }
    }

    /// Checks that the workers removed every dead session in time.
    fn dead_sessions(&mut self) {
        let evidence = self.evidence;
        match evidence.longest_dead_session.zip(evidence.longest_takeover) {
            Some((Duration::ZERO, _)) => self.fault("no session was observed".to_owned()),
            Some((longest, limit)) if longest > limit => self.fault(format!(
                "a session still existed {longest:?} after its last renewal, but the limit is {limit:?}"
            )),
            _ => {}
        }
    }

    /// Checks that acknowledged transactions are stored, rolled-back ones are not, and those in doubt are stored
    /// completely or not at all.
    fn transactions(&mut self) {
        let mut stored: HashMap<&str, usize> = HashMap::new();
        for (_, name) in self
            .evidence
            .stored
            .iter()
            .filter(|(kind, _)| kind != BOOKED)
        {
            *stored.entry(name).or_default() += 1;
        }
        let rows: HashSet<&str> = self
            .evidence
            .rows
            .iter()
            .map(|(name, _)| name.as_str())
            .collect();
        let mut known = HashSet::new();
        for Transaction {
            label,
            plan,
            answer,
        } in &self.evidence.transactions
        {
            self.figures.in_doubt += usize::from(*answer == Answer::Doubt);
            let kept: Vec<&str> = plan.kept().map(|event| event.name.as_str()).collect();
            known.extend(kept.iter().copied());
            let there = kept
                .iter()
                .filter(|name| stored.contains_key(*name))
                .count();
            let fits = match answer {
                Answer::Committed => there == kept.len(),
                Answer::RolledBack => there == 0,
                Answer::Doubt => there == 0 || there == kept.len(),
            };
            if !fits {
                let kind = &plan.kind;
                self.fault(format!(
                    "transaction {label} ({kind:?}, {answer:?}): {there} of its {} events are stored",
                    kept.len()
                ));
            }
            if plan.has_rows()
                && kept
                    .iter()
                    .any(|name| stored.contains_key(name) != rows.contains(name))
            {
                self.fault(format!(
                    "transaction {label}: its rows and its events differ"
                ));
            }
        }
        let mut wrong: Vec<(&str, usize)> = stored
            .into_iter()
            .filter(|(name, times)| *times != 1 || !known.contains(name))
            .collect();
        wrong.sort_unstable();
        for (name, times) in wrong {
            self.fault(format!(
                "`{name}` is stored {times} times, planned: {}",
                known.contains(name)
            ));
        }
    }

    /// Checks that each transactional effect, and the event published with it, exists exactly once.
    fn effects(&mut self) {
        let mut effects: HashMap<&str, usize> = HashMap::new();
        for (name, _) in &self.evidence.effects {
            *effects.entry(name).or_default() += 1;
        }
        let mut booked: HashMap<&str, usize> = HashMap::new();
        for (_, name) in self
            .evidence
            .stored
            .iter()
            .filter(|(kind, _)| kind == BOOKED)
        {
            *booked.entry(name).or_default() += 1;
        }
        for name in self.moved.clone() {
            let (effect, followed) = (
                effects.remove(name).unwrap_or(0),
                booked.remove(name).unwrap_or(0),
            );
            if (effect, followed) != (1, 1) {
                self.fault_of(
                    &format!(
                        "{effect} effects and {followed} events that followed, expected one each"
                    ),
                    name,
                );
            }
        }
        for name in effects.keys().chain(booked.keys()) {
            self.fault(format!("an effect of `{name}`, which was never committed"));
        }
    }

    /// Each handler with `batch` has committed exactly one effect for each committed event, unless it is a dead letter.
    fn batches(&mut self) {
        let mut surplus: HashMap<String, i64> = HashMap::new();
        for name in &self.evidence.tallied {
            *surplus.entry(name.clone()).or_default() += 1;
        }
        for handler in batched(self.evidence.features) {
            let dead: HashSet<&str> = self.evidence.dead_names(handler);
            for name in self.moved.iter().filter(|name| !dead.contains(*name)) {
                *surplus.entry(format!("{handler}/{name}")).or_default() -= 1;
            }
        }
        for (name, count) in surplus.into_iter().filter(|(_, count)| *count != 0) {
            self.fault(format!(
                "the batched effects of `{name}` differ from the expected by {count}"
            ));
        }
    }

    /// Each committed event was handled by each of its handlers, and nothing else was.
    fn deliveries(&mut self) {
        let mut done: HashSet<(&str, &str)> = HashSet::new();
        let mut strangers = Vec::new();
        for line in &self.evidence.journal {
            match &line.what {
                What::Ok { handler, event } => {
                    let name = self.evidence.names.get(event).map_or("", String::as_str);
                    done.insert((handler, name));
                }
                What::Start(start) if !self.committed.contains(start.name.as_str()) => {
                    strangers.push(start.name.as_str())
                }
                _ => {}
            }
        }
        for name in strangers {
            self.fault_of("a handler ran for an event that was never committed", name);
        }
        let mut excused: HashSet<&str> = self.evidence.dead_names(LIMITED);
        if self.evidence.features.backfill {
            // A backfill skips erased events.
            let erased = self.evidence.erased.iter();
            excused.extend(
                erased
                    .filter_map(|id| self.evidence.names.get(id))
                    .map(String::as_str),
            );
        }
        let limited = self.moved.iter().filter(|name| !excused.contains(*name));
        let mut missing: Vec<(&str, &str)> = limited.map(|name| (LIMITED, *name)).collect();
        for name in &self.moved {
            let planned_dead = self.refused.contains(name);
            missing.extend(
                PLAIN
                    .iter()
                    .filter(|handler| !(planned_dead && **handler == "refuse"))
                    .map(|handler| (*handler, *name)),
            );
            missing.push(("audit", name));
        }
        missing.extend(
            self.poison
                .iter()
                .filter(|(_, deadly)| !deadly)
                .map(|(name, _)| ("poison", *name)),
        );
        self.figures.deliveries = missing.len() + self.moved.len() + self.evidence.dead.len();
        missing.retain(|delivery| !done.contains(delivery));
        for (handler, name) in missing {
            self.fault_of(&format!("handler `{handler}` never succeeded"), name);
        }
    }

    /// Checks that exactly the planned deliveries were dead-lettered, with the expected error code and attempt count.
    fn dead_letters(&mut self) {
        let mut last: HashMap<(&str, &str), u32> = HashMap::new();
        let mut runs: HashMap<(&str, &str), u32> = HashMap::new();
        for (number, line) in self.evidence.journal.iter().enumerate() {
            if let What::Start(start) = &line.what {
                let id = (start.handler.as_str(), start.event.as_str());
                let attempt = last.entry(id).or_default();
                *attempt = (*attempt).max(start.attempt);
                *runs.entry(id).or_default() += u32::from(!self.isolation_timed_out(number, start));
            }
        }
        let mut planned: HashSet<(&str, &str)> =
            self.refused.iter().map(|name| ("refuse", *name)).collect();
        planned.extend(
            self.poison
                .iter()
                .filter(|(_, deadly)| *deadly)
                .map(|(name, _)| ("poison", *name)),
        );
        for ((handler, event), dead) in &self.evidence.dead {
            if self.has_low_limit(handler) {
                continue;
            }
            let id = (handler.as_str(), event.as_str());
            let name = self.evidence.names.get(event).map_or("", String::as_str);
            let expected = match handler.as_str() {
                _ if !planned.remove(&(handler.as_str(), name)) => None,
                "refuse" => Some((
                    "RELAYBUS_NON_RETRYABLE",
                    last.get(&id).copied().unwrap_or(0),
                )),
                // If a session ends after claiming an exhausted delivery but before dead-lettering it, one more attempt
                // is counted.
                _ => Some((
                    "RELAYBUS_ATTEMPTS_EXHAUSTED",
                    dead.attempts.clamp(POISON_STARTS, POISON_STARTS + 3),
                )),
            };
            if expected != Some((dead.code.as_str(), dead.attempts)) {
                self.fault_of(
                    &format!("a dead letter of `{handler}`: {dead:?}, expected {expected:?}"),
                    name,
                );
            }
            if handler == "poison" && runs.get(&id).is_some_and(|runs| *runs > POISON_STARTS) {
                self.fault_of("a poison event ran more often than its attempts", name);
            }
        }
        for (handler, name) in planned {
            self.fault_of(&format!("not in the dead letters of `{handler}`"), name);
        }
    }

    /// Whether the start at journal line `number` is a poison message's last attempt that ran beside other handlers,
    /// because they had not finished within one lease. A crash during such an attempt does not count.
    fn isolation_timed_out(&self, number: usize, start: &Start) -> bool {
        if start.handler != "poison" || start.attempt != POISON_STARTS {
            return false;
        }
        let journal = &self.evidence.journal;
        let started = &journal[number];
        let isolates =
            |line: &&Line| line.process == started.process && line.what == What::Isolates;
        // The journal does not say which dispatcher waits. Once a wait has timed out, another dispatcher can begin one.
        let waits = journal[..number].iter().rev().filter(isolates);
        waits
            .take(sessions_of(started.process).into())
            .any(|began| {
                // Accept 3/4 of a lease, because the journal may record the start of the wait late.
                Duration::from_micros(started.micros.saturating_sub(began.micros))
                    >= self.evidence.lease * 3 / 4
            })
    }

    /// Whether the process of journal line `number` was frozen less than a lease earlier, so that a call at that line may
    /// belong to a session that has been taken over.
    fn follows_a_freeze(&self, number: usize) -> bool {
        let journal = &self.evidence.journal;
        let Line {
            process, micros, ..
        } = journal[number];
        let is_recent = |line: &&Line| {
            Duration::from_micros(micros.saturating_sub(line.micros)) < self.evidence.lease
        };
        let mut recent = journal[..number].iter().rev().take_while(is_recent);
        recent.any(|line| line.process == process && line.what == What::Continue)
    }

    fn has_low_limit(&self, handler: &str) -> bool {
        handler == LIMITED || batched(self.evidence.features).contains(&handler)
    }

    /// Checks that healthy events are dead-lettered only because of injected faults. A delivery's last attempt runs
    /// alone, so each fault can cause at most one such dead letter per worker.
    fn healthy_dead_letters(&mut self) {
        let evidence: &Evidence = self.evidence;
        let mut count: usize = 0;
        for ((handler, event), dead) in &evidence.dead {
            if !self.has_low_limit(handler) {
                continue;
            }
            let is_exhausted: bool = dead.code == "RELAYBUS_ATTEMPTS_EXHAUSTED";
            count += usize::from(is_exhausted);
            // A dead letter caused by crashes has had one extra attempt. One caused by a database error need not have.
            if dead.attempts < ATTEMPTS + u32::from(is_exhausted)
                || dead.code == "RELAYBUS_PAYLOAD_ERASED"
            {
                let name: &str = evidence.names.get(event).unwrap_or(event);
                self.fault_of(&format!("a dead letter of `{handler}`: {dead:?}"), name);
            }
        }
        let explained = evidence.journal.iter().map(|line| match line.what {
            What::Kill => 1,
            What::Stop | What::ServerStops => evidence.workers,
            _ => 0,
        });
        let most: usize = explained.sum();
        if count > most {
            self.fault(format!("crashes dead-lettered {count} healthy deliveries, but the injected faults explain only {most}"));
        }
    }

    /// Checks that the handler first receives each key's events in commit order. With `strict`, it must also never
    /// return to an earlier event.
    fn order(&mut self, handler: &'static str, strict: bool) {
        let list = if handler == "audit" {
            &self.evidence.effects
        } else {
            &self.evidence.rows
        };
        let mut places: HashMap<&str, (&str, usize)> = HashMap::new();
        let mut counts: HashMap<&str, usize> = HashMap::new();
        // Collect the events that reached the handler. The handler `limited` may miss some: crashes can dead-letter
        // them first, and its backfill skips erased events.
        let started: HashSet<&str> = self
            .evidence
            .starts(handler)
            .map(|(_, _, start)| start.name.as_str())
            .collect();
        for (name, key) in list {
            let is_skipped: bool = handler == LIMITED && !started.contains(name.as_str());
            let Some(key) = key.as_ref().filter(|_| !is_skipped) else {
                continue;
            };
            let place = counts.entry(key).or_default();
            places.insert(name, (key, *place));
            *place += 1;
        }
        // For each key, the position of the event that started last, and the highest position that has started.
        let mut at: HashMap<&str, (usize, usize)> = HashMap::new();
        let mut claims: HashMap<&str, i64> = HashMap::new();
        let mut wrong = Vec::new();
        for (number, _, start) in self.evidence.starts(handler) {
            let Some(&(key, place)) = places.get(start.name.as_str()) else {
                continue;
            };
            if is_late(&mut claims, start) {
                continue;
            }
            let fits = match at.get(key) {
                None => place == 0,
                Some(&(last, furthest)) => {
                    place <= furthest + 1 && (!strict || place == last || place == last + 1)
                }
            };
            if !fits {
                wrong.push((number, key, place, at.get(key).copied()));
            }
            let furthest = at
                .get(key)
                .map_or(place, |(_, furthest)| place.max(*furthest));
            at.insert(key, (place, furthest));
        }
        for (number, key, place, before) in wrong.into_iter().take(3) {
            let near = number.saturating_sub(2000)..=number;
            let story = self
                .evidence
                .story(|at, line| near.contains(&at) && line.concerns_key(handler, key));
            let before = before.map_or("nothing".to_owned(), |(last, furthest)| {
                format!("{last} (furthest {furthest})")
            });
            self.fault(format!(
                "handler `{handler}`, key `{key}`: event {place} of the key starts after {before}\n{story}"
            ));
        }
    }

    /// Checks that each repeat of a delivery has a cause and a new claim, and counts toward the attempt limit.
    fn claims(&mut self, handler: &'static str, strict: bool) {
        let evidence = self.evidence;
        let mut before: HashMap<&str, (usize, &Line, &Start)> = HashMap::new();
        let mut claims: HashMap<&str, i64> = HashMap::new();
        for (number, line, start) in evidence.starts(handler) {
            if is_late(&mut claims, start) {
                self.figures.late += 1;
                continue;
            }
            if i64::from(start.attempt) > start.claims + 1 {
                self.fault_of(
                    &format!(
                        "`{handler}`: attempt {} after {} claims",
                        start.attempt, start.claims
                    ),
                    &start.name,
                );
            }
            let Some(last) = before.insert(start.event.as_str(), (number, line, start)) else {
                continue;
            };
            self.again(handler, strict, last, (number, line, start));
        }
    }

    fn again(
        &mut self,
        handler: &str,
        strict: bool,
        last: (usize, &Line, &Start),
        now: (usize, &Line, &Start),
    ) {
        let (last_number, last_line, last) = last;
        let (number, line, start) = now;
        let process = last_line.process;
        // After a write conflict, the bus reruns the handler under the same claim. If conflicts persist, it releases
        // the delivery without counting an attempt.
        let journal = &self.evidence.journal;
        let deadlocked = self
            .harm
            .deadlocked(journal, process, &start.event, last_number..number);
        let conflicts = handler == "ledger" && (self.evidence.conflicts || deadlocked);
        if conflicts && (line.process, start.claims) == (process, last.claims) {
            return;
        }
        let failed = self
            .harm
            .failed(process, handler, &start.event, last_number, number);
        let deed = self.harm.between(process, last_number, number);
        if !failed
            && deed.is_none()
            && !self.harm.lost(process)
            && !self
                .harm
                .lost_unnoticed(journal, process, last_number, number)
        {
            self.fault_of(
                &format!("`{handler}` ran again although nothing happened to process {process}"),
                &start.name,
            );
        }
        self.figures.repeated += usize::from(!failed);
        // Only the first retry after a crash keeps its due time. Later ones wait for a backoff, and behind any backlog.
        if let Some(deed) = deed.filter(|_| !failed && start.claims == last.claims + 1)
            && start.attempt <= 2
            && !self.delayed(deed.from, number, line.process)
        {
            let since = self.takeover_micros(deed.from, number, start);
            self.figures.takeovers.push(since / 1000);
            let allowed = self
                .evidence
                .longest_takeover
                .map(|limit| limit * (self.harm.count(deed.from, number) + 1));
            if allowed.is_some_and(|allowed| Duration::from_micros(since) > allowed) {
                self.fault_of(
                    &format!("`{handler}` was taken over only after {} ms", since / 1000),
                    &start.name,
                );
            }
        }
        if !strict {
            return;
        }
        if start.claims == last.claims {
            self.fault_of(
                &format!("`{handler}` ran twice under claim {}", start.claims),
                &start.name,
            );
        }
        let counted = start.attempt.saturating_sub(last.attempt);
        let claims = start.claims - last.claims;
        // A graceful shutdown, a lost commit response and a lost lease are not failures of the handler, so they need
        // not count as attempts.
        let free = (conflicts && failed)
            || self.harm.asked(process)
            || self.harm.restarted(last_number, number)
            || self.harm.lost(process);
        // `ledger` is transactional, so a takeover does not count a delivery's first claim as an attempt: the handler
        // may not have started. A failed call also goes uncounted if a fault kept the worker from storing the failure.
        let is_unstored = deed.is_some() || self.follows_a_freeze(last_number);
        let spared = (handler == "ledger" && last.claims == 0 && (!failed || is_unstored))
            || self.isolation_timed_out(last_number, last);
        if (counted == 0 && !free && !spared) || i64::from(counted) > claims {
            self.fault_of(
                &format!("`{handler}`: {counted} attempts counted for {claims} claims"),
                &start.name,
            );
        }
    }
}

/// Whether the delivery has already started under a newer claim. If not, records this claim as its newest.
fn is_late<'a>(claims: &mut HashMap<&'a str, i64>, start: &'a Start) -> bool {
    let highest = claims.entry(start.event.as_str()).or_insert(start.claims);
    *highest = (*highest).max(start.claims);
    start.claims < *highest
}
