//! The pages, by their paths.

mod actions;
mod bulk;
mod dead;
mod delivery;
mod lists;
mod overview;
mod rate_limits;
mod recurring;
mod subscriptions;
mod timeline;
mod timers;

use maud::html;
use relaybus::Error;
use relaybus::admin::Overview;

use crate::reading::in_time;
use crate::request::AuthorizedRequest;
use crate::view::frame::Page;

pub(crate) const PATHS: [&str; 14] = [
    "/",
    "/handlers",
    "/subscriptions",
    "/figures",
    "/deliveries",
    "/delivery",
    "/dead",
    "/keys",
    "/timeline",
    "/timers",
    "/workers",
    "/find",
    "/actions",
    "/plan",
];

pub(crate) async fn page(request: &AuthorizedRequest, overview: &Overview) -> Result<Page, Error> {
    in_time(async {
        let page = match request.path.as_str() {
            "/handlers" => overview::handlers(request, overview).await?,
            "/subscriptions" => subscriptions::page(request, overview).await?,
            "/figures" => overview::table(request, overview).await?,
            "/deliveries" => lists::deliveries(request).await?,
            "/delivery" => delivery::page(request).await?,
            "/dead" => dead::page(request, overview).await?,
            "/keys" => lists::keys(request, overview).await?,
            "/timeline" => timeline::page(request, overview).await?,
            "/timers" => timers::page(request, overview).await?,
            "/workers" => lists::workers(request, overview).await?,
            "/find" => lists::find(request, overview).await?,
            "/actions" => actions::record(request, overview).await?,
            "/plan" => actions::plan(request).await?,
            _ => overview::page(request, overview).await?,
        };
        // Charts of days are read for this viewer alone, and hardly change in seconds.
        let is_long = request
            .duration("span")?
            .is_some_and(|span| span.as_secs() > 3_600);
        Ok(if is_long { page.still() } else { page })
    })
    .await
}

pub(crate) fn unread() -> Page {
    let body = html! { p { "Check the store’s address, schema and table prefix. If the store is new, start a bus on it or run " code { "relaybus setup" } "." } };
    Page::new("The store has not been read yet", "relaybus status", body)
}
