//! The collection `pauses`. Each document pauses a handler `h`, or only that handler's key `k`. The unique index also
//! includes a field `tenant`, which is not used yet. `lease::paused` describes how sessions apply the pauses.

use mongodb::bson::{Document, doc};
use relaybus::event::OrderingKey;
use relaybus::registry::HandlerId;
use relaybus::store::RateLimit;
use relaybus::store::operate::{Change, Pause, PauseTarget};
use relaybus::{Result, clock::Timestamp};

use super::Operator;
use crate::mongodb::connection::Collection;
use crate::mongodb::connection::commands::{Commands, Query};
use crate::mongodb::dispatch::lease::paused::target_in;
use crate::mongodb::dispatch::settle::rate_limits::{all_rate_limits, rate_limit_in};
use crate::mongodb::encoding::documents::number_at;
use crate::mongodb::error::{UNAUTHORIZED, code_in};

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

    /// Lists the stored rate limits for an operator. If scheduling is off, the operator's database user may lack access
    /// to this collection, so an authorization error yields an empty list.
    pub(super) async fn read_rate_limits(&self) -> Result<Vec<RateLimit>> {
        let mut commands = self.db.connections.commands("list rate limits");
        match commands.fetch(vec![all_rate_limits()]).await {
            Ok(found) => Ok(found.iter().filter_map(|one| rate_limit_in(one)).collect()),
            Err(error) if !self.db.options.scheduling && code_in(&error) == Some(UNAUTHORIZED) => {
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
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
            affected += self.end_rate_limits(commands, handler).await?;
        }
        Ok(affected.min(1))
    }

    /// Deletes a handler's rate limits, and returns how many it had.
    async fn end_rate_limits(
        &self,
        commands: &mut Commands<'_>,
        handler: &HandlerId,
    ) -> Result<usize> {
        // `commands` runs in an admin action's transaction, and the database user may lack access to this collection.
        // Check for limits outside that transaction first, because an authorization error inside it would abort it.
        let limits = self.read_rate_limits().await?;
        if !limits.iter().any(|limit| limit.handler == *handler) {
            return Ok(0);
        }
        let all = doc! { "q": { "_id.h": handler.as_str() }, "limit": 0 };
        commands
            .write_all("delete", Collection::RATE_LIMITS, vec![all])
            .await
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
