//! Reports events that are lost unless their senders send them again.

use std::time::Duration;

use relaybus::__private::Escaped;
use tokio::time::Instant;

use super::background::now;

/// How long a loss counts as a problem.
const SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);

/// A receiver's latest loss, and when it was noticed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Loss(Option<(String, Instant)>);

impl Loss {
    /// Logs a loss unless it is the latest one.
    pub(crate) fn report(&mut self, loss: String) {
        if self.problem().as_ref() != Some(&loss) {
            tracing::error!("{loss}", loss = Escaped(&loss));
            self.0 = Some((loss, now()));
        }
    }

    pub(crate) fn problem(&self) -> Option<String> {
        let (loss, at) = self.0.clone()?;
        (now() - at < SHOWN_FOR).then_some(loss)
    }
}
