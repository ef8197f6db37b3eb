//! Resolves the handler ids, delivery ids and session names that people type and paste.

use std::collections::BTreeSet;

use super::deliveries::delivery_ids;
use super::find::ENOUGH;
use super::handle::Admin;
use super::workers::{Worker, most_similar};
use crate::error::{Error, Result};
use crate::event::{EventId, HandlerId};
use crate::store::DeliveryId;
use crate::store::operate::{Located, StoredEvent};

/// How many stopped workers are searched for the handlers that they ran.
const ENDED_WORKERS: usize = 100;
/// A known handler that is less similar than this is not suggested.
const SIMILAR: f64 = 0.4;

/// Removes what copying and saving add around a value: spaces, line ends, a byte order mark, quotes and a separator.
pub(super) fn pasted(text: &str) -> &str {
    let is_blank = |c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}');
    let text: &str = text.trim_matches(is_blank).trim_end_matches([',', ';']);
    text.trim_matches(['"', '\'', '`', '“', '”', '‘', '’'])
        .trim_matches(is_blank)
}

/// The event ids that `text` may mean, starting with the text itself.
pub(super) fn spellings(text: &str) -> Vec<String> {
    let (plain, mut all) = (pasted(text), vec![text.to_owned()]);
    let bare: &str = plain.trim_end_matches('.');
    all.push(plain.to_owned());
    if let Ok(uuid) = uuid::Uuid::try_parse(bare) {
        all.push(uuid.to_string());
    } else if bare.chars().all(|c| c.is_ascii_hexdigit() || c == '-') {
        all.push(bare.to_lowercase());
    }
    all.dedup();
    all
}

/// The handler whose id is most similar to `typed`, if its similarity is at least `least`.
pub(super) fn nearest<'a>(
    known: &'a BTreeSet<HandlerId>,
    typed: &str,
    least: f64,
) -> Option<&'a HandlerId> {
    let typed: String = typed.to_lowercase();
    let similarity = |id: &HandlerId| strsim::sorensen_dice(&typed, &id.as_str().to_lowercase());
    most_similar(known.iter(), least, similarity)
}

impl Admin {
    /// The handlers that have deliveries, a worker, a subscription or a pause.
    pub(super) async fn current_handlers(&self) -> Result<BTreeSet<HandlerId>> {
        let mut known: BTreeSet<HandlerId> =
            self.handlers_with_deliveries().await?.into_iter().collect();
        known.extend(
            self.workers()
                .await?
                .iter()
                .flat_map(Worker::handlers)
                .cloned(),
        );
        known.extend(
            self.subscriptions()
                .await?
                .into_iter()
                .map(|one| one.handler),
        );
        known.extend(
            self.pauses()
                .await?
                .into_iter()
                .map(|pause| pause.target.handler),
        );
        Ok(known)
    }

    /// Checks that a handler id is not mistyped. A handler is known if it has deliveries, a subscription, a pause or a
    /// rate limit, or if a live worker or one of the last 100 stopped workers runs it.
    ///
    /// The other methods of `Admin` accept any id, and treat an unknown handler as one without deliveries.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION`, with the most similar known id, if the handler is unknown and you have not
    /// called [`Admin::allow_unknown_handlers`]. Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn require_known(&self, handler: &HandlerId) -> Result {
        if self.allows_unknown_handlers {
            return Ok(());
        }
        let mut known: BTreeSet<HandlerId> = self.current_handlers().await?;
        if !known.contains(handler) {
            let ended: Vec<Worker> = self.ended_workers(ENDED_WORKERS).await?;
            let reports = ended.into_iter().filter_map(|worker| worker.report);
            known.extend(reports.flat_map(|report| report.handlers.into_keys()));
            known.extend(
                self.rate_limits()
                    .await?
                    .into_iter()
                    .map(|limit| limit.handler),
            );
        }
        if known.contains(handler) {
            return Ok(());
        }
        let advice: String = match nearest(&known, handler.as_str(), SIMILAR) {
            Some(nearest) => format!("did you mean `{nearest}`?"),
            _ => "`relaybus handlers` lists the known ones".to_owned(),
        };
        Err(Error::configuration(format!(
            "`{handler}` is not a known handler: {advice}"
        )))
    }

    /// Parses a delivery id of the form `<handler>#<event id>`, or an event id alone if that is unambiguous: the event
    /// has one handler, or only one of its deliveries is unfinished or dead-lettered.
    ///
    /// If no event has exactly the given id, quotes and line ends around it are ignored, and a UUID may be in upper
    /// case, lack its hyphens, or be shortened to a unique prefix of at least eight characters.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if `text` has a different form or matches several deliveries; the message
    /// lists the matching ids. Returns the store's error if the query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn resolve(&self, text: &str) -> Result<DeliveryId> {
        let Some((handler, event)) = text.split_once('#') else {
            return self.delivery_of_event(text).await?.ok_or_else(|| {
                Error::configuration(format!(
                    "no stored event has the id `{}`: write `<handler>#<event id>`, or search with `relaybus find`",
                    pasted(text)
                ))
            });
        };
        let handler = HandlerId::new(pasted(handler))?;
        let event: EventId = match self.event_named(event, Some(&handler)).await? {
            Some(stored) => stored.envelope.id,
            None => EventId::new(event)?,
        };
        Ok(DeliveryId::new(handler, event))
    }

    /// Does the same as [`Admin::resolve`], and also checks the handler with [`Admin::require_known`], unless the event
    /// was stored for it.
    ///
    /// # Errors
    /// The errors of both methods.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn resolve_known(&self, text: &str) -> Result<DeliveryId> {
        let id: DeliveryId = self.resolve(text).await?;
        let events = self.events(std::slice::from_ref(id.event_id())).await?;
        if !events
            .iter()
            .any(|event| event.handlers.contains(id.handler()))
        {
            self.require_known(id.handler()).await?;
        }
        Ok(id)
    }

    /// Returns the delivery that an event id alone stands for, as in [`Admin::resolve`], or `None` if no event has
    /// this id.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if the id is ambiguous, and the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn delivery_of_event(&self, text: &str) -> Result<Option<DeliveryId>> {
        let Some(named) = self.event_named(text, None).await? else {
            return Ok(None);
        };
        let Some(Located { event, deliveries }) = self.store().locate(&named.envelope.id).await?
        else {
            return Ok(None);
        };
        let id: &EventId = &event.envelope.id;
        let mut all: Vec<DeliveryId> = delivery_ids(id, &event.handlers);
        all.sort();
        match (deliveries.as_slice(), all.as_slice()) {
            ([only], _) => Ok(Some(only.id.clone())),
            (_, [only]) => Ok(Some(only.clone())),
            (_, []) => Err(Error::configuration(format!(
                "the event `{id}` was stored for no handler: write `<handler>#{id}`"
            ))),
            (_, several) => Err(Error::configuration(format!(
                "the event `{id}` has several handlers: use one of {}",
                quoted(several)
            ))),
        }
    }

    async fn event_named(
        &self,
        text: &str,
        handler: Option<&HandlerId>,
    ) -> Result<Option<StoredEvent>> {
        let (mut events, spellings) = (self.named(text).await?, spellings(text));
        let are_all: bool = events.len() < ENOUGH;
        // `invoice-12` is an id of its own, and no short form of `invoice-123`.
        events.retain(|event| {
            spellings
                .iter()
                .any(|one| event.envelope.id == one.as_str())
                || is_uuid(&event.envelope.id)
        });
        let is_addressed =
            |event: &StoredEvent| handler.is_some_and(|handler| event.handlers.contains(handler));
        if are_all && events.iter().any(is_addressed) {
            events.retain(is_addressed);
        }
        if events.len() <= 1 {
            return Ok(events.pop());
        }
        Err(Error::configuration(format!(
            "`{}` matches the ids of several events: use a longer prefix or one of {}",
            pasted(text),
            quoted(events.iter().map(|event| &event.envelope.id))
        )))
    }

    /// Returns the session that `text` names. A worker's id names its session, if it has only one.
    pub(super) async fn session_named(&self, text: &str) -> Result<String> {
        let (workers, plain) = (self.workers().await?, pasted(text));
        let worker: Option<&Worker> = workers.iter().find(|worker| worker.id == plain);
        let mut all = workers.iter().flat_map(|worker| &worker.sessions);
        if let Some(session) = all.find(|session| session.owner == text || session.owner == plain) {
            return Ok(session.owner.clone());
        }
        match worker.map_or(&[][..], |worker| &worker.sessions) {
            [] => Ok(text.to_owned()),
            [only] => Ok(only.owner.clone()),
            several => Err(Error::configuration(format!(
                "the worker `{plain}` has several sessions: use one of {}",
                quoted(several.iter().map(|session| &session.owner))
            ))),
        }
    }
}

fn quoted(names: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| format!("`{name}`")).collect();
    names.join(", ")
}

pub(super) fn is_uuid(id: &EventId) -> bool {
    id.as_str().split('-').map(str::len).eq([8, 4, 4, 4, 12])
}
