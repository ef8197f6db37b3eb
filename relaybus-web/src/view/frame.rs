//! The layout around every page: navigation, search and the refresh status.

use maud::{DOCTYPE, Html, html};
use relaybus::Error;
use relaybus::admin::words::{counted, printable, time};
use relaybus::admin::{Count, Level, Overview};

use super::icons;
use super::parts::naming_buttons;
use crate::assets::ASSETS;
use crate::reading::Reading;
use crate::request::AuthorizedRequest;

pub(crate) struct Page {
    title: String,
    lead: Html,
    /// Beside the title.
    tools: Html,
    body: Html,
    /// What gives the same in a terminal.
    command: String,
    is_live: bool,
}

impl Page {
    pub(crate) fn new(title: impl Into<String>, command: impl Into<String>, body: Html) -> Self {
        Self {
            title: title.into(),
            lead: html! {},
            tools: html! {},
            body,
            command: command.into(),
            is_live: true,
        }
    }

    pub(crate) fn failed(request: &AuthorizedRequest, error: &Error) -> Self {
        let body = html! {
            p.warning id="failure" { (naming_buttons(&error.to_string())) " (" (error.code()) ")" }
            p.after { a.btn href=(request.origin().unwrap_or(&request.to("/").0)) { "Go back" } }
        };
        Self::new("The request failed", "relaybus status", body)
    }

    pub(crate) fn lead(self, lead: Html) -> Self {
        Self { lead, ..self }
    }

    pub(crate) fn tools(self, tools: Html) -> Self {
        Self { tools, ..self }
    }

    /// It is not fetched again.
    pub(crate) fn still(self) -> Self {
        Self {
            is_live: false,
            ..self
        }
    }
}

/// The document. `maud` escapes markup; characters that deceive are written out here, once for all pages.
pub(crate) fn frame(
    request: &AuthorizedRequest,
    reading: &Reading<Overview>,
    page: Page,
) -> String {
    let overview = reading.value.as_deref();
    let [style, script, icon] = ASSETS.each_ref().map(|asset| request.to(&asset.path));
    let document = html! {
        (DOCTYPE)
        html lang="en" data-theme=[request.theme] {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (page.title) " · relaybus" }
                link rel="stylesheet" href=(style);
                link rel="icon" href=(icon);
                script defer src=(script) {}
            }
            body.stale[reading.error.is_some()] {
                a.skip href="#main" { "Skip to main content" }
                header.side {
                    a.brand href=(request.to("/")) { img src=(icon) alt="" width="24" height="24"; "relaybus" }
                    (side(request, overview))
                }
                main id="main" {
                    (bar(request, overview, &page))
                    p id="trouble" role="status" data-sign-in-link[request.site.settings.has_sign_in_link] {
                        @if let Some(error) = &reading.error { "Not live: " (error) " (" (error.code()) ")" }
                    }
                    div.head { div { h1 { (page.title) } p { (page.lead) } } (page.tools) }
                    div id="page" { (page.body) }
                    div.cli { "Equivalent CLI command: " code { (page.command) } }
                    dl.card.body id="keys" popover aria-label="Keyboard shortcuts" {
                        @for (keys, meaning) in KEYS { div.facts { dt { kbd { (keys) } } dd { (meaning) } } }
                    }
                }
            }
        }
    };
    printable(&document.into_string())
}

const KEYS: [(&str, &str); 14] = [
    ("/", "search"),
    ("g o", "go to the overview"),
    ("g h", "go to the handlers"),
    ("g s", "go to the subscriptions"),
    ("g l", "go to the deliveries"),
    ("g d", "go to the dead letters"),
    ("g k", "go to the blocked keys"),
    ("g t", "go to the timers"),
    ("g w", "go to the workers"),
    ("g a", "go to the actions"),
    ("j k", "next row, previous row"),
    ("enter", "open the selected row"),
    ("p", "stop or start automatic refresh"),
    ("?", "this help"),
];

fn side(request: &AuthorizedRequest, overview: Option<&Overview>) -> Html {
    let extras = request.site.extras.borrow();
    let count = |of: fn(&Overview) -> Count| overview.map(of).filter(|count| !count.is_zero());
    let handlers: usize = overview.map_or(0, |all| all.handlers.len()) + extras.idle_handlers.len();
    let workers = count(|all| Count::Exact(all.totals.workers as u64));
    let held = count(|all| {
        all.handlers
            .iter()
            .map(|view| {
                let paused = view
                    .pauses
                    .iter()
                    .filter(|pause| pause.target.key.is_some());
                let others = view.held_keys.iter().filter(|held| !held.is_paused);
                Count::up_to(others.count() as u64, 10) + Count::Exact(paused.count() as u64)
            })
            .sum()
    });
    let pages = [
        ("/", "Overview", "o", icons::OVERVIEW, None),
        (
            "/handlers",
            "Handlers",
            "h",
            icons::HANDLERS,
            (handlers > 0).then_some(Count::Exact(handlers as u64)),
        ),
        (
            "/subscriptions",
            "Subscriptions",
            "s",
            icons::SUBSCRIPTIONS,
            None,
        ),
        (
            "/deliveries",
            "Deliveries",
            "l",
            icons::LIST,
            count(|all| all.totals.waiting + all.totals.later),
        ),
        (
            "/dead",
            "Dead letters",
            "d",
            icons::DEAD,
            count(|all| all.totals.dead),
        ),
        ("/keys", "Blocked keys", "k", icons::KEY, held),
        ("/timers", "Timers", "t", icons::TIMER, None),
        ("/workers", "Workers", "w", icons::WORKERS, workers),
        ("/actions", "Actions", "a", icons::HISTORY, None),
    ];
    let here = if request.path == "/delivery" {
        "/deliveries"
    } else {
        &request.path
    };
    let is_shown = |path: &str| path != "/timers" || path == here || extras.has_timers;
    html! {
        div class="where" title=[overview.map(|all| &all.store)] {
            (icons::STORE) (overview.map_or("no store", |all| all.services.first().unwrap_or(&all.store)))
            @if let Some(name) = &request.site.settings.environment { span.env { (name) } }
        }
        nav.nav aria-label="Pages" {
            @for (path, name, key, icon, count) in pages.into_iter().filter(|page| is_shown(page.0)) {
                a href=(request.to(path)) data-key=(key) aria-current=[(path == here).then_some("page")] {
                    (icon) (name) " "
                    @if let Some(count) = count { span.count.hot[path == "/dead"] { (count) } }
                }
            }
        }
        (foot(request, overview, workers.unwrap_or_default()))
    }
}

fn foot(request: &AuthorizedRequest, overview: Option<&Overview>, workers: Count) -> Html {
    let access = match request.admin.level() {
        Level::Look => "view-only",
        Level::Read => "read",
        Level::Act => "full",
    };
    // The address of a posted form's response does not show that page again.
    let here = match request.form.is_empty() && request.path != "/act" {
        true => request.to("/theme").with("back", request.but("after", "")),
        false => request.onward("/theme"),
    };
    html! {
        div.foot {
            div {
                i.dot.off[workers.is_zero()] {}
                span {
                    b { (counted(workers, "worker", "workers")) } " alive"
                    @for version in overview.iter().flat_map(|all| relaybus::__private::in_version_order(&all.versions)) { ", " (version) }
                }
            }
            div { (icons::LOCK) span { b { (request.actor.name) } " (" (access) " access)" } }
            div {
                (icons::THEME)
                form method="post" action=(here) {
                    button { "Theme: " b { (request.theme.unwrap_or("system")) } }
                }
            }
        }
    }
}

fn bar(request: &AuthorizedRequest, overview: Option<&Overview>, page: &Page) -> Html {
    html! {
        div.bar {
            form.find role="search" action=(request.to("/find")) {
                (icons::FIND)
                input id="find" name="q" type="search" aria-label="Find" value=[request.text("q")]
                    placeholder="Find an event, a key or a handler";
                kbd { "/" }
            }
            @if page.is_live {
                div.live {
                    i.dot.by-script {}
                    @if let Some(Overview { read_at, .. }) = overview {
                        span.word {
                            span class="by-script while-live" { "Live, " }
                            "as of " time { (time(*read_at, *read_at)) } " UTC"
                        }
                    }
                    button.btn.small.by-script id="pause" {
                        (icons::PAUSE) span class="while-live" { "Freeze" } span class="while-paused" { "Go live" }
                    }
                }
            }
        }
    }
}
