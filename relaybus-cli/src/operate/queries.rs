//! The commands that query the store without changing it.

use std::time::Duration;

use relaybus::admin::words::printable;
use relaybus::admin::{
    Action, Admin, DeadLetters, Deliveries, DeliveryStatus, HandlerId, Overview, Why,
};
use relaybus::clock::{Clock, SystemClock, Timestamp};

use super::arguments::{DeadListing, Filter, Key, Paging, Question, Status};
use super::output::Output;
use super::subscriptions::{self, SubscriptionView};
use super::suggestions::in_prose;
use super::tables::Tables;
use super::text::{Text, Tone};
use super::{recurring, scans, selection, timeline, views};
use crate::outcome::{Failure, Outcome};

pub(super) async fn ask(
    admin: &Admin,
    question: Question,
    out: &Output,
) -> Result<Outcome, Failure> {
    let tables = tables(admin, out).await?;
    if let Some(handler) = handler_of(&question) {
        admin.require_known(handler).await?;
    }
    match question {
        Question::Status {
            watch,
            quiet,
            exact,
        } => {
            let admin = if exact {
                &admin.clone().count_exactly()
            } else {
                admin
            };
            return status(admin, watch, (!quiet).then_some(out)).await;
        }
        Question::Handlers { id } => handlers(admin, id, tables, out).await?,
        Question::Subscriptions { handler } => {
            subscriptions::list(admin, handler.as_ref(), tables, out).await?;
        }
        Question::Recurring => recurring::list(admin, tables, out).await?,
        Question::Workers { ended: true } => {
            let workers = admin.ended_workers(100).await?;
            out.show(&workers, tables.workers(&workers))?;
        }
        Question::Workers { ended: false } => {
            let workers = admin.workers().await?;
            // Read the current time after the query. With an earlier time, a dead worker's lease would appear to be
            // still valid.
            let tables = self::tables(admin, out).await?;
            let mut text = tables.workers(&workers);
            text.line("").append(tables.sessions(&workers));
            out.show(&workers, text)?;
        }
        Question::Keys(paging) => {
            let (handler, after) = (paging.handler.as_ref(), paging.after.as_deref());
            let page = admin.held_keys(handler, after, paging.limit).await?;
            out.show(
                &page,
                views::with_more(tables.keys(&page.items), page.next.as_deref()),
            )?;
        }
        Question::List {
            paging,
            filter,
            status,
            all,
        } => {
            let query: Deliveries = query(&paging, filter, status, tables.now)?;
            scans::list(admin, query, (!all).then_some(paging.limit), tables, out).await?;
        }
        Question::Show(named) => {
            let found = admin
                .explain(&admin.resolve_known(&named.id).await?)
                .await?;
            out.show(&found, views::delivery(&found))?;
        }
        Question::Explain(named) => {
            let found = admin
                .explain(&admin.resolve_known(&named.id).await?)
                .await?;
            out.show(&found, views::explanation(&found))?;
            match found.why {
                Why::Done => {}
                Why::Running { lease_until, .. } if lease_until > found.read_at => {}
                _ => return Ok(Outcome::Found),
            }
        }
        Question::Timeline(Key { key }) => return timeline::print(admin, &key, out).await,
        Question::Find { text, after, all } => {
            scans::find(admin, &text, after.as_deref(), all, tables, out).await?
        }
    }
    Ok(Outcome::Clean)
}

fn handler_of(question: &Question) -> Option<&HandlerId> {
    match question {
        Question::Handlers { id: handler } | Question::Subscriptions { handler } => {
            handler.as_ref()
        }
        Question::Keys(paging) | Question::List { paging, .. } => paging.handler.as_ref(),
        _ => None,
    }
}

fn query(
    paging: &Paging,
    filter: Filter,
    status: Option<Status>,
    now: Timestamp,
) -> relaybus::Result<Deliveries> {
    let mut query: Deliveries = selection::query(filter, now)?;
    (query.handler, query.after) = (paging.handler.clone(), paging.after.clone());
    query.retrying = matches!(status, Some(Status::Retrying));
    query.status = status.map(|status| match status {
        Status::Pending | Status::Retrying => DeliveryStatus::Pending,
        Status::Processing => DeliveryStatus::Processing,
        Status::Dead => DeliveryStatus::Dead,
    });
    Ok(query)
}

async fn tables(admin: &Admin, out: &Output) -> Result<Tables, Failure> {
    Ok(Tables {
        now: admin.now().await?,
        width: out.width,
    })
}

async fn status(
    admin: &Admin,
    watch: Option<Duration>,
    out: Option<&Output>,
) -> Result<Outcome, Failure> {
    let mut overview = admin.overview().await?;
    loop {
        if let Some(out) = out {
            if watch.is_some() {
                out.clear()?;
            }
            out.show(&overview, views::status(&overview, out.width))?;
        }
        match watch.filter(|_| out.is_some_and(|out| !out.is_closed.get())) {
            Some(interval) => overview = next_overview(admin, interval).await,
            None if overview.needs.is_empty() => return Ok(Outcome::Clean),
            None => return Ok(Outcome::Found),
        }
    }
}

/// Retries after errors, so that `--watch` survives a database restart.
async fn next_overview(admin: &Admin, interval: Duration) -> Overview {
    loop {
        let interval = interval.max(Duration::from_millis(100));
        SystemClock::default().sleep(interval).await;
        match admin.overview().await {
            Ok(overview) => return overview,
            Err(error) => eprintln!("could not refresh: {}", printable(&error.to_string())),
        }
    }
}

async fn handlers(
    admin: &Admin,
    id: Option<HandlerId>,
    tables: Tables,
    out: &Output,
) -> Result<(), Failure> {
    let overview = admin.overview().await?;
    let Some(id) = id else {
        let mut text: Text = tables.handlers(&overview.handlers, &overview.figures);
        text.append(views::global_limits(&overview.handlers));
        return out.show(&overview.handlers, text);
    };
    let subscribed: Vec<SubscriptionView> = subscriptions::read(admin, Some(&id)).await?;
    let view = match overview
        .handlers
        .iter()
        .find(|view| view.queue.handler == id)
    {
        Some(view) => view,
        None => return subscriptions::show_idle_handler(&id, &subscribed, tables, out),
    };
    let mut next = Deliveries::default();
    next.handler = Some(id.clone());
    let (next, errors) = (
        admin.deliveries(&next, 5).await?,
        admin.errors_in(&overview, Some(&id), 0..5).await?,
    );
    let mut text = tables.handlers(std::slice::from_ref(view), &overview.figures);
    text.append(views::global_limits(std::slice::from_ref(view)));
    for part in [
        views::handler(view, overview.read_at),
        tables.deliveries(&next.items),
        tables.kinds(&errors.kinds),
    ] {
        text.line("").append(part);
    }
    if !subscribed.is_empty() {
        text.line("")
            .append(subscriptions::table(&subscribed, tables));
    }
    let needs = overview.needs.iter().filter(|need| need.concerns(view));
    for need in needs {
        text.line("")
            .toned(Tone::Trouble, need.headline.clone())
            .line(in_prose(&need.detail));
        if let Some(remedy) = need.safe_remedy() {
            text.toned(Tone::Command, format!("  {}", remedy.command()));
        }
    }
    out.show(view, text)
}

pub(super) async fn dead(admin: &Admin, listing: DeadListing, out: &Output) -> Result<(), Failure> {
    let (limit, tables) = (
        listing.limit.unwrap_or(20).max(1),
        tables(admin, out).await?,
    );
    if let Some(handler) = &listing.handler {
        admin.require_known(handler).await?;
    }
    if listing.message.is_some() {
        let mut query = Deliveries::default();
        (query.handler, query.message, query.status) =
            (listing.handler, listing.message, Some(DeliveryStatus::Dead));
        return scans::list(admin, query, None, tables, out).await;
    }
    let errors = admin.errors(listing.handler.as_ref(), 0..limit).await?;
    let mut text = tables.kinds(&errors.kinds);
    if errors.total.number() > errors.kinds.len() as u64 {
        text.line(format!(
            "Showing {} of {} error groups: raise --limit to see more",
            errors.kinds.len(),
            errors.total
        ));
    }
    if let Some(kind) = errors.kinds.first() {
        let requeue = Action::requeue(
            DeadLetters::of(kind.handler.clone())
                .error(kind.id)
                .until(kind.last_at),
        );
        let message = kind
            .newest
            .error
            .as_ref()
            .map_or("", |error| &error.message);
        text.line("")
            .line(format!("Latest error in group {}: {message}", kind.id));
        let mut others = kind.earlier.iter().filter_map(|one| one.error.as_ref());
        if let Some(other) = others.find(|other| other.message != message) {
            text.line(format!("Another one: {}", other.message))
                .line("If their causes differ, select by text with `--message`.");
        }
        let code = kind
            .newest
            .error
            .as_ref()
            .and_then(|error| error.code.as_deref());
        if code == Some("RELAYBUS_ATTEMPTS_EXHAUSTED") {
            text.toned(
                Tone::Trouble,
                "Fix the handler first, or a requeue may crash a worker again.",
            );
        }
        text.line("Requeue a few as a test, then the rest:")
            .toned(
                Tone::Command,
                format!("  {}", requeue.clone().first(10).command()),
            )
            .toned(Tone::Command, format!("  {}", requeue.command()));
        if errors
            .kinds
            .iter()
            .filter(|other| other.handler == kind.handler)
            .count()
            > 1
        {
            let all = Action::requeue(DeadLetters::of(kind.handler.clone()).until(tables.now));
            text.line(format!("Or requeue all error groups of {}:", kind.handler))
                .toned(Tone::Command, format!("  {}", all.command()));
        }
    }
    out.show(&errors, text)
}

pub(super) async fn actions(
    admin: &Admin,
    before: Option<u64>,
    limit: usize,
    out: &Output,
) -> Result<(), Failure> {
    let actions = admin.actions(before, limit).await?;
    let text = tables(admin, out).await?.actions(&actions);
    out.show(&actions, text)
}
