//! Shared test fixtures: a database for each test, SMTP servers, a clock and a polling helper.

mod clock;
mod mailpit;
mod rig;
mod scripted;

use std::time::Duration;

use mail_outbox::{MailRequested, NewJob};
use relaybus::event::Priority;
use relaybus_servers::wait::Wait;
use serde_json::json;

pub(crate) use clock::ShiftedClock;
pub(crate) use mailpit::Mailpit;
pub(crate) use rig::{Rig, on_both_stores, on_mongodb, on_sqlite, work_options};
pub(crate) use scripted::{Reply, Scripted};

pub(crate) const HOUR: Duration = Duration::from_secs(3600);
pub(crate) const DAY: Duration = Duration::from_secs(24 * 3600);

/// The secret part of the reset link in every [`job`].
pub(crate) const TOKEN: &str = "t0ken5f1c9a";

/// Returns a password reset mail to `<name>@example.com`, with `name` as its key.
pub(crate) fn job(name: &str) -> NewJob {
    job_of("default", name)
}

pub(crate) fn job_of(tenant: &str, name: &str) -> NewJob {
    let context = json!({ "name": "Ada", "url": format!("https://example.com/reset/{TOKEN}") });
    NewJob {
        key: name.to_owned(),
        mail: MailRequested {
            priority: Priority::Normal,
            tenant: tenant.to_owned(),
            template: "reset-password".to_owned(),
            context: serde_json::from_value(context).unwrap(),
            from: "Shop <no-reply@example.com>".to_owned(),
            to: format!("{name}@example.com"),
        },
        delay: None,
        correlation_id: None,
    }
}

/// Waits until `condition` holds.
pub(crate) async fn eventually(what: &str, condition: impl AsyncFnMut() -> bool) {
    let wait = Wait::at_most(Duration::from_secs(60)).every(Duration::from_millis(30));
    wait.until(what, condition).await;
}
