//! The commands that only read.

use std::cell::Cell;
use std::time::Duration;

use relaybus::Error;
use relaybus::admin::words::printable;
use relaybus::admin::{
    Action, Admin, DeadLetters, Deliveries, Delivery, DeliveryId, DeliveryStatus, HandlerId,
    Overview, Why,
};
use relaybus::clock::{Clock, SystemClock, Timestamp};

use super::arguments::{Filter, Paging, Question, Status};
use super::output::Output;
use super::subscriptions::{self, SubscriptionView};
use super::tables::Tables;
use super::text::Tone;
use super::views;
use crate::outcome::{Failure, Outcome};

/// The page size for commands that read all pages.
const PAGE: usize = 500;

pub(super) async fn ask(
    admin: &Admin,
    question: Question,
    out: &Output,
) -> Result<Outcome, Failure> {
    let tables = tables(admin, out).await?;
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
        Question::Workers { ended: true } => {
            let workers = admin.ended_workers(100).await?;
            out.show(&workers, tables.workers(&workers))?;
        }
        Question::Workers { ended: false } => {
            let workers = admin.workers().await?;
            // The lease of a dead process is said to have ended just now.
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
            let limit = (!all).then_some(paging.limit);
            list(
                admin,
                query(paging, filter, status, tables.now),
                limit,
                tables,
                out,
            )
            .await?;
        }
        Question::Show(named) => {
            let found = admin.explain(&admin.resolve(&named.id).await?).await?;
            out.show(&found, views::delivery(&found))?;
        }
        Question::Explain(named) => {
            let found = admin.explain(&admin.resolve(&named.id).await?).await?;
            out.show(&found, views::explanation(&found))?;
            match found.why {
                Why::Done { actions } if actions.is_empty() => {}
                Why::Running { lease_until, .. } if lease_until > found.read_at => {}
                _ => return Ok(Outcome::Found),
            }
        }
        Question::Find { text, after } => {
            let found = admin.find(&text, after.as_deref()).await?;
            out.show(&found, views::found(&found, tables))?;
        }
    }
    Ok(Outcome::Clean)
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
        return out.show(
            &overview.handlers,
            tables.handlers(&overview.handlers, &overview.figures),
        );
    };
    let subscribed: Vec<SubscriptionView> = subscriptions::read(admin, Some(&id)).await?;
    let view = match overview
        .handlers
        .iter()
        .find(|view| view.queue.handler == id)
    {
        Some(view) => view,
        None if subscribed.is_empty() => {
            return Err(Error::configuration(format!(
                "`{id}` has no workers and no deliveries: `relaybus handlers` lists the known handlers"
            ))
            .into());
        }
        None => return subscriptions::show_idle_handler(&id, &subscribed, tables, out),
    };
    let mut next = Deliveries::default();
    next.handler = Some(id.clone());
    let (next, errors) = (
        admin.deliveries(&next, 5).await?,
        admin.errors_in(&overview, Some(&id), 0..5).await?,
    );
    let mut text = tables.handlers(std::slice::from_ref(view), &overview.figures);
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
    let needs = overview
        .needs
        .iter()
        .filter(|need| need.handler.as_ref() == Some(&id));
    for remedy in needs.filter_map(|need| need.remedy.as_ref()) {
        text.toned(Tone::Command, format!("  {}", remedy.command()));
    }
    out.show(view, text)
}

fn query(paging: Paging, filter: Filter, status: Option<Status>, now: Timestamp) -> Deliveries {
    let mut query = Deliveries::default();
    (query.handler, query.after) = (paging.handler, paging.after);
    (query.key, query.event_type, query.error) = (filter.key, filter.event_type, filter.error);
    query.since = filter.since.map(|since| since.at(now));
    query.until = filter.until.map(|until| until.at(now));
    query.status = status.map(|status| match status {
        Status::Pending => DeliveryStatus::Pending,
        Status::Processing => DeliveryStatus::Processing,
        Status::Dead => DeliveryStatus::Dead,
    });
    query
}

async fn list(
    admin: &Admin,
    query: Deliveries,
    limit: Option<usize>,
    tables: Tables,
    out: &Output,
) -> Result<(), Failure> {
    if let Some(limit) = limit {
        let page = admin.deliveries(&query, limit).await?;
        return out.show(
            &page,
            views::with_more(tables.deliveries(&page.items), page.next.as_deref()),
        );
    }
    each_page(admin, query, out, async |page| {
        if out.is_json {
            page.iter().try_for_each(|delivery| out.json(delivery))
        } else {
            out.text(&tables.deliveries(page))
        }
    })
    .await
}

async fn each_page(
    admin: &Admin,
    mut query: Deliveries,
    out: &Output,
    print: impl AsyncFn(&[Delivery]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    loop {
        let page = admin.deliveries(&query, PAGE).await?;
        if !page.items.is_empty() {
            print(&page.items).await?;
        }
        query.after = page.next;
        if query.after.is_none() || out.is_closed.get() {
            return Ok(());
        }
    }
}

pub(super) async fn dead(
    admin: &Admin,
    handler: Option<&HandlerId>,
    limit: usize,
    out: &Output,
) -> Result<(), Failure> {
    let errors = admin.errors(handler, 0..limit.max(1)).await?;
    let mut text = tables(admin, out).await?.kinds(&errors.kinds);
    if let Some(id) = handler.filter(|_| errors.kinds.is_empty()) {
        let known = admin.handlers().await?;
        if !known.iter().any(|view| view.queue.handler == *id)
            && subscriptions::read(admin, Some(id)).await?.is_empty()
        {
            text.line(format!(
                "{id} has no workers and no deliveries: check the handler id."
            ));
        }
    }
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
            .line(format!("Latest error in group {}: {message}", kind.id))
            .line("Requeue a few as a test, then the rest:")
            .toned(
                Tone::Command,
                format!("  {}", requeue.clone().first(10).command()),
            )
            .toned(Tone::Command, format!("  {}", requeue.command()));
    }
    out.show(&errors, text)
}

/// Exports dead letters and prints the command that discards them. A dead letter is timestamped before its
/// commit, so the discard could select more than were saved. The user must therefore compare the two counts.
pub(super) async fn save(
    admin: &Admin,
    selection: DeadLetters,
    out: &Output,
) -> Result<(), Failure> {
    let (selection, saved) = (selection.until(admin.now().await?), Cell::new(0));
    let print = async |page: &[Delivery]| {
        saved.set(saved.get() + page.len());
        let letters = admin.with_events(page).await?;
        letters.iter().try_for_each(|one| out.json(one))
    };
    each_letter(admin, selection.clone(), out, print).await?;
    if !out.is_json && !out.is_closed.get() {
        let saved = saved.get();
        eprintln!(
            "{saved} saved from the dead-letter queue. To discard these dead letters, run this command on the same store, and check that it shows the same count before you confirm:"
        );
        eprintln!("  {}", Action::Discard { selection }.command());
    }
    Ok(())
}

async fn each_letter(
    admin: &Admin,
    selection: DeadLetters,
    out: &Output,
    print: impl AsyncFn(&[Delivery]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    if let Some(event) = selection.event.clone() {
        let found = admin
            .explain(&DeliveryId::new(selection.handler.clone(), event))
            .await?;
        return print(found.delivery.filter(|one| selection.has(one)).as_slice()).await;
    }
    let mut query = Deliveries::default();
    (query.handler, query.status) = (Some(selection.handler), Some(DeliveryStatus::Dead));
    (query.key, query.event_type, query.error) =
        (selection.key, selection.event_type, selection.error);
    (query.since, query.until) = (selection.since, selection.until);
    each_page(admin, query, out, print).await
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
