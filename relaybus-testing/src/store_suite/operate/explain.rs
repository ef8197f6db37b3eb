//! Checks that `explain`, the admin query that says why a delivery is waiting, agrees with what a worker can actually
//! claim. The test uses random sequences of operations that are reproducible from a seed.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use relaybus::admin::{Admin, Why};
use relaybus::clock::{Clock, Timestamp};
use relaybus::store::DeliveryStatus::{Dead, Pending, Processing};
use relaybus::store::operate::Change;
use relaybus::store::{
    Completed, DeliveryId, DeliveryQuery, Intercepted, Interceptor, Outbox, Run, RunPart, Settled,
    Settlement, Verdict,
};

use super::desk::{give_up, hand_over, key, pause, requeue, run_now, sorted};
use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{Rig, Worker, again, at, dead_lettered, event};

const KEYS: [Option<&str>; 3] = [None, Some("j"), Some("k")];
const ROUNDS: i64 = 24;
/// Deliveries at which publishing waits: each is explained in every round.
const ENOUGH: usize = 9;

/// Checks that the admin query `explain` reports a delivery as next in line ([`Why::Next`]) if, and only if, an idle
/// worker can claim and start it now. The environment variable `RELAYBUS_EXPLAIN_SEEDS` sets the number of random
/// scenarios to test, and defaults to 2.
pub async fn next_is_what_a_free_worker_takes<F: StoreFactory>(f: &F) {
    let seeds = std::env::var("RELAYBUS_EXPLAIN_SEEDS").map_or(2, |text| text.parse().unwrap());
    let (mut taken, mut left) = (0, 0);
    for seed in 0..seeds {
        let rig = Rig::open(f).await;
        let worker = rig.worker(&["h", "i"], at(0)).await;
        let mut history = History {
            rig,
            worker,
            chance: Rng::with_seed(seed),
            held: Vec::new(),
        };
        for second in 1..=ROUNDS {
            history.settle(second).await;
            history.publish(second).await;
            history.operate(second).await;
            let whys = history.explain(at(second)).await;
            let next = whys
                .iter()
                .filter(|(_, why)| matches!(why, Why::Next { .. }));
            let next: Vec<_> = next.map(|(id, _)| id.clone()).collect();
            let claimed = history.claim(at(second)).await;
            assert_eq!(claimed, next, "seed {seed}, second {second}: {whys:?}");
            (taken, left) = (taken + next.len(), left + whys.len() - next.len());
        }
        history.rig.close().await;
    }
    assert!(taken > 10 && left > 10, "{taken} taken, {left} left");
}

struct History<'f, F: StoreFactory> {
    rig: Rig<'f, F>,
    worker: Worker<F::Store>,
    chance: Rng,
    held: Vec<Run>,
}

impl<F: StoreFactory> History<'_, F> {
    async fn settle(&mut self, second: i64) {
        for run in std::mem::take(&mut self.held) {
            let mut rest: Vec<_> = run.deliveries.iter().map(|own| own.lease.clone()).collect();
            let verdict = match self.chance.u8(..8) {
                0 | 1 => {
                    self.held.push(run);
                    continue;
                }
                2 => again(at(second + self.chance.i64(0..6))),
                3 => dead_lettered(),
                4 => Verdict::Release,
                _ => {
                    let mut done: Vec<_> = rest
                        .into_iter()
                        .map(|own| Completed::new(own, RunPart::Continues))
                        .collect();
                    done.last_mut().unwrap().part = RunPart::Last;
                    self.worker.complete_many(&done, at(second)).await;
                    continue;
                }
            };
            let mut settlement = Settlement::new(rest.remove(0), verdict);
            settlement.rest = rest;
            let answers = self.worker.settle_many(&[settlement], at(second)).await;
            assert_eq!(answers, [Settled::Applied], "a step changed what was held");
        }
    }

    async fn publish(&mut self, second: i64) {
        for n in self.stored(at(second)).await.len()..ENOUGH {
            let name = self.chance.choice(["h", "h", "h", "i", "orphan"]).unwrap();
            let delay = self.chance.choice([0, 0, 0, 3]).unwrap();
            let mut draft = event(&format!("e{second}-{n}"))
                .to(&[name])
                .due(at(second + delay));
            draft.envelope.key = self.chance.choice(KEYS).unwrap().map(key);
            self.rig.append([draft], at(second)).await;
        }
    }

    async fn operate(&mut self, second: i64) {
        let now = at(second);
        for _ in 0..2 {
            let stored = self.stored(now).await;
            let id = self.chance.choice(stored).unwrap();
            let name = id.handler().as_str();
            let seen = self.rig.seen(name, id.event_id().as_str()).await;
            let pauses = self.rig.admin().pauses().await.unwrap();
            let paused = pauses.into_iter().map(|own| own.target).min();
            let change = match (self.chance.u8(..6), paused) {
                _ if seen.status == Dead => requeue(&seen, at(second + self.chance.i64(0..2))),
                (0..3, Some(paused)) => Change::Resume(paused),
                (0..2, None) => Change::Pause(pause(name, self.chance.choice(KEYS).unwrap())),
                (3, _) => give_up(&seen),
                _ if seen.due_at > now => run_now(&seen),
                _ => hand_over("orphan", if name == "h" { "i" } else { "h" }, 100),
            };
            self.rig.finish(change, now).await;
        }
    }

    /// What is unfinished or dead, by another way than the one under test.
    async fn stored(&self, now: Timestamp) -> Vec<DeliveryId> {
        let mut all = self.rig.deliveries(DeliveryQuery::all(), now).await;
        all.retain(|own| matches!(own.status, Pending | Processing | Dead));
        sorted(all.into_iter().map(|own| own.id).collect())
    }

    async fn explain(&self, now: Timestamp) -> Vec<(DeliveryId, Why)> {
        let admin = Admin::over(Intercepted::sharing(
            Arc::clone(self.rig.store()),
            Arc::new(WithoutClock),
        ))
        .clock(Standing(now));
        let mut whys = Vec::new();
        for id in self.stored(now).await {
            let why = admin.explain(&id).await.unwrap().why;
            assert!(
                !matches!(
                    why,
                    Why::Unknown | Why::NotAddressed | Why::Done | Why::Removed
                ),
                "{id}: {why:?}"
            );
            let is_running = self.held.iter().any(|run| first_of(run) == id);
            assert_eq!(
                matches!(why, Why::Running { .. }),
                is_running,
                "{id}: {why:?}"
            );
            whys.push((id, why));
        }
        whys
    }

    /// Claims all that can be claimed. Returns the first of each run.
    async fn claim(&mut self, now: Timestamp) -> Vec<DeliveryId> {
        let (run_length, mut firsts) = (self.chance.usize(1..4), Vec::new());
        loop {
            let runs = self.worker.claim_runs(100, run_length, now).await;
            if runs.is_empty() {
                self.held.sort_by_key(first_of);
                return sorted(firsts);
            }
            firsts.extend(runs.iter().map(first_of));
            self.held.extend(runs);
        }
    }
}

fn first_of(run: &Run) -> DeliveryId {
    run.deliveries[0].lease.delivery_id()
}

/// Makes a store go by the suite's time, also where its server has a clock.
struct WithoutClock;

impl Interceptor for WithoutClock {
    async fn server_time(&self, _: &dyn Outbox) -> relaybus::Result<Option<Timestamp>> {
        Ok(None)
    }
}

/// The suite's monotonic time is its wall time.
struct Standing(Timestamp);

impl Clock for Standing {
    fn now(&self) -> Timestamp {
        self.0
    }

    fn monotonic(&self) -> Duration {
        self.0.since(Timestamp::EPOCH)
    }
}
