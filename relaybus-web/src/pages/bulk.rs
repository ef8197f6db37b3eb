//! The forms that act on many dead letters or retries of one handler at once.

use maud::{Html, html};
use relaybus::admin::{Action, DeadLetters, Deliveries, DeliveryStatus, Retries};
use relaybus::clock::Timestamp;
use relaybus::event::EventType;
use relaybus::{Error, Result};

use crate::input;
use crate::request::{AuthorizedRequest, KEY_OF, MAX_ACTION_BYTES, packed};
use crate::view::parts::card;

/// The card for the dead letters or retries that `query` lists. It is empty for other lists. Dead letters after `now`
/// are left out, because the operator has not seen them.
pub(super) fn card_for(request: &AuthorizedRequest, query: &Deliveries, now: Timestamp) -> Html {
    let (Some(handler), true) = (query.handler.clone(), request.may_act()) else {
        return html! {};
    };
    let own: Deliveries = query.clone();
    let is_filtered: bool = own.error.is_some()
        || own.message.is_some()
        || own.key.is_some()
        || own.event_type.is_some()
        || own.since.is_some()
        || own.until.is_some();
    let which: &str = if is_filtered { "matching " } else { "" };
    let (title, gentle, drastic) = if query.retrying {
        let title: String = format!("All {which}retries of {handler}");
        let mut all = Retries::of(handler);
        (all.error, all.key, all.event_type) = (own.error, own.key, own.event_type);
        (all.since, all.until) = (own.since, own.until);
        (
            title,
            Action::run_retries(all.clone()),
            Action::give_up_retries(all),
        )
    } else if query.status == Some(DeliveryStatus::Dead) {
        let title: String = format!("All {which}dead letters of {handler}");
        let mut all = DeadLetters::of(handler);
        (all.error, all.key, all.event_type) = (own.error, own.key, own.event_type);
        (all.since, all.until) = (own.since, own.until);
        let selection: DeadLetters = all.until(now);
        (
            title,
            Action::requeue(selection.clone()),
            Action::Discard { selection },
        )
    } else {
        return html! {};
    };
    // The actions have no message filter. It comes from the field, so that an emptied field removes it.
    let (verb, gentle, drastic) = (drastic.verb(), packed(&gentle), packed(&drastic));
    let method: Option<&str> = (gentle.len() > MAX_ACTION_BYTES).then_some("post");
    let form = html! {
        form.body.row.bulk id="bulk" action=(request.to("/plan")) {
            @for (name, value) in filters(request, query) { input type="hidden" name=(name) value=(value); }
            label.field { "Error contains" input name="message" size="16" value=[&query.message]; }
            button.btn formaction=(request.to("/deliveries")) { "Filter" }
            @if !query.retrying { button.btn.plain formaction=(request.to("/save")) { "Save as JSON lines, redacted" } }
            div.row {
                label.field { "Only the " (if query.retrying { "first" } else { "oldest" }) input name="first" size="4" inputmode="numeric" placeholder="all" value=[request.text("first")]; }
                label.field { "Spread over" input name="spread" size="9" placeholder="all at once" value=[request.text("spread")]; }
                button.btn.main name="action" value=(gentle) formmethod=[method] { @if query.retrying { "Run all now…" } @else { "Requeue all…" } }
                button.btn.danger name="action" value=(drastic) formmethod=[method] { (verb) " all…" }
            }
        }
    };
    card(&title, html! {}, form)
}

/// The parameters that make the list and the download select what the actions select, apart from the message.
fn filters(
    request: &AuthorizedRequest,
    query: &Deliveries,
) -> impl Iterator<Item = (&'static str, String)> {
    let key = match request.text(KEY_OF) {
        Some(event) => (KEY_OF, Some(event.to_owned())),
        None => ("key", query.key.as_ref().map(ToString::to_string)),
    };
    let all: [(&str, Option<String>); 7] = [
        (
            "status",
            Some(if query.retrying { "retrying" } else { "dead" }.to_owned()),
        ),
        ("handler", query.handler.as_ref().map(ToString::to_string)),
        ("error", query.error.as_ref().map(ToString::to_string)),
        key,
        ("type", query.event_type.as_ref().map(ToString::to_string)),
        ("since", query.since.as_ref().map(ToString::to_string)),
        ("until", query.until.as_ref().map(ToString::to_string)),
    ];
    all.into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
}

/// Applies the fields of these forms, and of those on a plan, to an action.
pub(super) async fn narrow(request: &AuthorizedRequest, mut action: Action) -> Result<Action> {
    if let Some(text) = request.text("message") {
        match &mut action {
            Action::Requeue { selection, .. } | Action::Discard { selection } => {
                selection.message = Some(text.to_owned())
            }
            Action::RunRetries { selection, .. } | Action::GiveUpRetries { selection, .. } => {
                selection.message = Some(text.to_owned())
            }
            _ => {}
        }
    }
    match (&mut action, request.text("update")) {
        (Action::Backfill { since, .. }, Some(_)) => {
            *since = request.since(request.admin.now().await?)?
        }
        (Action::EraseKey { types, .. }, Some(_)) => {
            // A stray comma is an error, because no type at all would mean every type.
            let names = request
                .text("type")
                .into_iter()
                .flat_map(|all| all.split(','));
            *types = names
                .map(|name| EventType::new(name.trim()))
                .collect::<Result<_>>()?;
        }
        _ => {}
    }
    let first: Option<u64> = request.text("first").map(input::count).transpose()?;
    let spread = request.duration("spread")?;
    // An ignored limit would widen the action.
    if (first.is_some() || spread.is_some())
        && !matches!(action, Action::Requeue { .. } | Action::RunRetries { .. })
    {
        return Err(Error::configuration(format!(
            "“{}” cannot be limited to some deliveries or spread over time: go back and choose all deliveries, without a delay",
            action.verb()
        )));
    }
    let action: Action = first.into_iter().fold(action, Action::first);
    Ok(spread.into_iter().fold(action, Action::spread))
}
