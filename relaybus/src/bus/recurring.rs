//! Connects recurring events to the builder, to startup and to manual runs.

use std::sync::Arc;

use super::builder::RelayBusBuilder;
use super::lifecycle::Lifecycle;
use super::supervise::Tasks;
use crate::error::Result;
use crate::observe::Stage;
use crate::recurring::{Recurring, Ticker};
use crate::store::EventStore;

/// # Recurring events
impl<S: EventStore> RelayBusBuilder<S> {
    /// Adds a [recurring event](crate::recurring). A started bus publishes it on schedule, even if its dispatcher is
    /// disabled. `run_once` and `drain` publish the due ticks before they run handlers.
    #[doc(alias = "cron")]
    pub fn recurring(mut self, schedule: Recurring) -> Self {
        self.schedules.push(schedule);
        self
    }
}

impl Lifecycle {
    pub(super) fn with_schedules(mut self, schedules: Vec<Recurring>) -> Self {
        self.tickers = Ticker::for_schedules(&self.engine, schedules);
        self
    }

    pub(super) async fn start_schedules(&self, tasks: &mut Tasks) {
        for ticker in &self.tickers {
            // If the first check fails, the bus starts anyway and the task retries.
            drop(ticker.check().await);
            let ticker: Arc<Ticker> = ticker.clone();
            let run = move |_| ticker.clone().run();
            tasks.spawn("recurring event task", Stage::Recurring, run);
        }
    }

    /// Checks every schedule, and returns the first error.
    pub(super) async fn check_schedules(&self) -> Result {
        let mut result: Result = Ok(());
        for ticker in &self.tickers {
            self.dispatchers.manual_runs.check_open()?;
            result = result.and(ticker.check().await.map(drop));
        }
        result
    }
}
