//! An observer that writes the bus's reports to the trace, and checks them against the model.

use std::sync::Arc;

use relaybus::observe::{
    AttemptInfo, DeliveryCompleted, DeliveryDead, FailureCaught, LeaseLost, RetryScheduled,
};
use relaybus::observe::{ErrorInfo, Interest, Observer};

use super::process::Process;

pub(crate) struct SimObserver(pub(crate) Arc<Process>);

impl Observer for SimObserver {
    fn interest(&self) -> Interest {
        Interest::DELIVERY | Interest::FAILURE
    }

    fn delivery_completed(&self, report: &DeliveryCompleted<'_>) {
        self.ended(report.attempt, false);
    }

    fn retry_scheduled(&self, report: &RetryScheduled<'_>) {
        if !self.0.gate.is_dead() {
            let (delivery, delay, message) = (
                report.attempt.delivery_id(),
                report.delay,
                &report.error.message,
            );
            let attempt = report.attempt.number;
            self.0.say(format_args!(
                "reports {delivery}: attempt {attempt} failed, again in {delay:?}: {message}"
            ));
        }
    }

    fn delivery_dead(&self, report: &DeliveryDead<'_>) {
        self.ended(report.attempt, true);
    }

    fn lease_lost(&self, report: &LeaseLost<'_>) {
        if !self.0.gate.is_dead() {
            self.0.say(format_args!(
                "reports {}: lease lost",
                report.attempt.delivery_id()
            ));
            let AttemptInfo { handler, event, .. } = report.attempt;
            let name = (handler.to_string(), event.id.to_string());
            self.0.world.model(|model| {
                if let Some(delivery) = model.deliveries.get_mut(&name) {
                    delivery.lost_by = Some(self.0.name.clone());
                }
            });
        }
    }

    fn failure(&self, report: &FailureCaught<'_>) {
        if !self.0.gate.is_dead() {
            let message = ErrorInfo::of(report.error).message;
            self.0.say(format_args!(
                "reports failure at {}: {message}",
                report.stage.as_str()
            ));
            // The bus restarts a task that panics, which would hide the bug.
            if message.contains("and will restart in") {
                let text: String = message.to_string();
                self.0.world.violate("no task panics", text, Vec::new());
            }
        }
    }
}

impl SimObserver {
    fn ended(&self, attempt: AttemptInfo<'_>, dead: bool) {
        if self.0.gate.is_dead() {
            return;
        }
        self.0.say(format_args!(
            "reports {}: {}",
            attempt.delivery_id(),
            if dead { "dead" } else { "completed" }
        ));
        let name = (attempt.handler.to_string(), attempt.event.id.to_string());
        self.0
            .world
            .model(|model| model.reported(&name, dead, &self.0.name));
    }
}
