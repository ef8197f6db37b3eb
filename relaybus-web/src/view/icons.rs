//! Icons, each one path on 16 by 16. There is always a word beside them.

use maud::{Output, ToHtml, html};

#[derive(Clone, Copy)]
pub(crate) struct Icon(&'static str);

impl ToHtml for Icon {
    fn append_html_to(&self, output: &mut Output) {
        output
            .push(html! { svg.icon viewBox="0 0 16 16" aria-hidden="true" { path d=(self.0) {} } });
    }
}

pub(crate) const STORE: Icon = Icon(
    "M3 4a5 2 0 1 0 10 0A5 2 0 1 0 3 4v8c0 1.1 2.2 2 5 2s5-.9 5-2V4M3 8c0 1.1 2.2 2 5 2s5-.9 5-2",
);
pub(crate) const OVERVIEW: Icon =
    Icon("M2.5 2.5h4.5v6H2.5zM9 2.5h4.5v3.5H9zM9 8h4.5v5.5H9zM2.5 10.5H7v3H2.5z");
pub(crate) const HANDLERS: Icon = Icon("M8 2 14 5 8 8 2 5zM2 8l6 3 6-3M2 11l6 3 6-3");
pub(crate) const SUBSCRIPTIONS: Icon =
    Icon("M3 3a10 10 0 0 1 10 10M3 7.5A5.5 5.5 0 0 1 8.5 13M3.5 12.5h.01");
pub(crate) const LIST: Icon = Icon("M5.5 4h8M5.5 8h8M5.5 12h8M2.5 4h.01M2.5 8h.01M2.5 12h.01");
pub(crate) const DEAD: Icon =
    Icon("M2 9.5 4 3h8l2 6.5V13H2zM2 9.5h3.5l1 1.5h3l1-1.5H14M6.6 5l2.8 2.8M9.4 5 6.6 7.8");
pub(crate) const KEY: Icon =
    Icon("M2.3 11a2.7 2.7 0 1 0 5.4 0a2.7 2.7 0 1 0-5.4 0M7 9l6-6M10.5 5.5l2 2");
pub(crate) const WORKERS: Icon = Icon("M2.5 3h11v4h-11zM2.5 9h11v4h-11zM5 5h.01M5 11h.01");
pub(crate) const NO_WORKER: Icon =
    Icon("M2.5 3h8M13.5 3v4H9M2.5 3v4H6M2.5 9h4M2.5 9v4h9M13.5 9v2M2 2l12 12");
pub(crate) const HISTORY: Icon = Icon("M2.5 8a5.5 5.5 0 1 0 1.8-4M2.5 2.5V5H5M8 5v3.2l2 1.3");
pub(crate) const TIMER: Icon = Icon("M3 9a5 5 0 1 0 10 0A5 5 0 1 0 3 9M8 6.5V9M6.5 1.8h3");
pub(crate) const LOCK: Icon = Icon("M3.5 7h9v6.5h-9zM5.5 7V5a2.5 2.5 0 0 1 5 0v2");
pub(crate) const THEME: Icon =
    Icon("M2.5 8a5.5 5.5 0 1 0 11 0a5.5 5.5 0 1 0-11 0M8 2.5v11M8 5h4M8 8h5.5M8 11h4");
pub(crate) const FIND: Icon =
    Icon("M2.8 7a4.2 4.2 0 1 0 8.4 0a4.2 4.2 0 1 0-8.4 0M10.3 10.3l3.2 3.2");
pub(crate) const PAUSE: Icon = Icon("M5.5 3.5v9M10.5 3.5v9");
pub(crate) const CHECK: Icon = Icon("m3 8.5 3.2 3.2L13 4.5");
pub(crate) const TURN: Icon = Icon("m6 4 4 4-4 4");
pub(crate) const WARNING: Icon = Icon("M8 2.5 14 13H2zM8 6.5v3M8 11.3h.01");
