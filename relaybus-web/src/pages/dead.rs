//! The dead-letter page: the error groups, each with a form to requeue its dead letters.

use maud::{Html, html};
use relaybus::Result;
use relaybus::admin::words::{counted, rough_span, shell_word, time};
use relaybus::admin::{
    Action, DeadLetters, Deliveries, DeliveryStatus, ErrorKind, HandlerId, Overview,
};
use relaybus::clock::Timestamp;

use super::actions::trial;
use crate::request::{AuthorizedRequest, packed};
use crate::site::KINDS;
use crate::view::charts::spark;
use crate::view::frame::Page;
use crate::view::icons;
use crate::view::parts::{empty, key_link, more, or_dash, pills, short};
use crate::view::tables::{cell, error_of, table};

/// How many recent admin actions are searched for a trial requeue.
const MAX_ACTIONS_SEARCHED: usize = 10;

pub(super) async fn page(request: &AuthorizedRequest, overview: &Overview) -> Result<Page> {
    let handler: Option<HandlerId> = request.handler("handler").await?;
    let first = usize::from(request.value::<u16>("after")?.unwrap_or(0));
    let errors = request
        .admin
        .errors_in(overview, handler.as_ref(), first..first + KINDS)
        .await?;
    let groups = groups(request, overview, &errors.kinds).await?;
    let with_dead = overview
        .handlers
        .iter()
        .filter(|view| handler.is_none() && !view.queue.dead.is_zero());
    let mut all = Deliveries::default();
    all.status = Some(DeliveryStatus::Dead);
    all.handler = match (&handler, with_dead.clone().count()) {
        (None, 1) => with_dead
            .clone()
            .next()
            .map(|view| view.queue.handler.clone()),
        _ => handler.clone().filter(|_| !errors.kinds.is_empty()),
    };
    let last = errors.kinds.iter().map(|kind| kind.last_at);
    let until: Timestamp = last.fold(overview.read_at, Timestamp::max);
    let body = html! {
        div.filters {
            (pills(request, &["handler"]))
            @for view in with_dead {
                a.pill href=(request.but("handler", &view.queue.handler)) { (view.queue.handler) " " b { (view.queue.dead) } }
            }
        }
        div.stack {
            @if handler.is_some() || errors.total.number() > 1 { (super::bulk::card_for(request, &all, until)) }
            section.card aria-label="Error groups" { (groups) }
        }
        (more(request, "after", Some(first + KINDS).filter(|next| (*next as u64) < errors.total.number())))
    };
    let lead = html! {
        @if !errors.total.is_zero() {
            (counted(errors.total, "error group", "error groups"))
            ". Dead letters are not retried until you requeue them."
        }
    };
    let command = format!(
        "relaybus dead {}",
        handler
            .map(|id| shell_word(id.as_str()))
            .unwrap_or_default()
    );
    Ok(Page::new("Dead letters", command, body).lead(lead))
}

pub(super) async fn groups(
    request: &AuthorizedRequest,
    overview: &Overview,
    kinds: &[ErrorKind],
) -> Result<Html> {
    // What has died since the kinds were read, nobody has seen.
    let now = overview.read_at;
    if kinds.is_empty() {
        return Ok(empty("No dead letters."));
    }
    let actions = request.admin.actions(None, MAX_ACTIONS_SEARCHED).await?;
    let mut groups = Vec::new();
    for kind in kinds {
        let tried = actions.iter().find(|record| {
            matches!(&record.action, Action::Requeue { selection, first: Some(_), .. } 
                if selection.handler == kind.handler && selection.error == Some(kind.id) && record.at >= kind.first_at)
        });
        let tried = trial(request, tried, now).await?;
        let id = format!("kind-{}-{}", kind.id, packed(&kind.handler));
        groups.push(html! {
            details.group id=(id) open[groups.is_empty()] {
                (summary(overview, kind, now))
                div.open { (examples(request, kind, now)) @if request.may_act() { (form(request, kind, &id, tried, now)) } }
            }
        });
    }
    Ok(html! { @for group in groups { (group) } })
}

fn summary(overview: &Overview, kind: &ErrorKind, now: Timestamp) -> Html {
    let died = spark(&overview.figures, &kind.handler, "l-retry", |figure| {
        figure.dead_by_error.get(&kind.id).copied().unwrap_or(0)
    });
    let ago = |at| rough_span(now.since(at));
    html! {
        summary {
            span.turn { (icons::TURN) }
            div {
                div.what {
                    @for part in kind.pattern.split_inclusive('>') {
                        @match part.strip_suffix('>').and_then(|part| part.rsplit_once('<')) {
                            Some((text, sort @ ("number" | "id" | "text" | "url" | "address"))) => { (text) span.var { (sort) } }
                            _ => { (part) }
                        }
                    }
                }
                div.meta {
                    b { (kind.handler) } span { (kind.newest.event_type) } span.mono { (kind.id) }
                    @if let Some(mark) = &kind.after_version {
                        span.cause { "first dead-lettered " (rough_span(kind.first_at.since(mark.at))) " after version " (mark.version) " started" }
                    }
                }
            }
            div.wide { (died) }
            div.num.many { (kind.count) }
            div.num.when.wide { (ago(kind.last_at)) " ago" small { "first " (ago(kind.first_at)) " ago" } }
        }
    }
}

fn examples(request: &AuthorizedRequest, kind: &ErrorKind, now: Timestamp) -> Html {
    let columns = [
        ("Event", ""),
        ("Key", "wide"),
        ("Dead at", "num"),
        ("Attempts", "num wide"),
    ];
    let rows = [&kind.newest].into_iter().chain(&kind.earlier).map(|one| {
        [
            html! { a.mono href=(request.to_delivery(&one.id)) { (short(one.id.event_id(), 36)) } (error_of(one)) },
            key_link(request, one.key.as_ref(), Some(one.id.event_id()), 30),
            cell(or_dash(one.died_at.map(|at| time(at, now)))),
            cell(one.attempts),
        ]
    });
    let all = |path| {
        request
            .to(path)
            .with("status", "dead")
            .with("handler", &kind.handler)
            .with("error", kind.id)
    };
    html! {
        div {
            @if let Some(error) = &kind.newest.error {
                h2 { "Latest error" } div.quote { (error.message) }
            }
            h2 { "Latest dead letters (" (kind.count) " in total)" }
            (table("Latest dead letters in this error group", "No dead letters are left.", columns, rows))
            div.row {
                a.btn.small.plain href=(all("/deliveries")) { "List and filter all " (kind.count) }
                a.btn.small.plain href=(all("/save")) { "Save as JSON lines, redacted" }
            }
        }
    }
}

fn form(
    request: &AuthorizedRequest,
    kind: &ErrorKind,
    id: &str,
    tried: Html,
    now: Timestamp,
) -> Html {
    let until: Timestamp = now.max(kind.last_at);
    let selection = DeadLetters::of(kind.handler.clone())
        .error(kind.id)
        .until(until);
    let tries = crate::view::is_empty(&tried) && kind.count.number() > 10;
    html! {
        form id={ (id) "-discard" } action=(request.to("/plan")) hidden {}
        form.act id={ (id) "-form" } action=(request.to("/plan")) {
            h2 { "Retry these dead letters" }
            div { (tried) }
            label.choice { input type="radio" name="first" value="10" checked[tries]; span { "Oldest 10, as a test" } }
            label.choice { input type="radio" name="first" value="" checked[!tries]; span { "All " (kind.count) } }
            label.field {
                "Spread over"
                select name="spread" {
                    @for (value, words) in [("", "no delay"), ("1m", "1 minute"), ("10m", "10 minutes"), ("1h", "1 hour")] {
                        option value=(value) { (words) }
                    }
                }
            }
            ul.promise {
                li { (icons::CHECK) "Deliveries dead-lettered after " (time(until, now)) " are not included." }
                li { (icons::CHECK) "Events with the same key run in order." }
            }
            div.row {
                button.btn.main.grow name="action" value=(packed(&Action::requeue(selection.clone()))) { "Requeue…" }
                // The fields above belong to the requeue.
                button.btn.danger form={ (id) "-discard" } name="action" value=(packed(&Action::Discard { selection })) { "Discard all…" }
            }
        }
    }
}
