//! `relaybus dead save`: writes dead letters with their events as they are read.

use relaybus::admin::words::{json_line, number};
use relaybus::admin::{
    Action, Admin, DeadLetters, Deliveries, DeliveryId, DeliveryStatus, HIDDEN, WithEvent,
};

use super::output::Output;
use super::suggestions;
use crate::outcome::Failure;

#[derive(Default)]
struct Saved {
    all: u64,
    redacted: u64,
}

impl Saved {
    fn write(&mut self, letters: &[WithEvent], out: &Output) -> Result<(), Failure> {
        for letter in letters {
            let line: String = json_line(letter)?;
            self.all += 1;
            self.redacted += u64::from(line.contains(HIDDEN));
            out.write(&line)?;
        }
        Ok(())
    }
}

/// Exports dead letters and prints a command that discards them. That command may also match dead letters that
/// committed during the export, so the user must check that it selects as many as were exported.
pub(super) async fn run(
    admin: &Admin,
    selection: DeadLetters,
    is_unhidden: bool,
    out: &Output,
) -> Result<(), Failure> {
    let (selection, mut saved) = (selection.until(admin.now().await?), Saved::default());
    if let Some(event) = selection.event.clone() {
        let found = admin
            .explain(&DeliveryId::new(selection.handler.clone(), event))
            .await?;
        let letter = found.delivery.filter(|one| selection.has(one));
        saved.write(&admin.with_events(letter.as_slice()).await?, out)?;
    } else {
        let mut export = admin.export(query(selection.clone()));
        while let Some(batch) = export.next_batch().await?.filter(|_| !out.is_closed.get()) {
            saved.write(&batch, out)?;
        }
    }
    if out.is_closed.get() {
        return Ok(());
    }
    let all: String = number(saved.all);
    if saved.redacted > 0 && !is_unhidden {
        eprintln!(
            "{all} saved from the dead-letter queue, but values were redacted in {}, so this is not a complete copy. \
             Save them with `--unhidden` before you discard them.",
            number(saved.redacted)
        );
    } else if saved.all == 0 && !out.is_json {
        eprintln!("No dead letters match, so nothing was saved.");
    } else if !out.is_json {
        eprintln!(
            "{all} saved from the dead-letter queue. To discard these dead letters, run this command on the same store, and check that it shows the same count before you confirm:"
        );
        let discard: String = Action::Discard { selection }.command();
        eprintln!("  {}", suggestions::command(&discard));
    }
    Ok(())
}

fn query(selection: DeadLetters) -> Deliveries {
    let mut query = Deliveries::default();
    (query.handler, query.status) = (Some(selection.handler), Some(DeliveryStatus::Dead));
    (query.key, query.event_type) = (selection.key, selection.event_type);
    (query.error, query.message) = (selection.error, selection.message);
    (query.since, query.until) = (selection.since, selection.until);
    query
}
