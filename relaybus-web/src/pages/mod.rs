//! The pages, by their paths.

mod actions;
mod dead;
mod delivery;
mod lists;
mod overview;

use maud::html;
use relaybus::Error;
use relaybus::admin::Overview;

use crate::reading::in_time;
use crate::view::frame::Page;
use crate::visit::Visit;

pub(crate) const PATHS: [&str; 11] = [
    "/",
    "/handlers",
    "/figures",
    "/deliveries",
    "/delivery",
    "/dead",
    "/keys",
    "/workers",
    "/find",
    "/actions",
    "/plan",
];

pub(crate) async fn page(visit: &Visit, overview: &Overview) -> Result<Page, Error> {
    in_time(async {
        let page = match visit.path.as_str() {
            "/handlers" => overview::handlers(visit, overview).await?,
            "/figures" => overview::table(visit, overview).await?,
            "/deliveries" => lists::deliveries(visit, overview).await?,
            "/delivery" => delivery::page(visit).await?,
            "/dead" => dead::page(visit, overview).await?,
            "/keys" => lists::keys(visit, overview).await?,
            "/workers" => lists::workers(visit, overview).await?,
            "/find" => lists::find(visit, overview).await?,
            "/actions" => actions::record(visit, overview).await?,
            "/plan" => actions::plan(visit).await?,
            _ => overview::page(visit, overview).await?,
        };
        // Charts of days are read for this viewer alone, and hardly change in seconds.
        let is_long = visit
            .duration("span")?
            .is_some_and(|span| span.as_secs() > 3_600);
        Ok(if is_long { page.still() } else { page })
    })
    .await
}

pub(crate) fn unread() -> Page {
    let body = html! { p { "If the store has no tables yet, start a bus on it or run " code { "relaybus setup" } "." } };
    Page::new("The store has not been read yet", "relaybus status", body)
}
