//! The event loop of `relaybus top`. It keeps handling key presses even while a store query hangs.

mod draw;
mod reading;
mod state;

use std::io::{IsTerminal, stdout};
use std::pin::Pin;
use std::time::Duration;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event;
use relaybus::Result;
use relaybus::admin::{Admin, Level};
use relaybus::clock::{Clock, SystemClock};

use super::actions::actor;
use super::store::describe;
use super::tables::Tables;
use super::text::Text;
use super::views;
use crate::outcome::Failure;
use reading::{Reading, Tab};
use state::{Mode, Request, State};

const KEYS_EVERY: Duration = Duration::from_millis(50);
const READ_EVERY: Duration = Duration::from_secs(1);
const SEARCH_FOR: Duration = Duration::from_secs(5);
/// To limit the load on the store, the next refresh waits at least this multiple of the last refresh's duration.
const REST: u32 = 5;

type Pending<'a> = Pin<Box<dyn Future<Output = Result<Mode>> + 'a>>;

pub(super) async fn run(admin: Admin) -> Result<(), Failure> {
    if !stdout().is_terminal() {
        return Err("`top` needs a terminal: use `relaybus status --watch 2s`".into());
    }
    let ended = watch(&mut ratatui::try_init()?, &admin).await;
    ratatui::try_restore()?;
    ended
}

async fn watch(terminal: &mut DefaultTerminal, admin: &Admin) -> Result<(), Failure> {
    let mut state = State::new(admin.level() == Level::Act);
    let mut reading = Box::pin(read(admin, state.tab, Duration::ZERO));
    let mut pending: Pending<'_> = Box::pin(std::future::pending());
    loop {
        terminal.draw(|frame| draw::screen(frame, &state))?;
        tokio::select! {
            (answer, took) = &mut reading => {
                state.has_read(answer.map_err(|error| describe(&error.into())));
                reading.set(read(admin, state.tab, READ_EVERY.max(took * REST)));
            }
            answer = &mut pending => {
                state.mode = answer.unwrap_or_else(|error| Mode::reading(Text::of(describe(&error.into()))));
                pending = Box::pin(std::future::pending());
                reading.set(read(admin, state.tab, Duration::ZERO));
            }
            event = next_event() => match event?.as_key_press_event().and_then(|key| state.press(key)) {
                None => {}
                Some(Request::Quit) => return Ok(()),
                Some(request) => {
                    state.mode = Mode::Waiting;
                    pending = Box::pin(answer(admin, request, terminal.size()?.width.into()));
                }
            },
        }
    }
}

async fn next_event() -> std::io::Result<event::Event> {
    while !event::poll(Duration::ZERO)? {
        SystemClock::default().sleep(KEYS_EVERY).await;
    }
    event::read()
}

/// Sleeps for `after`, and then queries the store. Returns the result and the duration of the query.
async fn read(admin: &Admin, tab: Tab, after: Duration) -> (Result<Reading>, Duration) {
    let clock = SystemClock::default();
    clock.sleep(after).await;
    let began = clock.monotonic();
    let reading = Reading::of(admin, tab).await;
    let took = if reading.is_ok() {
        clock.monotonic() - began
    } else {
        Duration::ZERO
    };
    (reading, took)
}

async fn answer(admin: &Admin, request: Request, width: usize) -> Result<Mode> {
    Ok(match request {
        Request::Quit | Request::Read => Mode::Browsing,
        Request::Explain(id) => {
            let found = admin.explain(&id).await?;
            Mode::Reading {
                text: views::delivery(&found),
                actions: found.remedies,
                scrolled: 0,
            }
        }
        Request::Find(text) => {
            let tables = Tables {
                now: admin.now().await?,
                width,
            };
            let found = admin.find_within(&text, None, SEARCH_FOR).await?;
            let mut shown: Text = views::matches(&found, tables);
            shown.append(views::end_of_search(&found, &text, tables));
            Mode::reading(shown)
        }
        Request::Plan(action) => match admin.plan(action).await? {
            plan if plan.count.is_some_and(|count| count.is_zero()) => {
                Mode::reading(views::plan(&plan))
            }
            plan => Mode::Confirming(plan),
        },
        Request::Act(plan, reason) => {
            Mode::reading(views::outcome(&admin.act(plan, &actor(), &reason).await?))
        }
    })
}
