//! What a claim must leave out: the handlers and keys that an operator has paused, and the rate limits that handlers
//! have reported. This is pure state, which the dispatcher and all stores share.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use serde::Serialize;

use super::operate::PauseTarget;
use crate::clock::Timestamp;
use crate::event::{HandlerId, OrderingKey};

/// The paused handlers and keys, as they were last read from the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PauseSet(BTreeMap<HandlerId, BTreeSet<Option<OrderingKey>>>);

impl PauseSet {
    /// Returns whether a delivery with this handler and key is paused. Pass `None` to ask about the whole handler.
    #[must_use]
    pub fn blocks(&self, handler: &HandlerId, key: Option<&OrderingKey>) -> bool {
        let paused = self.0.get(handler);
        paused.is_some_and(|keys| keys.contains(&None) || keys.contains(&key.cloned()))
    }

    /// Returns the paused keys of `handler`.
    pub fn keys_of(&self, handler: &HandlerId) -> impl Iterator<Item = &OrderingKey> {
        self.0.get(handler).into_iter().flatten().flatten()
    }

    /// Returns the handlers that have lost a pause since `earlier`. Their waiting deliveries may lie behind a store's
    /// cursors.
    pub fn resumed_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a HandlerId> {
        let resumed = earlier
            .0
            .iter()
            .filter(|(handler, was)| self.0.get(*handler).is_none_or(|is| !was.is_subset(is)));
        resumed.map(|(handler, _)| handler)
    }

    /// Returns all pauses, for [`Turn::paused`](super::Turn::paused).
    #[must_use]
    pub fn targets(&self) -> Vec<PauseTarget> {
        let targets = self.0.iter().flat_map(|(handler, keys)| {
            keys.iter()
                .map(|key| PauseTarget::new(handler, key.as_ref()))
        });
        targets.collect()
    }
}

impl Extend<PauseTarget> for PauseSet {
    fn extend<I: IntoIterator<Item = PauseTarget>>(&mut self, targets: I) {
        for PauseTarget { handler, key } in targets {
            self.0.entry(handler).or_default().insert(key);
        }
    }
}

impl FromIterator<PauseTarget> for PauseSet {
    fn from_iter<I: IntoIterator<Item = PauseTarget>>(targets: I) -> Self {
        let mut set = Self::default();
        set.extend(targets);
        set
    }
}

/// A pause that a handler has asked for with [`Error::rate_limited`](crate::Error::rate_limited) or
/// [`Error::tenant_rate_limited`](crate::Error::tenant_rate_limited).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[non_exhaustive]
pub struct RateLimit {
    /// The handler.
    pub handler: HandlerId,
    /// The tenant, or `None` for the whole handler.
    pub tenant: Option<String>,
    /// When the limit ends.
    pub until: Timestamp,
}

impl RateLimit {
    /// Creates a rate limit. An empty `tenant` means the whole handler, so a store can use it as a key.
    #[must_use]
    pub fn new(handler: HandlerId, tenant: &str, until: Timestamp) -> Self {
        let tenant = (!tenant.is_empty()).then(|| tenant.to_owned());
        Self {
            handler,
            tenant,
            until,
        }
    }

    /// Returns the tenant as [`RateLimit::new`] takes it.
    #[must_use]
    pub fn tenant_text(&self) -> &str {
        self.tenant.as_deref().unwrap_or_default()
    }
}

/// A set of rate limits, with the latest end for each handler and tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RateLimits(BTreeMap<HandlerId, BTreeMap<String, Timestamp>>);

impl RateLimits {
    /// Adds a limit. A shorter limit never replaces a longer one.
    pub(crate) fn add(&mut self, limit: &RateLimit) {
        let tenants = self.0.entry(limit.handler.clone()).or_default();
        let until = tenants
            .entry(limit.tenant_text().to_owned())
            .or_insert(limit.until);
        *until = limit.until.max(*until);
    }

    /// Ends all limits of a handler, and returns whether it had any.
    pub(crate) fn end(&mut self, handler: &HandlerId) -> bool {
        self.0.remove(handler).is_some()
    }

    pub(crate) fn forget_expired(&mut self, now: Timestamp) {
        self.0.retain(|_, tenants| {
            tenants.retain(|_, until| *until > now);
            !tenants.is_empty()
        });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The limit that holds back a delivery of this handler and tenant for longest. With `None`, only a limit on the
    /// whole handler applies.
    pub(crate) fn on(
        &self,
        handler: &HandlerId,
        tenant: Option<&str>,
        now: Timestamp,
    ) -> Option<RateLimit> {
        let tenants = self.0.get(handler)?;
        let applying = tenant
            .into_iter()
            .chain([""])
            .filter_map(|name| tenants.get_key_value(name));
        let (name, &until) = applying.max_by_key(|(_, until)| **until)?;
        (until > now).then(|| RateLimit::new(handler.clone(), name, until))
    }

    /// The tenants of `handler` that have a limit of their own.
    pub(crate) fn tenants(&self, handler: &HandlerId, now: Timestamp) -> Vec<String> {
        let all = self.0.get(handler).into_iter().flatten();
        let limited = all.filter(|(name, until)| !name.is_empty() && **until > now);
        limited.map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn list(&self) -> Vec<RateLimit> {
        let all = self.0.iter().flat_map(|(handler, tenants)| {
            tenants
                .iter()
                .map(|(name, until)| RateLimit::new(handler.clone(), name, *until))
        });
        all.collect()
    }
}

impl<'a> FromIterator<&'a RateLimit> for RateLimits {
    fn from_iter<I: IntoIterator<Item = &'a RateLimit>>(limits: I) -> Self {
        let mut set = Self::default();
        limits.into_iter().for_each(|limit| set.add(limit));
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HANDLERS: [HandlerId; 2] = [HandlerId::from_static("a"), HandlerId::from_static("b")];
    const NAMES: [&str; 3] = ["", "x", "y"];

    fn key(name: &str) -> Option<OrderingKey> {
        OrderingKey::new(name).ok()
    }

    /// The subset of all six targets that the bits of `choice` select.
    fn targets(choice: u8) -> Vec<PauseTarget> {
        let all = HANDLERS.into_iter().flat_map(|handler| {
            NAMES.map(|name| PauseTarget {
                handler: handler.clone(),
                key: key(name),
            })
        });
        let chosen = all.enumerate().filter(|(bit, _)| choice >> bit & 1 == 1);
        chosen.map(|(_, target)| target).collect()
    }

    #[test]
    fn a_pause_set_agrees_with_its_targets_for_every_combination() {
        for (now, earlier) in (0..64).flat_map(|now| (0..64).map(move |earlier| (now, earlier))) {
            let (is, was) = (targets(now), targets(earlier));
            let set: PauseSet = is.iter().cloned().collect();
            let earlier: PauseSet = was.iter().cloned().collect();
            assert_eq!(set.targets(), is);
            for handler in &HANDLERS {
                for key in NAMES.map(key) {
                    let expected = is.iter().any(|target| target.covers(handler, key.as_ref()));
                    assert_eq!(set.blocks(handler, key.as_ref()), expected);
                }
                let lost = was
                    .iter()
                    .any(|one| one.handler == *handler && !is.contains(one));
                assert_eq!(set.resumed_since(&earlier).any(|one| one == handler), lost);
            }
        }
    }

    #[test]
    fn the_longest_applying_rate_limit_holds_in_any_order() {
        for seed in 0..500 {
            let mut random = fastrand::Rng::with_seed(seed);
            let limits: Vec<RateLimit> = (0..random.usize(0..8))
                .map(|_| {
                    let until = Timestamp::from_micros(random.i64(0..10));
                    RateLimit::new(
                        HANDLERS[random.usize(0..2)].clone(),
                        NAMES[random.usize(0..3)],
                        until,
                    )
                })
                .collect();
            let set: RateLimits = limits.iter().collect();
            let now = Timestamp::from_micros(random.i64(0..10));
            for (handler, tenant) in HANDLERS.iter().zip([None, Some("x")]) {
                let applies = |limit: &&RateLimit| {
                    limit.handler == *handler
                        && limit.until > now
                        && (limit.tenant.is_none() || limit.tenant.as_deref() == tenant)
                };
                let expected = limits.iter().filter(applies).map(|limit| limit.until).max();
                assert_eq!(
                    set.on(handler, tenant, now).map(|limit| limit.until),
                    expected
                );
            }
        }
    }
}
