//! Keys that a dispatch cycle claims directly instead of finding them by due time: keys whose run ends in this
//! cycle, keys that became free earlier, and keys that are looked up one at a time.

use std::collections::HashSet;

use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::result::Ended;
use crate::postgres::encoding::args::{Binds, Time};
use crate::postgres::error::{TURN, store_error};
use crate::postgres::inner::Inner;
use crate::postgres::lease::session::PostgresSession;
use crate::postgres::scan::plan::{Ask, Asks, GoesOn, Pass};

impl Inner {
    /// Returns the keys that the claim takes directly: those whose run ends in this cycle, those found by key lookups,
    /// and those whose run ended earlier.
    pub(super) async fn keys_that_go_on(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
        ended: &Ended,
        asks: &mut Asks,
    ) -> Result<Vec<GoesOn>> {
        if asks.pass == Pass::Sweep {
            session.unswept.extend(session.runs.keys());
        }
        let mut keys = ended_keys(session, ended, asks);
        for ask in &mut asks.handlers {
            self.look_keys_up(session, now, ended, ask, &mut keys)
                .await?;
        }
        let room = asks.limit.saturating_sub(keys.len());
        let handlers = &session.handlers;
        let is_owned = |handler: usize, lane| handlers[handler].lanes.claimed().has(lane);
        keys.extend(session.search.freed_keys(asks, room, is_owned));
        Ok(keys)
    }

    /// Runs the handler's key lookup, if the scan plan has one, and adds the keys whose head can be claimed to `keys`.
    async fn look_keys_up(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
        ended: &Ended,
        ask: &mut Ask,
        keys: &mut Vec<GoesOn>,
    ) -> Result<()> {
        let Some(look) = ask.keys else { return Ok(()) };
        let failed = |error| store_error(TURN, error);
        let own = &session.handlers[ask.handler];
        let binds = Binds::default()
            .bind("handler", own.id)
            .bind("behind", look.behind)
            .bind("keys", i32::try_from(look.keys).unwrap_or(i32::MAX));
        let rows = session.connection.rows(&self.sql.loose, binds);
        let rows = rows.await.map_err(failed)?;
        let paused: HashSet<(i16, i64)> = session.paused_keys().collect();
        let (mut last, before) = (None, keys.len());
        for row in &rows {
            let (key, at, lane) = first_of_key(row).map_err(failed)?;
            last = Some(key);
            let is_ours = u8::try_from(lane).is_ok_and(|lane| own.lanes.claimed().has(lane));
            let is_paused = paused.contains(&(own.id, key));
            // Exclude keys that stay in flight. Counting them as found would make the dispatcher claim in a busy loop.
            let stays = session.runs.contains_key(&(own.id, key))
                && !ended
                    .keys
                    .iter()
                    .any(|ends| (ends.0, ends.1) == (own.id, key));
            if is_ours && !is_paused && !stays && at <= Time::from(now) {
                keys.push(GoesOn {
                    handler: ask.handler,
                    key,
                    after: -1,
                });
            }
        }
        ask.answer_keys(rows.len(), last, keys.len() - before);
        Ok(())
    }
}

/// Parses a row of the key lookup: the key, the due time of its head, and its lane.
fn first_of_key(row: &PgRow) -> std::result::Result<(i64, Time, i16), sqlx::Error> {
    Ok((
        row.try_get_unchecked(0)?,
        row.try_get_unchecked(1)?,
        row.try_get_unchecked(2)?,
    ))
}

/// Returns the keys whose run ends in this cycle, in lanes that the session still claims from. They normally continue
/// after their last sequence number.
///
/// A sweep cycle continues no keys. It reads each key from its beginning, and so finds deliveries with lower sequence
/// numbers that were requeued into a hot key. A key that was in flight during a sweep missed that, so it restarts from
/// its beginning when its run ends.
fn ended_keys(session: &PostgresSession, ended: &Ended, asks: &Asks) -> Vec<GoesOn> {
    let goes_on = |&(number, key, after): &(i16, i64, i64)| {
        let handler = session.place_of_number(number)?;
        let run = session.runs.get(&(number, key))?;
        let lane = session.held.get(run.front()?)?.lane;
        let is_asked = asks.handlers.iter().any(|ask| ask.handler == handler);
        let is_owned = session.handlers[handler].lanes.claimed().has(lane);
        let is_unswept = session.unswept.contains(&(number, key));
        (is_asked && is_owned).then_some(GoesOn {
            handler,
            key,
            after: if is_unswept { -1 } else { after },
        })
    };
    match asks.pass {
        Pass::Normal => ended.keys.iter().filter_map(goes_on).collect(),
        Pass::Sweep => Vec::new(),
    }
}
