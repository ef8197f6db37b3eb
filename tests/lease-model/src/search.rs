//! Connects the model of the PostgreSQL store's protocol to the search.

use crate::config::Config;
use crate::explore::{Model, Report, explore};
use crate::state::State;
use crate::step::{Next, Step, successors};

/// Searches at most `limit` states of a configuration.
#[must_use]
pub fn search(config: &Config, limit: usize) -> Report {
    explore(config, config.name.clone(), limit)
}

impl Model for Config {
    type State = State;
    type Step = Step;

    fn start(&self) -> State {
        State::start(self)
    }

    fn has_ended(&self, state: &State) -> bool {
        state.has_ended(self)
    }

    fn successors(&self, state: &State, found: &mut Vec<Next>) {
        successors(self, state, found);
    }
}
