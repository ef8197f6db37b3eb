//! The page for one delivery: the reason for its state, its history and its event.

use maud::{Html, html};
use relaybus::Result;
use relaybus::admin::words::{counted, number, shell_word, span, time};
use relaybus::admin::{
    Action, Count, Delivery, DeliveryId, EventView, Explanation, HandlerPolicy, PauseTarget, Why,
};

use crate::request::{AuthorizedRequest, packed};
use crate::view::frame::Page;
use crate::view::icons;
use crate::view::parts::{
    allow_unknown, button, card, delivery_state, key_link, or_dash, prose, status_state,
};
use crate::view::payload::payload;
use crate::view::tables::table;

pub(super) async fn page(request: &AuthorizedRequest) -> Result<Page> {
    let id = request
        .admin
        .resolve_known(&request.needed::<String>("id")?)
        .await?;
    let found = &request.admin.explain(&id).await?;
    let (handler, command) = (
        id.handler(),
        format!("relaybus show {}", shell_word(&id.to_string())),
    );
    let Some(event) = &found.event else {
        return Ok(Page::new(id.to_string(), command, why(request, found)));
    };
    let raw = html! {
        span { (number(event.payload_bytes as u64)) " bytes" }
        @if event.payload.is_some() { a.btn.small href=(request.to("/payload").with("id", &event.id)) { "Raw" } }
    };
    let unread = || html! { p.body.soft { "Your view-only access does not include payloads." } };
    let body = html! {
        div.two {
            div.stack {
                (why(request, found))
                div.last {
                    @if event.is_erased {
                        (card("Payload", html! {}, html! { p.body.soft { "The payload and the headers have been erased." } }))
                    } @else {
                        (card("Payload", raw, event.payload.as_deref().map_or_else(unread, payload)))
                    }
                }
            }
            div.stack {
                (card("History", html! {}, story(found, event)))
                (card("The event’s other handlers", html! {}, others(request, found, event)))
                (card("Details", html! {}, facts(request, found, event)))
            }
        }
    };
    let tools = html! {
        div.row {
            @if let (Some(link), Some(trace)) = (&request.site.settings.trace_link, &event.trace_id) {
                a.btn href=(link.replace("{trace_id}", trace)) { "Trace" }
            }
            @if found.why == Why::Done && !event.is_erased {
                (button(request, &Action::DeliverAgain { delivery: id.clone() }))
            }
            @if event.key.is_some() && !found.remedies.iter().any(|remedy| matches!(remedy, Action::Resume(_))) {
                (button(request, &Action::Pause(PauseTarget { handler: handler.clone(), key: event.key.clone() })))
            }
        }
    };
    let page = Page::new(format!("{} for {handler}", event.event_type), command, body);
    Ok(page.lead(html! { span.mono { (event.id) } }).tools(tools))
}

fn why(request: &AuthorizedRequest, found: &Explanation) -> Html {
    let is_calm = match &found.why {
        Why::Done => true,
        Why::Running {
            lease_until, since, ..
        } => *lease_until > found.read_at && since.is_none(),
        Why::GlobalLimit { owner, .. } => owner.is_some(),
        why => *why == Why::Next { is_late: false },
    };
    let error = |delivery: &Delivery| html! { @if let Some(error) = &delivery.error { div.told { (error.message) } } };
    let remedies = html! { @for remedy in &found.remedies { (button(request, remedy)) } };
    let behind = html! { p { (counted(found.behind, "event is waiting", "events are waiting")) " behind it." } };
    html! {
        section.card.why.calm[is_calm] {
            header { (if is_calm { icons::CHECK } else { icons::WARNING }) h2 { (prose(&found.sentence)) } }
            @if let Why::Behind { first, because, ahead, .. } = &found.why {
                ol.body.chain {
                    li.link { span.pin.retry { "1" } div {
                        p.top { (first.event_type) ", stored at " (time(first.stored_at, found.read_at)) }
                        (error(first))
                        p { (because.sentence(found.read_at)) "." }
                        div.row { (remedies) a.btn.plain href=(request.to_delivery(&first.id)) { "Open delivery" } }
                    } }
                    @if ahead.number() > 1 {
                        @let between = if let Count::Exact(ahead) = ahead { Count::Exact(ahead - 1) } else { *ahead };
                        li.link { span.pin { "2" } p.top { (counted(between, "more event", "more events")) " with this key" } }
                    }
                    li.link {
                        span.pin.here { @if ahead.number() < 99 { (ahead.number() + 1) } @else { "…" } }
                        div { p.top { "This delivery" } (behind) }
                    }
                }
            } @else if found.delivery.is_some() || !crate::view::is_empty(&remedies) {
                div.body {
                    @if let Some(delivery) = &found.delivery { (error(delivery)) @if !found.behind.is_zero() { (behind) } }
                    div.row.after {
                        (remedies)
                        @if matches!(found.why, Why::NoWorker { .. } | Why::Paused(_) | Why::RateLimited(_)) {
                            (button(request, &Action::give_up(found.id.clone())))
                        }
                    }
                }
            }
        }
    }
}

fn story(found: &Explanation, event: &EventView) -> Html {
    let at = |at| html! { time { (time(at, found.read_at)) } };
    let handlers = counted(
        Count::Exact(event.handlers.len() as u64),
        "handler",
        "handlers",
    );
    html! {
        ol.body.time {
            li { (at(event.occurred_at)) span.b { "Published by " b { (event.source) } } }
            li { (at(event.stored_at)) span.b { "Stored for " (handlers) } }
            @if let Some(delivery) = &found.delivery {
                @for failure in &delivery.failures { li { (at(failure.at)) span.b { "Failed" small { (failure.message) } } } }
                li.now {
                    time { "now" }
                    span.b {
                        (delivery_state(Some(delivery)))
                        small {
                            (counted(Count::Exact(delivery.attempts.into()), "attempt", "attempts"))
                            ", due at " (time(delivery.due_at, found.read_at))
                        }
                    }
                }
            }
        }
    }
}

fn others(request: &AuthorizedRequest, found: &Explanation, event: &EventView) -> Html {
    let rows = event
        .handlers
        .iter()
        .filter(|handler| *handler != found.id.handler())
        .map(|handler| {
            let id = DeliveryId::new(handler.clone(), event.id.clone());
            [
                html! { a.name href=(request.to_delivery(&id)) { (handler) } },
                if event.status_of(handler, &found.others).is_none() {
                    status_state(None)
                } else {
                    delivery_state(found.others.iter().find(|other| other.id == id))
                },
            ]
        });
    html! {
        (table("Other deliveries of this event", "The event has no other handlers.", [("Handler", ""), ("Status", "num")], rows))
        @if request.may_act() {
            form.body.row action=(request.to("/plan")) {
                input type="hidden" name="event" value=(packed(&event.id));
                label.field { "Another handler" input name="to" size="14" required; }
                (allow_unknown())
                button.btn { "Deliver…" }
            }
        }
    }
}

fn facts(request: &AuthorizedRequest, found: &Explanation, event: &EventView) -> Html {
    let handler = found.id.handler();
    let find = |text: &str| html! { a href=(request.to("/find").with("q", text)) { (text) } };
    html! {
        dl.body.facts {
            dt { "Handler" } dd.mono { a href=(request.to("/handlers").with("id", handler)) { (handler) } }
            @if let Some(key) = &event.key {
                dt { "Key" } dd {
                    (key_link(request, Some(key), Some(&event.id), usize::MAX))
                    " " a.btn.small href=(request.to_key(&found.id, key)) { "Unfinished deliveries" }
                }
            }
            @if let Some(of) = &found.policy { (policy(of)) }
            dt { "Correlation" } dd.mono { (find(&event.correlation_id)) }
            @if let Some(cause) = &event.causation_id { dt { "Caused by" } dd.mono { (find(cause)) } }
            @for (name, value) in &event.headers { dt { (name) } dd.mono { (value) } }
        }
    }
}

pub(super) fn policy(policy: &HandlerPolicy) -> Html {
    html! {
        dt { "Order" } dd { @if policy.replays { "in order per key, but recently handled events may run again after a crash" } @else { "strict, one event per key at a time" } }
        dt { "Effect" } dd { @if policy.is_transactional { "exactly once (transactional)" } @else { "at least once" } }
        dt { "Retries" }
        dd {
            @if let Some(attempts) = policy.attempts { (attempts) " attempts" } @else { "no limit" }
            ", with backoff from " (span(policy.initial_delay)) " to " (span(policy.max_delay))
        }
        @if policy.parks { dt { "Dead letters" } dd { "block their key until they are requeued or discarded" } }
        @if let Some(limits) = policy.global_limits() { dt { "Global limits" } dd.mono { (limits) } }
        dt { "Timeout" } dd { (or_dash(policy.timeout.map(span))) }
    }
}
