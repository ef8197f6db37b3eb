//! The tables that commands and the live view share. The columns that matter most are on the left.

use relaybus::admin::words::{number, rough_span, span, time};
use relaybus::admin::{
    ActionRecord, Delivery, DeliveryStatus, ErrorKind, Figures, HandlerView, HeldKey, Worker,
    WorkerState,
};
use relaybus::clock::Timestamp;

use super::text::Column::{Name, Number, Prose};
use super::text::{Text, table};

/// Formats tables, using the same current time and terminal width for all of them.
#[derive(Clone, Copy)]
pub(super) struct Tables {
    pub(super) now: Timestamp,
    pub(super) width: usize,
}

impl Tables {
    pub(super) fn handlers(self, handlers: &[HandlerView], hour: &Figures) -> Text {
        let columns = [
            Name("HANDLER"),
            Name("STATE"),
            Number("WAITING"),
            Number("OLDEST"),
            Number("RETRYING"),
            Number("DEAD"),
            Number("PER MIN"),
            Number("RUN P95"),
            Number("FAILED"),
            Number("RUNNING"),
            Name("LAST HOUR"),
        ];
        let rows = handlers.iter().map(|view| {
            let queue = &view.queue;
            let figures = hour
                .points
                .iter()
                .map(|point| point.handlers.get(&queue.handler));
            let handled: Vec<_> = figures
                .map(|figure| figure.map_or(0, |figure| figure.handled))
                .collect();
            [
                queue.handler.to_string(),
                view.state.as_str().to_owned(),
                queue.waiting.to_string(),
                or_dash(queue.oldest_due_at.map(|at| rough_span(self.now.since(at)))),
                view.retrying.to_string(),
                queue.dead.to_string(),
                number(view.per_minute),
                or_dash(view.recent.run.quantile(0.95).map(span)),
                or_dash(
                    view.recent
                        .failing()
                        .map(|share| format!("{:.1} %", share * 100.0)),
                ),
                or_dash((view.slots > 0).then(|| format!("{}/{}", view.running, view.slots))),
                sparkline(&handled, 5),
            ]
        });
        table(
            columns,
            rows,
            self.width,
            "No handlers have workers or deliveries.",
        )
    }

    pub(super) fn deliveries(self, deliveries: &[Delivery]) -> Text {
        let columns = [
            Name("DELIVERY"),
            Name("STATUS"),
            Number("ATTEMPTS"),
            Name("WHEN"),
            Prose("KEY"),
            Prose("TYPE"),
            Prose("ERROR"),
        ];
        let rows = deliveries.iter().map(|delivery| {
            [
                delivery.id.to_string(),
                status(delivery).to_owned(),
                delivery.attempts.to_string(),
                time(delivery.died_at.unwrap_or(delivery.due_at), self.now),
                or_dash(delivery.key.as_ref()),
                delivery.event_type.to_string(),
                or_dash(delivery.error.as_ref().map(|error| &error.message)),
            ]
        });
        table(columns, rows, self.width, "No deliveries match.")
    }

    pub(super) fn kinds(self, kinds: &[ErrorKind]) -> Text {
        let columns = [
            Name("HANDLER"),
            Name("ERROR ID"),
            Number("DEAD"),
            Prose("MESSAGE"),
            Name("LAST"),
            Name("FIRST"),
        ];
        let rows = kinds.iter().map(|kind| {
            [
                kind.handler.to_string(),
                kind.id.to_string(),
                kind.count.to_string(),
                kind.pattern.clone(),
                time(kind.last_at, self.now),
                time(kind.first_at, self.now),
            ]
        });
        table(columns, rows, self.width, "No dead letters.")
    }

    pub(super) fn keys(self, keys: &[HeldKey]) -> Text {
        let columns = [
            Prose("KEY"),
            Number("WAITING"),
            Number("ATTEMPTS"),
            Name("BLOCKED BY"),
            Name("NEXT"),
            Prose("ERROR"),
        ];
        let rows = keys.iter().map(|held| {
            [
                held.key.to_string(),
                held.behind.to_string(),
                held.first.attempts.to_string(),
                held.first.id.to_string(),
                if held.first.is_parked {
                    "parked".to_owned()
                } else if held.is_paused {
                    "paused".to_owned()
                } else if held.first.session.is_some() {
                    "running".to_owned()
                } else {
                    time(held.first.due_at, self.now)
                },
                or_dash(held.first.error.as_ref().map(|error| &error.message)),
            ]
        });
        table(columns, rows, self.width, "No keys are blocked.")
    }

    pub(super) fn workers(self, workers: &[Worker]) -> Text {
        let columns = [
            Name("WORKER"),
            Name("STATE"),
            Prose("VERSION"),
            Number("RUNNING"),
            Prose("PROCESS"),
            Name("SEEN"),
            Name("STARTED"),
        ];
        let rows = workers.iter().map(|worker| {
            let report = worker.report.as_ref();
            let current = report.filter(|_| worker.state == WorkerState::Alive);
            [
                worker.id.clone(),
                worker.state.as_str().to_owned(),
                or_dash(report.and_then(|report| report.version.as_ref())),
                or_dash(current.map(|report| format!("{}/{}", report.running, report.slots))),
                or_dash(report.map(|report| format!("{}:{}", report.host, report.process))),
                or_dash(report.map(|report| time(report.seen_at, self.now))),
                or_dash(report.map(|report| time(report.started_at, self.now))),
            ]
        });
        table(columns, rows, self.width, "No workers.")
    }

    pub(super) fn sessions(self, workers: &[Worker]) -> Text {
        let rows = workers
            .iter()
            .flat_map(|worker| &worker.sessions)
            .map(|session| {
                [
                    session.owner.clone(),
                    if session.expires_at > self.now {
                        time(session.expires_at, self.now)
                    } else {
                        "expired".to_owned()
                    },
                    session.handlers.join(", "),
                ]
            });
        table(
            [Name("SESSION"), Name("LEASED UNTIL"), Prose("HANDLERS")],
            rows,
            self.width,
            "No sessions.",
        )
    }

    pub(super) fn actions(self, actions: &[ActionRecord]) -> Text {
        let columns = [
            Number("ID"),
            Name("WHEN"),
            Prose("ACTOR"),
            Prose("OUTCOME"),
            Prose("REASON"),
            Prose("COMMAND"),
        ];
        let rows = actions.iter().map(|record| {
            [
                record.number.to_string(),
                time(record.at, self.now),
                record.actor.clone(),
                record.outcome.clone(),
                record.reason.clone(),
                record
                    .action
                    .command()
                    .trim_start_matches("relaybus ")
                    .to_owned(),
            ]
        });
        table(columns, rows, self.width, "The audit log is empty.")
    }
}

pub(super) fn status(delivery: &Delivery) -> &'static str {
    match delivery.status {
        DeliveryStatus::Pending if delivery.attempts > 0 => "retrying",
        DeliveryStatus::Pending => "pending",
        DeliveryStatus::Processing => "processing",
        DeliveryStatus::Completed => "done",
        DeliveryStatus::Dead => "dead",
    }
}

pub(super) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Sums `values` in groups of size `together`, and draws one bar per group. The lowest bar is reserved for zero.
pub(super) fn sparkline(values: &[u64], together: usize) -> String {
    const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let sums = values
        .rchunks_exact(together)
        .rev()
        .map(|values| values.iter().sum::<u64>());
    let most = sums.clone().max().unwrap_or(0).max(1);
    sums.map(|sum| BARS[sum.saturating_mul(7).div_ceil(most) as usize])
        .collect()
}
