//! Handles key presses in `relaybus top`. A capital letter plans an action, which runs only after the user has
//! confirmed it and been asked for a reason.

use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use relaybus::admin::{Action, DeliveryId, Plan};

use super::reading::{Detail, Reading, Row, Tab};
use crate::operate::text::Text;

const TABS: [Tab; 5] = [
    Tab::Handlers,
    Tab::Deliveries,
    Tab::Dead,
    Tab::Keys,
    Tab::Workers,
];
const HELP: &str = "\
1 to 5      switch tab: handlers, deliveries,
            dead letters, blocked keys, workers
j k         next row, previous row (or the arrow keys)
w, enter    show the details of the selected row
/           search for an id, a key or text
esc         back
q           quit

Capital letters start an action, which asks you to confirm.
The actions for the selected row are listed at the bottom.";

pub(super) struct State {
    pub(super) tab: Tab,
    pub(super) mode: Mode,
    /// The data of the last successful refresh. If the latest refresh failed, `error` has its message.
    pub(super) reading: Option<Reading>,
    pub(super) error: Option<String>,
    pub(super) chosen: usize,
    rows: Vec<Row>,
    may_act: bool,
}

pub(super) enum Mode {
    Browsing,
    Waiting,
    Reading {
        text: Text,
        actions: Vec<Action>,
        scrolled: u16,
    },
    Finding(String),
    Confirming(Plan),
    GivingReason(Plan, String),
}

impl Mode {
    pub(super) fn reading(text: Text) -> Self {
        Self::Reading {
            text,
            actions: Vec::new(),
            scrolled: 0,
        }
    }
}

/// The work that a key press requests from the event loop.
pub(super) enum Request {
    Quit,
    Read,
    Explain(DeliveryId),
    Find(String),
    Plan(Action),
    Act(Plan, String),
}

impl State {
    pub(super) fn new(may_act: bool) -> Self {
        Self {
            tab: Tab::Handlers,
            mode: Mode::Browsing,
            reading: None,
            error: None,
            chosen: 0,
            rows: Vec::new(),
            may_act,
        }
    }

    pub(super) fn has_read(&mut self, reading: Result<Reading, String>) {
        self.error = reading.as_ref().err().cloned();
        let Ok(reading) = reading else { return };
        let (rows, name) = (
            reading.rows(),
            self.rows.get(self.chosen).map(|row| &row.name),
        );
        let moved = rows.iter().position(|row| Some(&row.name) == name);
        // If the selected problem has disappeared, select the first row. Keeping the index could move the selection out
        // of the problem list.
        let was_problem: bool =
            (self.reading.as_ref()).is_some_and(|old| self.chosen < old.overview.needs.len());
        self.chosen = moved
            .unwrap_or(if was_problem { 0 } else { self.chosen })
            .min(rows.len().saturating_sub(1));
        (self.rows, self.reading) = (rows, Some(reading));
    }

    /// Returns the actions that are currently available, each with its shortcut key.
    pub(super) fn actions(&self) -> impl Iterator<Item = (char, &Action)> {
        let actions = match &self.mode {
            Mode::Browsing => self.rows.get(self.chosen).map(|row| &row.actions),
            Mode::Reading { actions, .. } => Some(actions),
            _ => None,
        };
        let allowed = actions.filter(|_| self.may_act).into_iter().flatten();
        allowed.filter_map(|action| match action {
            Action::RunNow { .. } | Action::RunRetries { .. } => Some(('N', action)),
            Action::Resume(_) => Some(('P', action)),
            _ => Some((action.verb().chars().next()?, action)),
        })
    }

    pub(super) fn press(&mut self, key: KeyEvent) -> Option<Request> {
        use KeyCode::{Backspace, Char, Down, Enter, Esc, Up};
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return (key.code == Char('c')).then_some(Request::Quit);
        }
        if let Some((_, action)) = self.actions().find(|(letter, _)| key.code == Char(*letter)) {
            return Some(Request::Plan(action.clone()));
        }
        match (&mut self.mode, key.code) {
            (Mode::Finding(typed) | Mode::GivingReason(_, typed), Char(letter)) => {
                typed.push(letter)
            }
            (Mode::Finding(typed) | Mode::GivingReason(_, typed), Backspace) => _ = typed.pop(),
            (Mode::Finding(text), Enter) => return Some(Request::Find(text.clone())),
            (Mode::GivingReason(plan, reason), Enter) => {
                return Some(Request::Act(plan.clone(), reason.clone()));
            }
            (Mode::Confirming(plan), Char('y')) => {
                self.mode = Mode::GivingReason(plan.clone(), String::new())
            }
            (Mode::Waiting, _) => {}
            (Mode::Confirming(_), _) | (Mode::Reading { .. }, Enter) | (_, Esc) => {
                self.mode = Mode::Browsing
            }
            (_, Char('q')) => return Some(Request::Quit),
            (Mode::Reading { scrolled, .. }, Down | Char('j')) => {
                *scrolled = (*scrolled + 1).min(10_000)
            }
            (Mode::Reading { scrolled, .. }, Up | Char('k')) => {
                *scrolled = scrolled.saturating_sub(1)
            }
            (Mode::Browsing, Down | Char('j')) if self.chosen + 1 < self.rows.len() => {
                self.chosen += 1
            }
            (Mode::Browsing, Up | Char('k')) => self.chosen = self.chosen.saturating_sub(1),
            (Mode::Browsing, Enter | Char('w')) => return self.open(),
            (_, Char('/')) => self.mode = Mode::Finding(String::new()),
            (_, Char('?')) => {
                let mut text = Text::default();
                HELP.lines().for_each(|line| _ = text.line(line));
                self.mode = Mode::reading(text);
            }
            (_, Char(digit @ '1'..='5')) => {
                self.tab = TABS[digit as usize - '1' as usize];
                // Select the first row of the new tab. Clear the old rows, so that no action applies to them while it
                // loads.
                self.chosen = self
                    .reading
                    .as_ref()
                    .map_or(0, |reading| reading.overview.needs.len());
                self.rows.clear();
                return Some(Request::Read);
            }
            _ => {}
        }
        None
    }

    fn open(&mut self) -> Option<Request> {
        let row = self.rows.get(self.chosen)?;
        match &row.detail {
            Detail::Delivery(id) => Some(Request::Explain(id.clone())),
            Detail::Text(text) => {
                self.mode = Mode::Reading {
                    text: text.clone(),
                    actions: row.actions.clone(),
                    scrolled: 0,
                };
                None
            }
        }
    }
}
