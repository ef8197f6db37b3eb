//! Properties of the planner, over random histories on the in-memory store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;

use super::{Capacity, Offer, Planner};
use crate::clock::Timestamp;
use crate::event::{
    Envelope, EventId, EventType, HandlerId, Headers, Priority, RawPayload, Scheduling,
};
use crate::memory::MemoryStore;
use crate::store::operate::PauseTarget;
use crate::store::{
    AppendBatch, EventStore, NewEvent, RateLimit, RateLimits, SessionRequest, StoreSession,
    TurnRequest,
};

const MAIL: HandlerId = HandlerId::from_static("mail");
const SMS: HandlerId = HandlerId::from_static("sms");
const PLAIN: HandlerId = HandlerId::from_static("plain");
const PRIORITIES: [Priority; 3] = [Priority::High, Priority::Normal, Priority::Low];

/// A delivery that a claim returned.
#[derive(Debug, PartialEq, Eq)]
struct Started {
    handler: HandlerId,
    number: usize,
    priority: Priority,
    tenant: String,
}

fn capacity(slots: usize, sweeps: bool, now: Timestamp) -> Capacity<'static> {
    Capacity {
        slots,
        bytes: usize::MAX,
        claim_limit: slots,
        run_length: 1,
        claims_ahead: false,
        rate: None,
        suspect: None,
        sweeps,
        now,
        monotonic: Duration::ZERO,
    }
}

/// A minimal dispatcher around the planner, without slots or completions.
struct World {
    store: MemoryStore,
    session: Box<dyn StoreSession>,
    planner: Planner,
    limits: RateLimits,
    /// The pauses that the store reports at a sweep.
    paused: Vec<PauseTarget>,
    now: Timestamp,
    published: usize,
    claims: usize,
}

impl World {
    fn new() -> Self {
        Self::with_batches(None)
    }

    /// `size` is the batch size of `MAIL` and `PLAIN`.
    fn with_batches(size: Option<usize>) -> Self {
        let (store, now) = (MemoryStore::new(), Timestamp::from_micros(1 << 50));
        let mut request = SessionRequest::new(
            "worker",
            vec![MAIL, SMS, PLAIN],
            Duration::from_secs(1 << 20),
            now,
        );
        request.scheduled = vec![MAIL, SMS];
        Self {
            session: store
                .parts()
                .outbox
                .open_session(&request)
                .now_or_never()
                .unwrap()
                .unwrap(),
            planner: Planner::new(
                [(MAIL, true, size), (SMS, true, None), (PLAIN, false, size)].into_iter(),
                Arc::default(),
            ),
            limits: RateLimits::default(),
            paused: Vec::new(),
            published: 0,
            claims: 0,
            store,
            now,
        }
    }

    fn publish(&mut self, handler: HandlerId, priority: Priority, tenant: &str, count: usize) {
        let headers = Scheduling::new(priority)
            .tenant(tenant)
            .write_to(&Headers::default())
            .unwrap();
        let events = (self.published..self.published + count).map(|number| {
            let id = EventId::new(number.to_string()).unwrap();
            let mut event = Envelope::new(
                id,
                EventType::from_static("t"),
                "test",
                RawPayload::stored("{}"),
                self.now,
            );
            event.headers = headers.clone();
            NewEvent::new(event, Arc::from([handler.clone()]), self.now)
        });
        let batch = AppendBatch::new(events.collect(), self.now);
        self.store
            .parts()
            .outbox
            .append_alone(&batch)
            .now_or_never()
            .unwrap()
            .unwrap();
        self.published += count;
        self.planner.wake(None);
    }

    /// One dispatch cycle. Returns what it claimed, and whether the dispatcher would claim again at once.
    fn claim(&mut self, slots: usize, sweeps: bool) -> (Vec<Started>, bool) {
        let (planner, now) = (&mut self.planner, self.now);
        let mut offers = [MAIL, SMS, PLAIN].map(|id| Offer::new(id, slots));
        let (capacity, mut claimable) = (capacity(slots, sweeps, now), Vec::new());
        let plan = planner.plan(&capacity, &mut offers, &self.limits, &mut claimable);
        let claim = plan.claim(&claimable).unwrap();
        let mut request = TurnRequest::new(now).claiming(claim);
        request.searches = &plan.searches;
        let mut turn = self.session.turn(&request).now_or_never().unwrap().unwrap();
        turn.paused = sweeps.then(|| self.paused.clone());
        planner.learn(&request, &mut turn, &self.limits, |_| false);
        self.claims += 1;
        assert!(turn.runs.len() <= claim.limit);
        let started = turn.runs.iter().map(|run| {
            let claimed = &run.deliveries[0];
            let scheduling = Scheduling::of(&claimed.event.headers);
            Started {
                handler: claimed.lease.handler.clone(),
                number: claimed.event.id.as_str().parse().unwrap(),
                priority: scheduling.priority,
                tenant: scheduling.tenant.unwrap_or_default(),
            }
        });
        (started.collect(), turn.more)
    }

    /// Claims until the dispatcher would rest.
    fn drain(&mut self, slots: usize, mut sweeps: bool) -> Vec<Started> {
        let mut all: Vec<Started> = Vec::new();
        for _ in 0..100_000 {
            let (started, more) = self.claim(slots, std::mem::take(&mut sweeps));
            all.extend(started);
            if !more {
                return all;
            }
        }
        panic!("the dispatcher never rests");
    }

    /// Claims until `count` deliveries have started.
    fn take(&mut self, slots: usize, count: usize) -> Vec<Started> {
        let mut all: Vec<Started> = Vec::new();
        while all.len() < count {
            let (started, more) = self.claim(slots, false);
            assert!(
                more || all.len() + started.len() >= count,
                "it rests after {}",
                all.len()
            );
            all.extend(started);
        }
        all
    }
}

#[test]
fn every_delivery_starts_once_and_never_under_a_rate_limit() {
    for seed in 0..200 {
        let (mut world, mut random) = (World::new(), fastrand::Rng::with_seed(seed));
        let mut started: Vec<Started> = Vec::new();
        for _ in 0..80 {
            let handler = [MAIL, SMS, PLAIN][random.usize(0..3)].clone();
            let tenant = ["", "a", "b", "c"][random.usize(0..4)];
            match random.usize(0..10) {
                0..3 => world.publish(
                    handler,
                    PRIORITIES[random.usize(0..3)],
                    tenant,
                    random.usize(1..20),
                ),
                3 if handler != PLAIN => {
                    let until = world.now.after(Duration::from_secs(random.u64(1..100)));
                    world.limits.add(&RateLimit::new(handler, tenant, until));
                }
                4 => world.now = world.now.after(Duration::from_secs(random.u64(0..40))),
                _ => {
                    let (new, _) = world.claim(random.usize(1..12), random.usize(0..5) == 0);
                    for one in &new {
                        assert_eq!(
                            world.limits.on(&one.handler, Some(&one.tenant), world.now),
                            None,
                            "seed {seed}"
                        );
                    }
                    started.extend(new);
                }
            }
        }
        started.extend(world.drain(random.usize(1..12), false));
        // One sweep after the last limit finds whatever is left.
        world.now = world.now.after(Duration::from_secs(100));
        started.extend(world.drain(random.usize(1..12), true));
        let mut queues: BTreeMap<(&HandlerId, &str, &str), Vec<usize>> = BTreeMap::new();
        for one in &started {
            queues
                .entry((&one.handler, one.priority.as_str(), &one.tenant))
                .or_default()
                .push(one.number);
        }
        assert!(
            queues.values().all(|numbers| numbers.is_sorted()),
            "seed {seed}: {queues:?}"
        );
        let numbers: BTreeSet<usize> = started.iter().map(|one| one.number).collect();
        assert_eq!(
            (started.len(), numbers.len()),
            (world.published, world.published),
            "seed {seed}"
        );
    }
}

#[test]
fn a_backlog_starts_by_priority_without_any_sweep() {
    for seed in 0..30 {
        let (mut world, mut random) = (World::new(), fastrand::Rng::with_seed(seed));
        for _ in 0..random.usize(1..400) {
            let tenant = random.usize(0..500).to_string();
            world.publish(
                MAIL,
                PRIORITIES[random.usize(0..3)],
                &tenant,
                random.usize(1..4),
            );
        }
        let started = world.drain(random.usize(1..60), false);
        assert_eq!(started.len(), world.published, "seed {seed}");
        assert!(
            started.is_sorted_by_key(|one| one.priority as u8),
            "seed {seed}"
        );
    }
}

#[test]
fn tenants_with_backlogs_get_equal_shares() {
    for (tenants, slots) in [(2, 1), (2, 10), (3, 10), (7, 3), (30, 4), (100, 200)] {
        let mut world = World::new();
        for tenant in 0..tenants {
            world.publish(MAIL, Priority::Normal, &tenant.to_string(), 100 + 2 * slots);
        }
        // The first claims may come before the search has found every tenant.
        world.take(slots, 2 * slots);
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for one in world.take(slots, 50 * tenants) {
            *counts.entry(one.tenant).or_default() += 1;
        }
        let (least, most) = (
            counts.values().min().unwrap(),
            counts.values().max().unwrap(),
        );
        assert!(
            counts.len() == tenants && most - least <= 10,
            "{slots} slots: {counts:?}"
        );
    }
}

#[test]
fn behind_a_backlog_high_priority_is_next_and_a_new_tenant_follows_one_sweep() {
    for taken in 1..20 {
        let mut world = World::new();
        world.publish(MAIL, Priority::Normal, "big", 1_000);
        world.take(1, taken);
        world.publish(MAIL, Priority::High, "other", 1);
        assert_eq!(world.take(1, 1)[0].priority, Priority::High);
        world.publish(MAIL, Priority::Normal, "small", 1);
        world.claim(1, true);
        assert_eq!(world.take(1, 2)[1].tenant, "small");
    }
}

#[test]
fn overdue_priorities_get_one_claim_in_eight_under_a_flood() {
    for (flood, expected) in [
        (Priority::High, [140, 10, 10]),
        (Priority::Normal, [0, 150, 10]),
    ] {
        let mut world = World::new();
        for priority in PRIORITIES
            .into_iter()
            .skip_while(|priority| *priority != flood)
        {
            world.publish(MAIL, priority, "a", 1_000);
        }
        assert!(world.take(1, 160).iter().all(|one| one.priority == flood));
        world.now = world.now.after(Duration::from_secs(61));
        let started = world.take(1, 160);
        let counts = PRIORITIES.map(|priority| {
            started
                .iter()
                .filter(|one| one.priority == priority)
                .count()
        });
        assert_eq!(counts, expected);
    }
}

#[test]
fn no_handler_waits_for_the_backlog_of_another() {
    let mut world = World::new();
    for handler in [MAIL, SMS, PLAIN] {
        world.publish(handler, Priority::High, "a", 500);
    }
    let started = world.take(5, 400);
    for handler in [MAIL, SMS, PLAIN] {
        assert!(
            started.iter().filter(|one| one.handler == handler).count() >= 90,
            "{handler}"
        );
    }
}

#[test]
fn an_idle_poll_makes_one_claim_and_a_drain_makes_few_extra_claims() {
    let mut world = World::new();
    world.drain(10, true);
    assert_eq!(world.claims, 1);
    world.publish(MAIL, Priority::Normal, "a", 7_000);
    world.drain(10, false);
    assert!(world.claims <= 750, "{} claims", world.claims);
}

#[test]
fn no_handler_starves_when_every_claim_is_a_sweep() {
    let mut world = World::new();
    for handler in [MAIL, SMS, PLAIN] {
        world.publish(handler, Priority::Normal, "a", 50);
    }
    let started: usize = (0..100).map(|_| world.claim(5, true).0.len()).sum();
    assert_eq!(started, 150);
}

#[test]
fn a_sweep_without_free_slots_makes_the_next_claim_plain() {
    let mut world = World::new();
    world.publish(MAIL, Priority::Normal, "a", 100);
    world.take(1, 1);
    world.publish(PLAIN, Priority::Normal, "", 1);
    let full = capacity(0, true, world.now);
    world
        .planner
        .plan(&full, &mut [], &world.limits, &mut Vec::new());
    assert_eq!(world.take(1, 1)[0].handler, PLAIN);
}

#[test]
fn a_paused_handler_costs_one_claim_per_sweep_and_resumes_at_a_sweep() {
    let mut world = World::new();
    world.paused = vec![PauseTarget {
        handler: MAIL,
        key: None,
    }];
    for tenant in 0..1_000 {
        world.publish(MAIL, Priority::Normal, &tenant.to_string(), 1);
    }
    for sweep in 1..=3 {
        assert_eq!((world.drain(10, true).len(), world.claims), (0, sweep));
    }
    world.paused.clear();
    assert_eq!(world.drain(10, true).len(), 1_000);
}

#[test]
fn tenants_share_the_slots_that_high_priority_leaves() {
    let mut world = World::new();
    for tenant in ["a", "b", "c"] {
        world.publish(MAIL, Priority::Normal, tenant, 100);
    }
    let mut started: Vec<Started> = Vec::new();
    for _ in 0..30 {
        world.publish(MAIL, Priority::High, "urgent", 9);
        started.extend(world.take(10, 10));
    }
    let counts =
        ["a", "b", "c"].map(|tenant| started.iter().filter(|one| one.tenant == tenant).count());
    assert_eq!(counts, [10, 10, 10]);
}

#[test]
fn handlers_with_batches_and_tenants_take_turns_and_fill_their_batches() {
    let mut world: World = World::with_batches(Some(10));
    for tenant in ["a", "b"] {
        world.publish(MAIL, Priority::Normal, tenant, 500);
    }
    world.publish(SMS, Priority::Normal, "a", 500);
    world.publish(PLAIN, Priority::Normal, "", 1_000);
    let claims: Vec<Vec<Started>> = (0..13)
        .map(|number| world.claim(2, number == 0).0)
        .collect();
    let count = |handler: &HandlerId, tenant: &str| {
        let all = claims.iter().flatten();
        all.filter(|one| one.handler == *handler && one.tenant == tenant)
            .count()
    };
    // Seven ordinary claims alternate with two narrow ones for each handler. At the first, the search has found only the
    // oldest tenant; the tenants share the second.
    assert_eq!((count(&MAIL, "a"), count(&MAIL, "b")), (20 + 10, 10));
    assert_eq!(
        (count(&SMS, "a"), count(&PLAIN, "")),
        (2 * 2, 7 * 2 + 2 * 20)
    );
}
