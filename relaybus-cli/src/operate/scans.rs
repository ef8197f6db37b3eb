//! The lists and searches that may scan much of the store. They report their progress on standard error.

use std::io::{Write, stderr};
use std::time::Duration;

use relaybus::admin::words::{number, time};
use relaybus::admin::{Admin, Deliveries, Delivery, Found, Page};
use relaybus::clock::{Clock, SystemClock};

use super::output::Output;
use super::tables::Tables;
use super::text::Text;
use super::views;
use crate::outcome::Failure;

/// The page size for commands that read all pages.
const PAGE: usize = 500;
/// The time between two lines of progress.
const REPORT_EVERY: Duration = Duration::from_secs(2);

/// Prints a full page, or all pages if there is no `limit`.
pub(super) async fn list(
    admin: &Admin,
    mut query: Deliveries,
    limit: Option<usize>,
    tables: Tables,
    out: &Output,
) -> Result<(), Failure> {
    let mut found: usize = 0;
    let mut items: Vec<Delivery> = Vec::new();
    loop {
        let wanted: usize = limit.map_or(PAGE, |limit| limit.clamp(1, 2 * PAGE) - found);
        let page: Page<Delivery> = admin
            .deliveries_within(&query, wanted, REPORT_EVERY)
            .await?;
        let is_full: bool = page.items.len() >= wanted;
        (found, query.after) = (found + page.items.len(), page.next);
        match limit {
            Some(_) => items.extend(page.items),
            None if out.is_json => page
                .items
                .iter()
                .try_for_each(|delivery| out.json(delivery))?,
            None if !page.items.is_empty() || found == 0 && query.after.is_none() => {
                out.text(&table(&page.items, &query, tables))?
            }
            None => {}
        }
        if query.after.is_none() || is_full && limit.is_some() || out.is_closed.get() {
            break;
        }
        if !is_full {
            drop(writeln!(
                stderr(),
                "Still searching: {} found so far",
                number(found as u64)
            ));
        }
    }
    if limit.is_none() {
        return Ok(());
    }
    let text: Text = views::with_more(table(&items, &query, tables), query.after.as_deref());
    out.show(
        &Page {
            items,
            next: query.after,
        },
        text,
    )
}

fn table(deliveries: &[Delivery], query: &Deliveries, tables: Tables) -> Text {
    if deliveries.is_empty() && query.status.is_none() && query.error.is_none() {
        return Text::of(
            "No unfinished deliveries match. To list dead letters, add `--status dead`.",
        );
    }
    tables.deliveries(deliveries)
}

pub(super) async fn find(
    admin: &Admin,
    text: &str,
    after: Option<&str>,
    all: bool,
    tables: Tables,
    out: &Output,
) -> Result<(), Failure> {
    let (clock, mut found): (SystemClock, Found) =
        (SystemClock::default(), admin.find(text, after).await?);
    let mut report_at: Duration = clock.monotonic() + REPORT_EVERY;
    let print = |part: &Found| {
        if out.is_json {
            Ok(())
        } else {
            out.text(&views::matches(part, tables))
        }
    };
    print(&found)?;
    while (found.should_continue() || all && found.next.is_some()) && !out.is_closed.get() {
        let later: Found = admin.find(text, found.next.as_deref()).await?;
        print(&later)?;
        found.append(later);
        if clock.monotonic() >= report_at {
            let back_to: String = match found.searched_back_to {
                Some(at) if found.is_newest_first => format!(", back to {}", time(at, tables.now)),
                _ => String::new(),
            };
            drop(writeln!(
                stderr(),
                "Still searching: {} events read{back_to}",
                number(found.searched)
            ));
            report_at = clock.monotonic() + REPORT_EVERY;
        }
    }
    out.show(&found, views::end_of_search(&found, text, tables))
}
