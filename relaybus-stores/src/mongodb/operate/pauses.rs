//! The collection `pauses`. Each document pauses a handler `h`, or only that handler's key `k`. The unique index also
//! includes a field `tenant`, which is not used yet. `lease::paused` describes how sessions apply the pauses.

use mongodb::bson::{Document, doc};
use relaybus::event::OrderingKey;
use relaybus::store::operate::{Change, Pause, PauseTarget};
use relaybus::{Result, clock::Timestamp};

use super::Operator;
use crate::mongodb::connection::Collection;
use crate::mongodb::connection::commands::{Commands, Query};
use crate::mongodb::dispatch::lease::paused::target_in;
use crate::mongodb::encoding::documents::number_at;

impl Operator {
    pub(super) async fn read_pauses(&self) -> Result<Vec<Pause>> {
        let query = Query::on(Collection::PAUSES, doc! {});
        let all = self.admin_commands().fetch(vec![query]).await?;
        let pauses = all.iter().filter_map(|pause| {
            let text = |name| pause.get_str(name).unwrap_or_default().to_owned();
            Some(Pause {
                target: target_in(pause)?,
                since: Timestamp::from_micros(number_at(pause, "since").unwrap_or(0)),
                actor: text("actor"),
                reason: text("reason"),
            })
        });
        Ok(pauses.collect())
    }

    pub(super) async fn resume(
        &self,
        commands: &mut Commands<'_>,
        target: &PauseTarget,
        change: &Change,
    ) -> Result<usize> {
        let mut filter: Document = named(target);
        if let Some(actor) = change.only_pause_of() {
            filter.insert("actor", actor);
        }
        let statement = doc! { "q": filter, "limit": 0 };
        let mut affected = commands
            .write_all("delete", Collection::PAUSES, vec![statement])
            .await?;
        if let Some(handler) = change.ends_rate_limits_of() {
            affected += self.sessions.end_rate_limits(commands, handler).await?;
        }
        Ok(affected.min(1))
    }
}

pub(super) async fn pause(commands: &mut Commands<'_>, pause: &Pause) -> Result<usize> {
    let mut document = named(&pause.target);
    let known = Query::on(Collection::PAUSES, document.clone());
    if !commands.fetch(vec![known]).await?.is_empty() {
        return Ok(0);
    }
    document.extend(
        doc! { "since": pause.since.as_micros(), "actor": &pause.actor, "reason": &pause.reason },
    );
    commands.insert_one(Collection::PAUSES, document).await?;
    Ok(1)
}

fn named(target: &PauseTarget) -> Document {
    doc! { "h": target.handler.as_str(), "tenant": null, "k": target.key.as_ref().map(OrderingKey::as_str) }
}
