//! The confirmation page for an action, and the audit log page.

use std::time::Duration;

use maud::{Html, html};
use relaybus::Result;
use relaybus::admin::words::{number, time};
use relaybus::admin::{Action, ActionRecord, Count, DeliveryId, HandlerId, Overview};
use relaybus::clock::Timestamp;

use super::subscriptions::plan_options;
use crate::actions;
use crate::request::{AuthorizedRequest, ROWS, key_parameter, packed, unpacked};
use crate::view::frame::Page;
use crate::view::icons;
use crate::view::parts::{Mood, card, more, naming_buttons, prose, short, state, without_middle};
use crate::view::tables::table;

/// An unfinished action counts as interrupted after this long without progress, as it does on the overview.
const INTERRUPTED_AFTER: Duration = Duration::from_secs(60);
/// How many recent actions are searched for a plan that has run. An older plan is shown again, but does not run again.
const MAX_ACTIONS_SEARCHED: usize = 100;
/// The length to which a plan's lines are cut, because they can quote a long key.
const MAX_LINE_CHARS: usize = 300;

pub(super) async fn plan(request: &AuthorizedRequest) -> Result<Page> {
    actions::admit(request)?;
    if let Some(number) = request.value("continue")? {
        let record: ActionRecord = request.admin.action(number).await?;
        let body: Html = outcome(request, &record, request.admin.now().await?, html! {}).await?;
        let command: String = format!("relaybus actions continue {number}");
        return Ok(Page::new("Continue?", command, body).still());
    }
    let id: String = request.needed("plan")?;
    let recent: Vec<ActionRecord> = request.admin.actions(None, MAX_ACTIONS_SEARCHED).await?;
    if let Some(record) = recent.iter().find(|record| record.plan == id) {
        return has_run(request, record).await;
    }
    let mut plan = actions::plan(request, asked_for(request).await?).await?;
    plan.id = id;
    let verb = plan.action.verb();
    // "Cancel" beside "Cancel timer" would be ambiguous.
    let decline: &str = match plan.action {
        Action::CancelTimer { .. } => "Keep timer",
        _ => "Cancel",
    };
    // The list of dead letters has the newest first.
    if let (Action::Requeue { .. }, Some(rest)) =
        (&plan.action, plan.summary.strip_prefix("The first"))
    {
        plan.summary = format!("The oldest{rest}");
    }
    let back: String = way_back(request, &plan.action);
    let form = html! {
        form.body id="confirm" method="post" action=(request.onward("/act")) {
            @for warning in &plan.warnings { p.warning { (prose(&naming_buttons(warning))) "." } }
            @if let Action::Discard { .. } = &plan.action {
                p { "Downloads from the dashboard are redacted. For a complete copy, first run:" }
                p.quote { (plan.action.command().replacen("dead discard", "dead save", 1)) " --unhidden > dead.jsonl" }
            }
            @if plan.count.is_some_and(Count::is_zero) {
                @if !matches!(plan.action, Action::EraseKey { .. }) { p { "There is nothing to do." } }
                div.row { a.btn href=(back) { "Go back" } }
            } @else {
                @if !plan.notes.is_empty() { ul.promise { @for note in &plan.notes { li { (icons::CHECK) (without_middle(&naming_buttons(note), MAX_LINE_CHARS)) } } } }
                input type="hidden" name="plan" value=(packed(&plan));
                label.field { "Reason" input name="reason" maxlength="500"; }
                (typed(plan.number_to_type()))
                div.row { button.btn.main { (verb) } a.btn href=(back) { (decline) } }
            }
        }
        (plan_options(request, &plan.action))
    };
    let body = html! { div.confirm { (card(&without_middle(&plan.summary, MAX_LINE_CHARS), html! {}, form)) } };
    Ok(Page::new(format!("{verb}?"), plan.action.command(), body)
        .lead(html! { "Nothing has changed yet." })
        .still())
}

/// The page on which the operator began `action`, or else one that offers it.
fn way_back(request: &AuthorizedRequest, action: &Action) -> String {
    let home = match action {
        Action::CancelTimer { .. } => request.to("/timers"),
        Action::EraseKey { key, .. } => {
            let (name, value) = key_parameter(Some(key), None);
            request.to("/timeline").with(name, value)
        }
        _ => request.to("/"),
    };
    request.back().map_or(home.0, str::to_owned)
}

async fn has_run(request: &AuthorizedRequest, record: &ActionRecord) -> Result<Page> {
    let now: Timestamp = request.admin.now().await?;
    let again = html! { @if request.form.is_empty() { a.btn href=(request.but("plan", "")) { "Make a new plan…" } } };
    let body: Html = outcome(request, record, now, again).await?;
    let lead = html! { (record.actor) " confirmed it at " (time(record.at, now)) ", as action " (record.number) "." };
    Ok(Page::new("This plan has run", "relaybus actions", body)
        .lead(lead)
        .still())
}

/// The result of an action, with the ways to continue from it.
async fn outcome(
    request: &AuthorizedRequest,
    record: &ActionRecord,
    now: Timestamp,
    more: Html,
) -> Result<Html> {
    let trial: Html = trial(request, Some(record), now).await?;
    let delivery: Option<&DeliveryId> = match (&record.action, &record.tried[..]) {
        (
            Action::RunNow { delivery }
            | Action::GiveUp { delivery, .. }
            | Action::Deliver { delivery }
            | Action::DeliverAgain { delivery },
            _,
        )
        | (_, [delivery]) => Some(delivery),
        _ => None,
    };
    Ok(html! {
        div.card.body id="done" {
            h2 { (naming_buttons(&record.outcome)) } (scan_progress(record, now)) (trial)
            @if !record.is_finished && request.may_act() {
                form method="post" action=(request.onward("/act")) {
                    p.quote { "Started by " (record.actor) ": " (short(record.action.command(), 1_000)) }
                    @if record.left_to_delete > 0 { p.warning { "Left to delete permanently: " (record.left_to_delete) "." } }
                    (typed(record.number_to_type()))
                    div.row.after {
                        button.btn.main name="continued" value=(record.number) { "Continue" }
                        button.btn name="abandoned" value=(record.number) formnovalidate { "Abandon the rest" }
                    }
                }
            }
            div.row.after {
                @if let Some(id) = delivery { a.btn href=(request.to_delivery(id)) { "Open delivery" } }
                a.btn href=(way_back(request, &record.action)) { "Go back" }
                (more)
            }
        }
    })
}

fn typed(count: Option<u64>) -> Html {
    html! {
        @if let Some(count) = count {
            label.field { "Type " (count) " to confirm" input name="typed" required pattern={ (count) "|" (number(count)) } autocomplete="off"; }
        }
    }
}

/// A whole action from a link, or one that the fields of a form make.
async fn asked_for(request: &AuthorizedRequest) -> Result<Action> {
    if let Some(action) = request.text("action") {
        super::bulk::narrow(request, unpacked("action", action)?).await
    } else if let Some(event) = request.text("event") {
        Ok(Action::Deliver {
            delivery: DeliveryId::new(to(request)?, unpacked("event", event)?),
        })
    } else if let Some(handler) = request.value("unsubscribe")? {
        Ok(Action::Unsubscribe {
            handler,
            event_type: request.value("type")?,
            discard: request.value("discard")?.unwrap_or(false),
        })
    } else if let Some(handler) = request.value("backfill")? {
        Ok(Action::Backfill {
            handler,
            since: request.since(request.admin.now().await?)?,
        })
    } else if let Some(from) = request.value("from")? {
        Ok(Action::HandOver {
            from,
            to: to(request)?,
        })
    } else {
        Ok(Action::Purge {
            completed: request.duration("completed")?,
            dead: request.duration("dead")?,
        })
    }
}

fn to(request: &AuthorizedRequest) -> Result<HandlerId> {
    HandlerId::new(request.needed::<String>("to")?)
}

pub(super) async fn record(request: &AuthorizedRequest, overview: &Overview) -> Result<Page> {
    let (now, done) = (overview.read_at, request.value::<u64>("done")?);
    let actions = request.admin.actions(request.value("after")?, ROWS).await?;
    let done: Html = match done {
        Some(number) => {
            outcome(request, &request.admin.action(number).await?, now, html! {}).await?
        }
        None => html! {},
    };
    let rows = actions.iter().map(|record| {
        [
            html! { (time(record.at, now)) div.muted { "action " (record.number) } },
            html! {
                b { (record.actor) } @if !record.reason.is_empty() { ": " bdi { (record.reason) } }
                div.mono.muted { (short(record.action.command(), 1_000)) }
            },
            progress_of(request, record, now),
        ]
    });
    let columns = [
        ("When", "nowrap"),
        ("Actor and action", "stacked"),
        ("Outcome", "stacked"),
    ];
    let body = html! {
        div.stack {
            (done)
            div.card { (table("Actions, newest first", "The audit log is empty.", columns, rows)) }
            (more(request, "after", actions.get(ROWS - 1).map(|last| last.number)))
            @if request.may_act() { (card("Delete old events and dead letters", html! {}, purge(request))) }
        }
    };
    Ok(Page::new("Actions", "relaybus actions", body)
        .lead(html! { "The audit log: who ran each admin action, and why." }))
}

/// How far an action has come, with a link to continue it if it is unfinished.
pub(super) fn progress_of(
    request: &AuthorizedRequest,
    record: &ActionRecord,
    now: Timestamp,
) -> Html {
    html! {
        (naming_buttons(&record.outcome))
        (scan_progress(record, now))
        @if let Some(name) = &record.continued_by { div.muted { "continued by " (name) } }
        @if !record.is_finished && request.may_act() {
            " " a.btn.small href=(request.onward("/plan").with("continue", record.number)) { "Continue…" }
        }
    }
}

/// Shows whether an unfinished scan still makes progress, or why it has stopped. Its outcome has the counts.
fn scan_progress(record: &ActionRecord, now: Timestamp) -> Html {
    if record.is_finished || !actions::scans(&record.action) {
        return html! {};
    }
    if let Some(cause) = &record.stall {
        return html! { p { (state(Mood::Troubled, "stopped")) " " (prose(cause)) "." } };
    }
    let label: Html = if now.since(record.updated_at) < INTERRUPTED_AFTER {
        state(Mood::Waiting, "in progress")
    } else {
        state(Mood::Troubled, "interrupted")
    };
    html! { div.muted { (label) " last step at " (time(record.updated_at, now)) } }
}

fn purge(request: &AuthorizedRequest) -> Html {
    html! {
        form.body.row id="purge" action=(request.to("/plan")) {
            label.field { "Completed events older than" input name="completed" size="5" placeholder="7d"; }
            label.field { "Dead letters older than" input name="dead" size="5" placeholder="30d"; }
            button.btn { "Purge…" }
        }
    }
}

/// How the first deliveries of a requeue have ended.
pub(super) async fn trial(
    request: &AuthorizedRequest,
    record: Option<&ActionRecord>,
    now: Timestamp,
) -> Result<Html> {
    let Some(record) = record.filter(|record| !record.tried.is_empty()) else {
        return Ok(html! {});
    };
    let trial = request.admin.trial(record).await?;
    let class = if trial.failing + trial.dead + trial.gone == 0 {
        "tried"
    } else {
        "warning"
    };
    Ok(html! { p.(class) { "Started at " (time(record.at, now)) ". " (trial) "." } })
}
