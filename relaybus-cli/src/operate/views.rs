//! Formats the results that are not tables. The explanatory sentences come from `relaybus::admin`.

use relaybus::admin::words::{counted, number, rough_span, shell_word, span, time};
use relaybus::admin::{
    ActionRecord, Count, Delivery, DeliveryId, DeliveryStatus, Explanation, Found, HandlerState,
    HandlerView, Overview, Plan, Why,
};
use relaybus::clock::Timestamp;
use relaybus::store::RateLimit;

use super::suggestions::in_prose;
use super::tables::{self, Tables, or_dash};
use super::text::{Text, Tone};

pub(super) fn title(overview: &Overview) -> String {
    let mut workers = counted(
        Count::Exact(overview.totals.workers as u64),
        "worker",
        "workers",
    );
    if !overview.versions.is_empty() {
        workers += &format!(
            ", version {}",
            relaybus::__private::in_version_order(&overview.versions).join(" and ")
        );
    }
    let services = Vec::from_iter(overview.services.clone()).join(", ");
    let now = time(overview.read_at, overview.read_at);
    format!("{services}   {}   {workers}   {now} UTC", overview.store)
        .trim_start()
        .to_owned()
}

pub(super) fn totals(
    Overview {
        totals, read_at, ..
    }: &Overview,
) -> String {
    format!(
        "handled {}/min   waiting {}   oldest {}   retrying {}   running {} of {}   dead {}",
        number(totals.per_minute),
        totals.waiting,
        or_dash(totals.oldest_due_at.map(|at| rough_span(read_at.since(at)))),
        totals.retrying,
        totals.running,
        totals.slots,
        totals.dead
    )
}

/// One line for each handler that has global limits.
pub(super) fn global_limits(handlers: &[HandlerView]) -> Text {
    let mut text: Text = Text::default();
    for view in handlers {
        if let Some(limits) = view
            .policy
            .as_ref()
            .and_then(|policy| policy.global_limits())
        {
            if text.lines().is_empty() {
                text.line("");
            }
            let owner: &str = view.owner.as_deref().unwrap_or("none");
            text.line(format!("{}: {limits}; owner: {owner}", view.queue.handler));
        }
    }
    text
}

/// How many rate limits `status` lists. A provider may limit thousands of tenants at once.
const RATE_LIMITS_SHOWN: usize = 10;

fn rate_limit(limit: &RateLimit, now: Timestamp) -> String {
    let what = limit
        .tenant
        .as_ref()
        .map_or("all tenants".to_owned(), |tenant| {
            format!("tenant {tenant}")
        });
    format!("{what}, until {}", time(limit.until, now))
}

pub(super) fn status(overview: &Overview, width: usize) -> Text {
    let mut text = Text::of(title(overview));
    if overview.needs.is_empty() {
        text.heading(&format!("{}.", overview.all_clear()));
    } else {
        text.heading("NEEDS ATTENTION");
    }
    let indent = overview
        .needs
        .iter()
        .map(|need| need.kind.as_str().len())
        .max()
        .unwrap_or(0);
    for need in &overview.needs {
        text.toned(
            Tone::Trouble,
            format!("  {:indent$}  {}", need.kind.as_str(), need.headline),
        )
        .line(format!("  {:indent$}  {}", "", in_prose(&need.detail)))
        .toned(Tone::Command, format!("  {:indent$}  {}", "", need.command));
    }
    let mut limits = overview
        .handlers
        .iter()
        .flat_map(|view| &view.rate_limits)
        .peekable();
    if limits.peek().is_some() {
        text.heading("RATE LIMITS");
    }
    for limit in limits.by_ref().take(RATE_LIMITS_SHOWN) {
        let wait = span(limit.until.since(overview.read_at));
        text.line(format!(
            "  {}, {}, for another {wait}",
            limit.handler,
            rate_limit(limit, overview.read_at)
        ));
    }
    if let more @ 1.. = limits.count() {
        text.line(in_prose(&format!(
            "  and {more} more: `relaybus handlers <id>` lists those of one handler"
        )));
    }
    if !overview.retention.is_empty() {
        text.heading("RETENTION");
    }
    for record in &overview.retention {
        let age = rough_span(overview.read_at.since(record.renewed_at));
        let effect = if record.applies {
            "applies"
        } else {
            "does not apply"
        };
        text.line(format!(
            "  {} {effect}, recorded by {} {age} ago",
            record.setting, record.service
        ));
        for service in &record.lacking {
            text.line(format!("    {service} runs without it, and keeps more"));
        }
    }
    text.line("").line(totals(overview));
    let troubled = overview
        .handlers
        .partition_point(|view| view.state != HandlerState::Running);
    if troubled > 0 {
        let tables = Tables {
            now: overview.read_at,
            width,
        };
        text.line("")
            .append(tables.handlers(&overview.handlers[..troubled], &overview.figures));
    }
    text
}

pub(super) fn handler(view: &HandlerView, now: Timestamp) -> Text {
    let mut text = Text::default();
    let mut fact = |name: &str, value: String| _ = text.line(format!("{name:9} {value}"));
    if let Some(policy) = &view.policy {
        fact("events", policy.events.join(", "));
        let attempts = policy
            .attempts
            .map_or("no limit".to_owned(), |attempts| attempts.to_string());
        fact(
            "attempts",
            format!(
                "{attempts}, with backoff from {} to {}",
                span(policy.initial_delay),
                span(policy.max_delay)
            ),
        );
        fact("timeout", or_dash(policy.timeout.map(span)));
        fact(
            "effect",
            if policy.is_transactional {
                "transactional"
            } else {
                "at least once"
            }
            .to_owned(),
        );
    }
    fact("retrying", view.retrying.to_string());
    fact("delayed", view.delayed().to_string());
    fact(
        "wait p95",
        or_dash(view.recent.wait.quantile(0.95).map(span)),
    );
    fact("workers", view.workers.join(", "));
    for pause in &view.pauses {
        let what = pause
            .target
            .key
            .as_ref()
            .map_or("all keys".to_owned(), |key| format!("key {key}"));
        fact(
            "paused",
            format!("{what}, by {}: {}", pause.actor, pause.reason),
        );
    }
    for limit in &view.rate_limits {
        fact("limited", rate_limit(limit, now));
    }
    text
}

pub(super) fn explanation(found: &Explanation) -> Text {
    let now = found.read_at;
    let mut title = match &found.event {
        Some(event) => format!("{} for {}", event.event_type, found.id.handler()),
        None => found.id.to_string(),
    };
    if let Some(delivery) = &found.delivery {
        title.extend(delivery.key.iter().map(|key| format!(", key {key}")));
        if delivery.status == DeliveryStatus::Pending && delivery.due_at <= now {
            title += &format!(", due for {}", span(now.since(delivery.due_at)));
        }
    }
    let mut text = Text::of(title);
    let behind = counted(found.behind, "event is waiting", "events are waiting");
    if let Why::Behind {
        first,
        because,
        ahead,
        ..
    } = &found.why
    {
        text.line("")
            .line(format!("  {}:", in_prose(&found.sentence)));
        text.line(format!("    1  {}", first.id.event_id()))
            .line(format!("       {}", because.sentence(now)));
        text.append(error(first, "       "));
        let (between, place) = match *ahead {
            Count::Exact(ahead) => (Count::Exact(ahead.saturating_sub(1)), number(ahead + 1)),
            many => (many, "…".to_owned()),
        };
        if !between.is_zero() {
            text.line(format!(
                "    2  {}",
                counted(between, "more event", "more events")
            ));
        }
        text.line(format!("{place:>5}  this delivery; {behind} behind it"));
    } else {
        text.line("")
            .line(format!("  {}.", in_prose(&found.sentence)));
        text.append(
            found
                .delivery
                .as_ref()
                .map(|delivery| error(delivery, "  "))
                .unwrap_or_default(),
        );
        if !found.behind.is_zero() {
            text.line(format!("  {behind} behind it."));
        }
    }
    if !found.remedies.is_empty() {
        text.line("");
    }
    for remedy in &found.remedies {
        text.toned(Tone::Command, format!("  {}", remedy.command()));
    }
    text
}

/// Prefixes the message with `error:`, so that an error text cannot be mistaken for a suggested command.
fn error(delivery: &Delivery, indent: &str) -> Text {
    let mut text = Text::default();
    if let Some(error) = &delivery.error {
        text.toned(Tone::Trouble, format!("{indent}error: {}", error.message));
    }
    text
}

pub(super) fn delivery(found: &Explanation) -> Text {
    let (mut text, now) = (explanation(found), found.read_at);
    let Some(event) = &found.event else {
        return text;
    };
    text.heading("HISTORY").line(format!(
        "  {}  published by {}",
        time(event.stored_at, now),
        event.source
    ));
    for failure in found
        .delivery
        .iter()
        .flat_map(|delivery| &delivery.failures)
    {
        text.line(format!(
            "  {}  failed: {}",
            time(failure.at, now),
            failure.message
        ));
    }
    text.heading("EVENT")
        .line(format!("  id           {}", event.id))
        .line(format!("  correlation  {}", event.correlation_id))
        .line(format!(
            "  caused by    {}",
            or_dash(event.causation_id.as_ref())
        ));
    for (name, value) in &event.headers {
        text.line(format!("  header       {name}: {value}"));
    }
    for handler in event
        .handlers
        .iter()
        .filter(|handler| *handler != found.id.handler())
    {
        let other = found
            .others
            .iter()
            .find(|other| other.id.handler() == handler);
        let status = match other {
            Some(other) => tables::status(other),
            None => status_word(event.status_of(handler, &[])),
        };
        text.line(format!("  also for     {handler}: {status}"));
    }
    text.heading("PAYLOAD");
    for line in event.payload.iter().flat_map(|payload| payload.lines()) {
        text.line(format!("  {line}"));
    }
    text
}

/// `None` stands for a delivery that was removed unhandled.
pub(super) fn status_word(status: Option<DeliveryStatus>) -> &'static str {
    match status {
        Some(DeliveryStatus::Pending) => "pending",
        Some(DeliveryStatus::Processing) => "processing",
        Some(DeliveryStatus::Completed) => "done",
        Some(DeliveryStatus::Dead) => "dead",
        None => "removed",
    }
}

pub(super) fn matches(found: &Found, tables: Tables) -> Text {
    let mut text = Text::default();
    for handler in &found.handlers {
        text.toned(
            Tone::Command,
            format!("relaybus handlers {}", shell_word(handler.as_str())),
        );
    }
    if !found.deliveries.is_empty() {
        text.append(tables.deliveries(&found.deliveries)).line("");
    }
    for event in &found.events {
        let (at, key) = (
            time(event.stored_at, tables.now),
            or_dash(event.key.as_ref()),
        );
        text.line(format!(
            "{at}  {}  {}  key {key}",
            event.id, event.event_type
        ));
        for handler in &event.handlers {
            let id = DeliveryId::new(handler.clone(), event.id.clone());
            let status: &str = status_word(found.statuses.get(&id).copied());
            let show: String = format!("    relaybus show {}", shell_word(&id.to_string()));
            text.line(format!("  {handler}: {status}"));
            text.toned(Tone::Command, show);
        }
    }
    text
}

pub(super) fn end_of_search(found: &Found, wanted: &str, tables: Tables) -> Text {
    let mut text = Text::default();
    if found.events.is_empty() && found.deliveries.is_empty() {
        text.line(if found.next.is_some() {
            "No event was found so far."
        } else {
            "No event was found."
        });
    }
    if let Some(at) = found.searched_back_to {
        let events = counted(Count::Exact(found.searched), "event", "events");
        text.line(if found.is_newest_first {
            format!("Searched {events}, back to {}.", time(at, tables.now))
        } else {
            format!("Searched {events}, not in order of time.")
        });
    }
    if found.next.is_some() {
        let rest: &str = if found.is_newest_first {
            "Older"
        } else {
            "Newer and older"
        };
        text.line(format!("{rest} events may match too. To search them all:"))
            .toned(
                Tone::Command,
                format!("  relaybus find --all -- {}", shell_word(wanted)),
            );
    }
    text
}

pub(super) fn with_more(mut text: Text, next: Option<&str>) -> Text {
    if let Some(next) = next {
        text.line(format!(
            "There may be more results: add --after={}",
            shell_word(next)
        ));
    }
    text
}

pub(super) fn plan(plan: &Plan) -> Text {
    let mut text = Text::of(in_prose(&plan.summary));
    if !plan.notes.is_empty() {
        text.line(format!("  {}", in_prose(&plan.notes.join("; "))));
    }
    for warning in &plan.warnings {
        text.toned(Tone::Trouble, in_prose(&format!("  ! {warning}")));
    }
    text
}

pub(super) fn outcome(record: &ActionRecord) -> Text {
    Text::of(format!("{} (action {})", record.outcome, record.number))
}
