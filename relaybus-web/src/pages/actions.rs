//! The confirmation page for an action, and the audit log page.

use maud::{Markup, html};
use relaybus::Result;
use relaybus::admin::words::time;
use relaybus::admin::{Action, ActionRecord, Count, DeliveryId, Overview};
use relaybus::clock::Timestamp;

use crate::deeds;
use crate::view::frame::Page;
use crate::view::icons;
use crate::view::parts::{card, more};
use crate::view::tables::table;
use crate::visit::{ROWS, Visit, packed, unpacked};

pub(super) async fn plan(visit: &Visit) -> Result<Page> {
    if let Some(number) = visit.value("continue")? {
        return go_on(visit, number).await;
    }
    let plan = deeds::plan(visit, asked_for(visit)?).await?;
    let verb = plan.action.verb();
    let form = html! {
        form.body method="post" action=(visit.to("/act")) {
            @for warning in &plan.warnings { p.warning { (warning) "." } }
            @if plan.count.is_some_and(Count::is_zero) {
                p { "There is nothing to do." }
            } @else {
                @if !plan.notes.is_empty() { ul.promise { @for note in &plan.notes { li { (icons::CHECK) (note) } } } }
                input type="hidden" name="plan" value=(packed(&plan));
                label.field { "Reason" input name="reason" maxlength="500" value=[visit.text("reason")]; }
                (typed(plan.number_to_type()))
                div.row { button.btn.main { (verb) } a.btn href=(visit.to("/")) { "Cancel" } }
            }
        }
    };
    let body = html! { div.confirm { (card(&plan.summary, html! {}, form)) } };
    Ok(Page::new(format!("{verb}?"), plan.action.command(), body)
        .lead(html! { "Nothing has changed yet." })
        .still())
}

fn typed(count: Option<u64>) -> Markup {
    html! {
        @if let Some(count) = count {
            label.field { "Type " (count) " to confirm" input name="typed" required pattern=(count) autocomplete="off"; }
        }
    }
}

async fn go_on(visit: &Visit, number: u64) -> Result<Page> {
    let record = visit.admin.action(number).await?;
    let body = html! {
        form.card.body.confirm method="post" action=(visit.to("/act")) {
            p.quote { (record.action.command()) }
            p { "Started by " (record.actor) ". " (record.outcome) "." }
            @if !record.is_finished {
                (typed(record.number_to_type()))
                div.row {
                    button.btn.main name="continued" value=(number) { "Continue" }
                    button.btn name="abandoned" value=(number) formnovalidate { "Abandon the rest" }
                }
            }
        }
    };
    Ok(Page::new(
        "Continue?",
        format!("relaybus actions continue {number}"),
        body,
    )
    .still())
}

/// A whole action from a link, or one that the fields of a form make.
fn asked_for(visit: &Visit) -> Result<Action> {
    if let Some(action) = visit.text("action") {
        let mut action = unpacked("action", action)?;
        if let Action::Requeue { first, spread, .. } = &mut action {
            *first = visit.value("first")?.or(*first);
            *spread = visit.duration("spread")?.or(*spread);
        }
        Ok(action)
    } else if let Some(event) = visit.text("event") {
        Ok(Action::Deliver {
            delivery: DeliveryId::new(visit.needed("to")?, unpacked("event", event)?),
        })
    } else if let Some(from) = visit.value("from")? {
        Ok(Action::HandOver {
            from,
            to: visit.needed("to")?,
        })
    } else {
        Ok(Action::Purge {
            completed: visit.duration("completed")?,
            dead: visit.duration("dead")?,
        })
    }
}

pub(super) async fn record(visit: &Visit, overview: &Overview) -> Result<Page> {
    let (now, done) = (overview.read_at, visit.value::<u64>("done")?);
    let actions = visit.admin.actions(visit.value("after")?, ROWS).await?;
    let done = actions.iter().find(|record| Some(record.number) == done);
    let trial = trial(visit, done, now).await?;
    let rows = actions.iter().map(|record| {
        [
            html! { (time(record.at, now)) div.muted { "action " (record.number) } },
            html! {
                b { (record.actor) } @if !record.reason.is_empty() { ": " bdi { (record.reason) } }
                div.mono.muted { (record.action.command()) }
            },
            html! {
                (record.outcome)
                @if let Some(name) = &record.continued_by { div.muted { "continued by " (name) } }
                @if !record.is_finished && visit.may_act() {
                    " " a.btn.small href=(visit.to("/plan").with("continue", record.number)) { "Continue…" }
                }
            },
        ]
    });
    let columns = [
        ("When", "nowrap"),
        ("Actor and action", ""),
        ("Outcome", ""),
    ];
    let body = html! {
        div.stack {
            @if let Some(record) = done { div.card.body id="done" { h2 { (record.outcome) } (trial) } }
            div.card { (table("Actions, newest first", "The audit log is empty.", columns, rows)) }
            (more(visit, "after", actions.get(ROWS - 1).map(|last| last.number)))
            @if visit.may_act() { (card("Delete old events and dead letters", html! {}, purge(visit))) }
        }
    };
    Ok(Page::new("Actions", "relaybus actions", body)
        .lead(html! { "The audit log: who ran each admin action, and why." }))
}

fn purge(visit: &Visit) -> Markup {
    html! {
        form.body.row id="purge" action=(visit.to("/plan")) {
            label.field { "Completed events older than" input name="completed" size="5" placeholder="7d"; }
            label.field { "Dead letters older than" input name="dead" size="5" placeholder="30d"; }
            button.btn { "Purge…" }
        }
    }
}

/// How the first deliveries of a requeue have ended.
pub(super) async fn trial(
    visit: &Visit,
    record: Option<&ActionRecord>,
    now: Timestamp,
) -> Result<Markup> {
    let Some(record) = record.filter(|record| !record.tried.is_empty()) else {
        return Ok(html! {});
    };
    let trial = visit.admin.trial(record).await?;
    let class = if trial.failing + trial.dead + trial.gone == 0 {
        "tried"
    } else {
        "warning"
    };
    Ok(html! { p.(class) { "Requeued at " (time(record.at, now)) ". " (trial) "." } })
}
