//! The overview, of all handlers and of one, and their charts as a table.

use std::borrow::Cow;

use maud::{Html, html};
use relaybus::Result;
use relaybus::admin::words::{counted, number, rough_span, shell_word, span, time};
use relaybus::admin::{
    Action, Count, Deliveries, Figures, HandlerId, HandlerState, HandlerView, Overview, PauseTarget,
};

use super::{dead, delivery, subscriptions};
use crate::request::AuthorizedRequest;
use crate::view::charts::Series;
use crate::view::frame::Page;
use crate::view::parts::{
    allow_unknown, button, card, choice, empty, handler_state, needs, or_dash, plan_link,
};
use crate::view::tables::{self, cell};

/// Handlers on the overview.
const HANDLERS: usize = 12;
const SPANS: [(&str, &str); 5] = [
    ("", "1 h"),
    ("6h", "6 h"),
    ("24h", "24 h"),
    ("7d", "7 d"),
    ("90d", "90 d"),
];

pub(super) async fn page(request: &AuthorizedRequest, overview: &Overview) -> Result<Page> {
    let (totals, now) = (&overview.totals, overview.read_at);
    let problems = counted(
        Count::Exact(overview.needs.len() as u64),
        "problem needs",
        "problems need",
    );
    let title = match overview.needs.len() {
        0 => overview.all_clear(),
        _ => format!("{problems} attention"),
    };
    let lead = html! {
        (number(totals.per_minute)) " deliveries handled per minute. Store: " (overview.store) "."
        @if let Some(mark) = overview.figures.versions.last() {
            " Version " (mark.version) " started at " (time(mark.at, now)) "."
        }
    };
    let charts = charts(request, overview, None).await?;
    let all = html! {
        span.wide { "handlers with problems first" }
        a.btn.small href=(request.to("/handlers")) { "All " (overview.handlers.len() + request.site.extras.borrow().idle_handlers.len()) }
    };
    let body = html! {
        div.stack {
            (needs(request, overview.needs.iter()))
            (super::rate_limits::of(request, &overview.handlers, overview.read_at))
            (totals_card(overview, &overview.handlers, (totals.running, totals.slots, totals.workers)))
            (charts)
            (card("Handlers", all, tables::handlers(request, overview, HANDLERS)))
            (super::recurring::of(&overview.recurring, now))
        }
    };
    Ok(Page::new(title, "relaybus status", body)
        .lead(lead)
        .tools(choice(request, "span", &SPANS)))
}

/// The figures of some handlers together. Slots are shared, so they are given: taken, all, and their workers.
fn totals_card(
    overview: &Overview,
    handlers: &[HandlerView],
    (running, slots, workers): (u64, u64, usize),
) -> Html {
    let queues = || handlers.iter().map(|view| &view.queue);
    let oldest = queues()
        .filter_map(|queue| Some((queue.oldest_due_at?, &queue.handler)))
        .min();
    let dead: Count = queues().map(|queue| queue.dead).sum();
    let points = overview.figures.points.iter();
    let hour =
        points.flat_map(|point| queues().filter_map(|queue| point.handlers.get(&queue.handler)));
    let (handled, failed, died) = hour.fold((0, 0, 0), |sum, figure| {
        (
            sum.0 + figure.handled,
            sum.1 + figure.failed,
            sum.2 + figure.dead,
        )
    });
    let retrying: Count = handlers.iter().map(|view| view.retrying).sum();
    let is_held = handlers
        .iter()
        .any(|view| view.state != HandlerState::Running && !view.queue.waiting.is_zero());
    html! {
        section.card aria-label="Metrics" { dl.figures {
            div {
                dt { "Handled per minute" } dd { (number(handlers.iter().map(|view| view.per_minute).sum())) }
                dd.note { (number(handled)) " in the last hour" }
            }
            div {
                dt { "Due and waiting" } dd.warn[is_held] { (queues().map(|queue| queue.waiting).sum::<Count>()) }
                dd.note { (handlers.iter().map(HandlerView::delayed).sum::<Count>()) " delayed" }
            }
            div {
                dt { "Waiting for a retry" } dd.warn[!retrying.is_zero()] { (retrying) }
                dd.note { (counted(Count::Exact(failed), "failed attempt", "failed attempts")) " in the last hour" }
            }
            div {
                dt { "Oldest due" } dd.warn[is_held] { (or_dash(oldest.map(|(at, _)| rough_span(overview.read_at.since(at))))) }
                dd.note { @if let Some((_, handler)) = oldest { "in " (handler) } @else { "nothing is due" } }
            }
            div {
                dt { "Running" } dd { (running) small { " of " (slots) } }
                dd.note { "on " (counted(Count::Exact(workers as u64), "worker", "workers")) }
            }
            div { dt { "Dead letters" } dd.bad[!dead.is_zero()] { (dead) } dd.note { (number(died)) " in the last hour" } }
        } }
    }
}

async fn figures<'a>(
    request: &AuthorizedRequest,
    overview: &'a Overview,
) -> Result<Cow<'a, Figures>> {
    Ok(match request.duration("span")? {
        Some(span) => Cow::Owned(request.admin.figures(span).await?),
        None => Cow::Borrowed(&overview.figures),
    })
}

async fn charts(
    request: &AuthorizedRequest,
    overview: &Overview,
    handler: Option<&HandlerId>,
) -> Result<Html> {
    let table = request
        .to("/figures")
        .with("span", request.text("span").unwrap_or_default());
    let figures = &figures(request, overview).await?;
    Ok(
        Series { figures, handler }
            .charts(&table.with("id", handler.map_or("", HandlerId::as_str))),
    )
}

pub(super) async fn table(request: &AuthorizedRequest, overview: &Overview) -> Result<Page> {
    let (handler, figures) = (
        request.handler("id").await?,
        &figures(request, overview).await?,
    );
    let series = Series {
        figures,
        handler: handler.as_ref(),
    };
    let columns = [
        ("From", ""),
        ("Handled", "num"),
        ("Failed", "num"),
        ("Dead", "num"),
        ("Wait p50", "num wide"),
        ("Wait p99", "num"),
        ("Oldest", "num wide"),
    ];
    let rows = figures.points.iter().rev().map(|point| {
        let (one, at) = (series.at(point), time(point.at, overview.read_at));
        let [median, most] = [0.5, 0.99].map(|share| or_dash(one.wait.quantile(share).map(span)));
        [
            at,
            number(one.handled),
            number(one.failed),
            number(one.dead),
            median,
            most,
            span(one.oldest),
        ]
        .map(cell)
    });
    let title = format!(
        "Metrics for {}",
        handler.as_ref().map_or("all handlers", HandlerId::as_str)
    );
    let body = html! { div.card { (tables::table(&title, "", columns, rows)) } };
    Ok(Page::new(title, "relaybus top", body).tools(choice(request, "span", &SPANS)))
}

pub(super) async fn handlers(request: &AuthorizedRequest, overview: &Overview) -> Result<Page> {
    let Some(id) = request.handler("id").await? else {
        let body = html! { div.card { (tables::handlers(request, overview, usize::MAX)) } };
        return Ok(Page::new("Handlers", "relaybus handlers", body)
            .lead(cell("Handlers with problems are listed first.")));
    };
    let command = format!("relaybus handlers {}", shell_word(id.as_str()));
    let subscribed =
        crate::subscriptions::read(&request.admin, &overview.workers, Some(&id)).await?;
    let subscribed: Html = subscriptions::of_handler(request, &id, &subscribed, overview.read_at);
    let target = PauseTarget {
        handler: id.clone(),
        key: None,
    };
    let Some(view) = overview
        .handlers
        .iter()
        .find(|view| view.queue.handler == id)
    else {
        let body = html! { (empty("This handler has no workers and no deliveries.")) (subscribed) };
        let pause: Html = button(request, &Action::Pause(target));
        return Ok(Page::new(id.as_str(), command, body).tools(pause));
    };
    let charts = charts(request, overview, Some(&id)).await?;
    let kinds = request
        .admin
        .errors_in(overview, Some(&id), 0..3)
        .await?
        .kinds;
    let errors = dead::groups(request, overview, &kinds).await?;
    let pause = if view.state == HandlerState::Paused {
        Action::Resume(target)
    } else {
        Action::Pause(target)
    };
    let mut retries = Deliveries::default();
    (retries.handler, retries.retrying) = (Some(id.clone()), true);
    let all = html! { a.btn.small href=(request.to("/dead").with("handler", &id)) { "All error groups" } };
    let body = html! {
        div.stack {
            (needs(request, overview.needs.iter().filter(|need| need.concerns(view))))
            @if !view.retrying.is_zero() { (super::bulk::card_for(request, &retries, overview.read_at)) }
            (super::rate_limits::of(request, std::slice::from_ref(view), overview.read_at))
            (totals_card(overview, std::slice::from_ref(view), (view.running, view.slots, view.workers.len())))
            (charts)
            (card("Details", html! {}, facts(request, overview, view)))
            (subscribed)
            (card("Dead letters", all, errors))
        }
    };
    let tools = html! {
        a.btn href=(request.to("/deliveries").with("handler", &id)) { "View deliveries" }
        (button(request, &pause)) (choice(request, "span", &SPANS))
    };
    Ok(Page::new(id.as_str(), command, body)
        .lead(handler_state(view))
        .tools(tools))
}

fn facts(request: &AuthorizedRequest, overview: &Overview, view: &HandlerView) -> Html {
    let id = &view.queue.handler;
    let run = |share| or_dash(view.recent.run.quantile(share).map(span));
    html! {
        div.body {
            dl.facts {
                @if let Some(policy) = &view.policy { dt { "Events" } dd.mono { (policy.events.join(", ")) } (delivery::policy(policy)) }
                dt { "Run time" } dd { "p50 " (run(0.5)) ", p95 " (run(0.95)) }
                dt { "Failed" } dd { (number(view.recent.failed + view.recent.dead)) " attempts in the last five minutes" }
                @if let Some(owner) = &view.owner { dt { "Owner" } dd.mono { (owner) } }
                dt { "Workers" } dd.mono { @if view.workers.is_empty() { "none" } (view.workers.join(", ")) }
            }
            @if request.may_act() && view.workers.is_empty() {
                form.row.after action=(request.to("/plan")) {
                    input type="hidden" name="from" value=(id);
                    label.field { "Reassign deliveries to" input name="to" list="handlers" required; }
                    (allow_unknown())
                    datalist id="handlers" { @for other in &overview.handlers { option value=(other.queue.handler) {} } }
                    button.btn { "Hand over…" }
                }
                @if let Some(discard) = overview.needs.iter().filter(|need| need.concerns(view)).find_map(|need| need.discard.as_ref()) {
                    div.after { "Only if the handler was removed permanently: " (plan_link(request, discard, "danger", "Delete its deliveries…")) }
                }
            }
        }
    }
}
