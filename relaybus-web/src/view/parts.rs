//! Small things that several pages have.

use std::fmt::Display;

use maud::{Html, html};
use relaybus::admin::{
    Action, Deliveries, Delivery, DeliveryId, DeliveryStatus, HandlerState, HandlerView, Need,
    NeedKind,
};
use relaybus::event::{EventId, OrderingKey};

use super::icons;
use crate::request::{ALLOW_UNKNOWN, AuthorizedRequest, MAX_ACTION_BYTES, key_parameter, packed};

/// A state has a word and a shape, never a colour alone.
#[derive(Clone, Copy)]
pub(crate) enum Mood {
    Well,
    Waiting,
    Troubled,
    Dead,
    Paused,
}

/// Shows the parts of a message that are between backticks as code. Backticks inside a word or a quotation belong to a
/// user's text, and stay.
pub(crate) fn prose(text: &str) -> Html {
    let text: &str = &without_long_words(text);
    let (mut parts, mut done): (Vec<Html>, usize) = (Vec::new(), 0);
    let quoted: Option<(usize, usize)> = text.find('“').zip(text.rfind('”'));
    for (space, _) in text.match_indices(" `") {
        if space >= done
            && quoted.is_none_or(|(start, end)| !(start..end).contains(&space))
            && let Some((inside, rest)) = text[space + 2..].split_once('`')
        {
            parts.push(html! { (&text[done..=space]) code { (inside) } });
            done = text.len() - rest.len();
        }
    }
    html! { @for part in parts { (part) } (&text[done..]) }
}

/// Rewrites the advice in a message that was worded for the CLI, so that it names the dashboard's buttons.
pub(crate) fn naming_buttons(text: &str) -> String {
    if let Some((cause, _)) = text.rsplit_once("): ")
        && cause.contains("because it has unfinished work (")
    {
        return format!(
            "{cause}): let that finish, which for a dead letter needs a requeue, or choose “Also delete unfinished work…” in the plan; if it belongs to something else with this key, spare it with “Only these event types”"
        );
    }
    let discard: &str = "choose “Also discard the deliveries…”";
    text.replace("add `--release`", "choose “Also let later events run…”")
        .replace("unsubscribe with `--discard`", discard)
        .replace("use `relaybus end-session`", "choose “End session…”")
}

/// Cuts the words that would fill a page, such as a key of 60 KB. The longest delivery id stays whole.
fn without_long_words(text: &str) -> String {
    let words = text
        .split(' ')
        .map(|word| short(word, if word.len() > 1_300 { 60 } else { usize::MAX }));
    words.collect::<Vec<String>>().join(" ")
}

pub(crate) fn state(mood: Mood, word: &str) -> Html {
    let (colour, kind, shape) = match mood {
        Mood::Well => ("ok", "fill", "M1 5a4 4 0 1 0 8 0a4 4 0 1 0-8 0"),
        Mood::Waiting => ("run", "ring", "M2 5a3 3 0 1 0 6 0a3 3 0 1 0-6 0"),
        Mood::Troubled => ("retry", "fill", "M5 1l4.4 8H.6z"),
        Mood::Dead => ("dead", "ring", "m2 2 6 6M8 2 2 8"),
        Mood::Paused => ("hold", "ring", "M3 1v8M7 1v8"),
    };
    html! { span.state.(colour) { svg viewBox="0 0 10 10" aria-hidden="true" { path.(kind) d=(shape) {} } (word) } }
}

pub(crate) fn handler_state(view: &HandlerView) -> Html {
    let of: HandlerState = view.state;
    let mood = match of {
        HandlerState::Running if !view.queue.dead.is_zero() => {
            return state(Mood::Troubled, "has dead letters");
        }
        HandlerState::Running => Mood::Well,
        HandlerState::Paused | HandlerState::RateLimited => Mood::Paused,
        HandlerState::NoWorker | HandlerState::Failing => Mood::Dead,
        _ => Mood::Troubled,
    };
    state(mood, of.as_str())
}

pub(crate) fn delivery_state(delivery: Option<&Delivery>) -> Html {
    match delivery.map_or((DeliveryStatus::Completed, 0), |one| {
        (one.status, one.attempts)
    }) {
        (DeliveryStatus::Pending, 1..) => state(Mood::Troubled, "retrying"),
        (status, _) => status_state(Some(status)),
    }
}

/// `None` stands for a delivery that was removed unhandled.
pub(crate) fn status_state(status: Option<DeliveryStatus>) -> Html {
    match status {
        Some(DeliveryStatus::Completed) => state(Mood::Well, "done"),
        Some(DeliveryStatus::Processing) => state(Mood::Well, "processing"),
        Some(DeliveryStatus::Pending) => state(Mood::Waiting, "pending"),
        Some(DeliveryStatus::Dead) => state(Mood::Dead, "dead"),
        None => state(Mood::Troubled, "removed"),
    }
}

pub(crate) fn card(title: &str, end: Html, body: Html) -> Html {
    html! { section.card { header { h2 { (title) } div.end.key { (end) } } (body) } }
}

pub(crate) fn empty(news: &str) -> Html {
    html! { p.empty { (icons::CHECK) (news) } }
}

pub(crate) fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "–".to_owned(), |value| value.to_string())
}

/// For a list: the page of the row has all of it.
pub(crate) fn short(text: impl AsRef<str>, length: usize) -> String {
    let text = text.as_ref();
    text.char_indices()
        .nth(length)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Cuts the middle of a sentence that quotes a long key, because the counts stand before or after that.
pub(crate) fn without_middle(text: &str, length: usize) -> String {
    let end = text.char_indices().nth_back(length / 2).map(|(end, _)| end);
    match end.filter(|_| text.chars().count() > length) {
        Some(end) => short(text, length / 2) + &text[end..],
        None => text.to_owned(),
    }
}

/// A key, cut to `length`, as a link to its timeline. `event` has that key. Without it, a key that is too long for an address
/// has no link.
pub(crate) fn key_link(
    request: &AuthorizedRequest,
    key: Option<&OrderingKey>,
    event: Option<&EventId>,
    length: usize,
) -> Html {
    let (name, value) = key_parameter(key, event);
    let link = (!value.is_empty()).then(|| request.to("/timeline").with(name, value));
    html! { a.mono href=[link] { (short(or_dash(key), length)) } }
}

/// A link to the plan of an action, for those who may act.
pub(crate) fn button(request: &AuthorizedRequest, action: &Action) -> Html {
    let of_key =
        matches!(action, Action::Pause(target) | Action::Resume(target) if target.key.is_some());
    let label: String = format!(
        "{}{}…",
        action.verb(),
        if of_key { " this key" } else { "" }
    );
    html! { @if request.may_act() { (plan_link(request, action, "", &label)) } }
}

/// A link to the plan of an action, or a form if the action is too long for an address.
pub(crate) fn plan_link(
    request: &AuthorizedRequest,
    action: &Action,
    class: &str,
    label: &str,
) -> Html {
    let (plan, action) = (request.onward("/plan"), packed(action));
    html! {
        @if action.len() <= MAX_ACTION_BYTES {
            a.btn.(class) href=(plan.with("action", action)) { (label) }
        } @else {
            form method="post" action=(plan) { button.btn.(class) name="action" value=(action) { (label) } }
        }
    }
}

/// A form that plans the shown action again with other `fields`. The browser's Back button can return to that plan only
/// if the action fits into an address.
pub(crate) fn update_form(request: &AuthorizedRequest, action: &Action, fields: Html) -> Html {
    let action: String = packed(action);
    let method: Option<&str> = (action.len() > MAX_ACTION_BYTES).then_some("post");
    html! {
        // A posted form keeps the query of its address, and any other replaces that with its fields.
        form.body.row.below id="update" method=[method] action=(request.onward("/plan")) autocomplete="off" {
            input type="hidden" name="action" value=(action);
            input type="hidden" name="back" value=[request.back()];
            (fields)
            button.btn name="update" value="true" { "Update the plan" }
        }
    }
}

/// The checkbox beside a field that takes a handler id.
pub(crate) fn allow_unknown() -> Html {
    html! { label.choice { input type="checkbox" name=(ALLOW_UNKNOWN) value="true"; "It has never run" } }
}

pub(crate) fn more(request: &AuthorizedRequest, name: &str, next: Option<impl Display>) -> Html {
    html! { @if let Some(next) = next { p.after { a.btn href=(request.but(name, next)) { "Next page" } } } }
}

/// Links that set one parameter. The first is what holds without it.
pub(crate) fn choice(request: &AuthorizedRequest, name: &str, choices: &[(&str, &str)]) -> Html {
    let chosen = request.text(name).unwrap_or_default();
    html! {
        nav.seg aria-label=(name) {
            @for (value, word) in choices {
                a href=(request.but(name, value)) aria-current=[(*value == chosen).then_some("true")] { (word) }
            }
        }
        @if choices.iter().all(|(value, _)| *value != chosen) { (pills(request, &[name])) }
    }
}

/// The filters that are set, each a link that takes it away.
pub(crate) fn pills(request: &AuthorizedRequest, names: &[&str]) -> Html {
    html! {
        @for name in names {
            @if let Some(value) = request.text(name) {
                a.pill href=(request.but(name, "")) title="Remove this filter" { (name) " " b { (value) } " ×" }
            }
        }
    }
}

pub(crate) fn slots(running: u64, slots: u64) -> Html {
    html! {
        @if let Some(width) = (46 * running.min(slots)).checked_div(slots) {
            span.slots {
                svg viewBox="0 0 46 6" aria-hidden="true" {
                    rect.s-bg x=".5" y=".5" width="45" height="5" rx="2.5" {}
                    rect.s-on width=(width) height="6" rx="3" {}
                }
                (running) " / " (slots)
            }
        } @else { "–" }
    }
}

pub(crate) fn needs<'a>(
    request: &AuthorizedRequest,
    needs: impl Iterator<Item = &'a Need>,
) -> Html {
    let needs: Vec<_> = needs.map(|one| need(request, one)).collect();
    html! {
        @if !needs.is_empty() { section.card aria-label="Needs attention" { ul.needs { @for need in needs { (need) } } } }
    }
}

fn need(request: &AuthorizedRequest, need: &Need) -> Html {
    let (colour, icon) = match need.kind {
        NeedKind::Dead => ("dead", icons::DEAD),
        NeedKind::Missed | NeedKind::Impaired | NeedKind::Crashing => ("dead", icons::WARNING),
        NeedKind::NoWorker => ("dead", icons::NO_WORKER),
        NeedKind::HeldUp => ("retry", icons::KEY),
        NeedKind::Paused => ("hold", icons::PAUSE),
        _ => ("retry", icons::WARNING),
    };
    let headline: String = without_long_words(&need.headline);
    let around = need
        .handler
        .as_ref()
        .and_then(|id| Some((id, headline.split_once(id.as_str())?)));
    html! {
        li {
            span.badge.(colour) { (icon) }
            div {
                h2 { @if let Some((id, (before, behind))) = around { (before) code { (id) } (behind) } @else { (headline) } }
                p { (prose(&need.detail)) }
            }
            div.acts {
                @if let Some(query) = need.deliveries.as_ref().filter(|_| need.kind != NeedKind::Dead) {
                    a.btn href=(request.to_list(query, need.delivery.as_ref().map(DeliveryId::event_id))) { "View " (listed(query)) }
                }
                @match (&need.delivery, &need.handler, need.safe_remedy()) {
                    (Some(id), _, Some(remedy)) if need.kind == NeedKind::Crashing => {
                        a.btn href=(request.to_delivery(id)) { "Explain" } (button(request, remedy))
                    }
                    (Some(id), ..) => { a.btn href=(request.to_delivery(id)) { "Explain" } }
                    (_, Some(id), _) if need.kind == NeedKind::Dead => {
                        a.btn.main href=(request.to("/dead").with("handler", id)) { "Review" }
                    }
                    (.., Some(remedy)) if request.may_act() => { (button(request, remedy)) }
                    _ if need.kind == NeedKind::Impaired || need.command.starts_with("relaybus workers") => { a.btn href=(request.to("/workers")) { "View workers" } }
                    _ if need.kind == NeedKind::Database => {}
                    _ if need.kind == NeedKind::Timer => { a.btn href=(request.to("/timers")) { "View timers" } }
                    // Only the pause of a backfill has no remedy.
                    (.., None) if need.kind == NeedKind::Paused => { a.btn href=(request.to("/actions")) { "View action" } }
                    (_, Some(id), _) => { a.btn href=(request.to("/handlers").with("id", id)) { "View handler" } }
                    _ => { a.btn href=(request.to("/actions")) { "View action" } }
                }
            }
        }
    }
}

fn listed(query: &Deliveries) -> &'static str {
    match query.status {
        _ if query.retrying => "retries",
        Some(DeliveryStatus::Dead) => "dead letters",
        _ => "deliveries",
    }
}
