//! Rejects a handler whose id has probably changed by accident, or belongs to another handler.
//!
//! A *derived* id comes from the Rust code: the path of a function without `id`, or the name of a type or catalog whose
//! handlers have no `prefix`. Moving or renaming that code changes the id, and so does a first explicit one. The old id's
//! deliveries would then never run, and during a rolling deployment both ids would handle every event.
//!
//! A function's id shows that it is derived. For a type, the subscription records the type's path as its *origin*. For an
//! explicit id, it records the function, which reveals a change from one explicit id to another.

use std::collections::BTreeSet;

use crate::admin::DeadLetters;
use crate::engine::{Engine, HandlerSpec, Naming, is_left_out};
use crate::error::{Error, Result};
use crate::event::{EventType, HandlerId};
use crate::registry::linked;
use crate::store::DEFAULT_PAGE;
use crate::store::operate::{AdminStore, Counting, Listing};
use crate::store::subscriptions::Subscription;

pub(super) async fn check(engine: &Engine, subscriptions: &[Subscription]) -> Result {
    check_origins(engine, subscriptions)?;
    let store = engine.store.admin();
    let mut stored = BTreeSet::from_iter(subscriptions.iter().map(|one| one.handler.clone()));
    let new = Vec::from_iter(named(engine).filter(|(spec, _)| !stored.contains(&spec.id)));
    if new.iter().any(|(_, naming)| naming.is_derived) {
        let queues = store.queues(Counting::Bounded, engine.time.now()).await?;
        stored.extend(queues.into_iter().map(|queue| queue.handler));
    }
    // A handler that is still part of this program has not moved.
    let gone = stored.iter().filter(|old| {
        !engine.handlers.by_id.contains_key(*old)
            && !is_left_out(&engine.options.left_out, old.as_str())
            && !linked().any(|entry| **old == entry.id)
    });
    for old in gone {
        let origin: Option<&str> = origin_of(old, subscriptions);
        for (spec, naming) in new.iter().filter(|(spec, _)| !stored.contains(&spec.id)) {
            let is_successor: bool = match (naming.is_derived, naming.type_path) {
                (false, path) => *old == naming.derived_id.as_str() && origin == path,
                (true, None) => crate_of(old.as_str()) == crate_of(spec.id.as_str()),
                (true, Some(path)) => origin.and_then(crate_of) == crate_of(path),
            };
            let had_id = |one: &Subscription| {
                one.handler == *old
                    && naming.function.is_some()
                    && one.details.function == naming.function
            };
            if !is_successor && !subscriptions.iter().any(had_id) {
                continue;
            }
            let types: Vec<EventType> = types_of(store, old, subscriptions).await?;
            // A pause is the first step of a deliberate change of id.
            if let Some(shared) = types.iter().find(|name| spec.types.has(name))
                && !(store.pauses().await?.iter()).any(|one| one.target.covers(&spec.id, None))
            {
                return Err(moved(&spec.id, naming, old, shared));
            }
        }
    }
    Ok(())
}

/// Rejects a derived id that another Rust type has used.
pub(super) fn check_origins(engine: &Engine, subscriptions: &[Subscription]) -> Result {
    for (spec, naming) in named(engine).filter(|(_, naming)| naming.is_derived) {
        if let (Some(own), Some(other)) = (naming.type_path, origin_of(&spec.id, subscriptions))
            && own != other
        {
            return Err(Error::configuration(format!(
                "handler `{}` of `{own}` has no `prefix`, and `{other}` has used the same id, so each would get only some events: if you moved the type from there, set `prefix = \"{}\"`, and if it is a separate handler, set another prefix",
                spec.id,
                prefix_of(&spec.id)
            )));
        }
    }
    Ok(())
}

fn named(engine: &Engine) -> impl Iterator<Item = (&HandlerSpec, &Naming)> {
    let specs = engine.handlers.by_id.values();
    specs.filter_map(|spec| Some((&**spec, spec.naming.as_ref()?)))
}

fn origin_of<'a>(id: &HandlerId, subscriptions: &'a [Subscription]) -> Option<&'a str> {
    let mut own = subscriptions.iter().filter(|one| one.handler == *id);
    own.find_map(|one| one.details.origin.as_deref())
}

fn crate_of(path: &str) -> Option<&str> {
    Some(path.split_once("::")?.0)
}

fn prefix_of(id: &HandlerId) -> &str {
    id.as_str().rsplit_once('.').unwrap_or_default().0
}

/// The event types of a handler's subscriptions, or else of a sample of its deliveries.
async fn types_of(
    store: &dyn AdminStore,
    handler: &HandlerId,
    subscriptions: &[Subscription],
) -> Result<Vec<EventType>> {
    let own = subscriptions.iter().filter(|one| one.handler == *handler);
    let mut types = Vec::from_iter(own.map(|one| one.event_type.clone()));
    if types.is_empty() {
        let dead = DeadLetters::of(handler.clone()).range();
        for listing in [
            Listing::Unfinished(handler.clone()),
            Listing::DeadInOrder(dead),
        ] {
            let page = store.page(&listing, None, DEFAULT_PAGE).await?;
            types.extend(page.items.into_iter().map(|delivery| delivery.event_type));
        }
    }
    Ok(types)
}

fn moved(new: &HandlerId, naming: &Naming, old: &HandlerId, event_type: &EventType) -> Error {
    let setting = |id: &HandlerId| match naming.type_path {
        None => format!("`id = \"{id}\"`"),
        Some(_) => format!("`prefix = \"{}\"`", prefix_of(id)),
    };
    // No setting restores the id of a renamed catalog variant.
    let keep: String = match naming.type_path.is_some()
        && !new
            .as_str()
            .ends_with(&old.as_str()[prefix_of(old).len()..])
    {
        true => "restore the variant's name".to_owned(),
        false => format!("set {}", setting(old)),
    };
    let separate: String = match naming.is_derived {
        true => format!("; if it is a separate handler, set {}", setting(new)),
        false => "; if it is a separate handler, skip the hand-over".to_owned(),
    };
    Error::configuration(format!(
        "handler `{new}` is new, and the store expects `{old}` to handle `{event_type}`: to keep the old id, {keep}; to change the id, run `relaybus pause {new} --allow-unknown-handler`, replace the workers, and run `relaybus hand-over {old} {new}` and `relaybus resume {new}`{separate}"
    ))
}
