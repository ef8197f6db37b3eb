//! The end of a simulation: waits for all work to finish, and runs the final checks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use relaybus::store::{DeliveryId, DeliveryQuery, DeliveryStatus, EventStore};

use super::model::{Delivery, Name, Status};
use super::plan::Batching;
use super::process::millis;
use super::world::World;

/// Waits until every delivery has ended, and reports a violation if one is stuck.
pub(super) async fn until_quiet(world: &Arc<World>) {
    let plan = &world.plan;
    // Each crash by a poison message costs a lease, and an interrupted backfill is continued after 20 seconds.
    let leases: u64 = 4 + 20 * plan.poison.len() as u64;
    let bound =
        world.now() + millis(90_000 + plan.lease * leases + plan.longest_hang() + plan.poll * 200);
    while world.now() < bound {
        tokio::time::sleep(millis(50)).await;
        requeue_parked(world).await;
        let published = world.publishing.load(Ordering::SeqCst) == 0;
        if published
            && world.model(|model| model.unfinished().is_empty() && model.timers.is_empty())
            && is_backfilled(world).await
        {
            world.say("--", format_args!("quiet: every delivery has ended"));
            return;
        }
    }
    if let Some(timer) = world.model(|model| model.timers.clone().pop_first()) {
        world.model(|model| model.broke("a timer fires", &timer, "still pending"));
    }
    if !is_backfilled(world).await {
        let name: Name = world
            .model(|model| model.missing_backfill())
            .unwrap_or_default();
        world.model(|model| {
            model.broke(
                "a backfill ends",
                &name,
                "missing, or its handler is still paused",
            )
        });
    }
    let left: Vec<(Name, String)> = world.model(|model| {
        let left = model.unfinished();
        left.into_iter()
            .map(|(name, delivery)| (name.clone(), format!("{delivery:?}")))
            .collect()
    });
    match left.first() {
        Some((name, delivery)) => {
            let text = format!(
                "{} of {} deliveries, the first {delivery}",
                left.len(),
                world.model(|m| m.deliveries.len())
            );
            world.model(|model| model.broke("no delivery is stuck", name, text));
        }
        None => {
            let left = world.publishing.load(Ordering::SeqCst);
            world.violate(
                "publishing ends",
                format!("{left} publishers are not done"),
                Vec::new(),
            );
        }
    }
}

/// An operator requeues the dead letters that park their keys.
async fn requeue_parked(world: &World) {
    let parked: Vec<Name> = world.model(|model| {
        let unfinished = model.unfinished().into_iter();
        let dead = unfinished.filter(|(_, delivery)| delivery.status == Status::Dead);
        dead.map(|(name, _)| name.clone()).collect()
    });
    for name in parked {
        let id: DeliveryId = format!("{}#{}", name.0, name.1)
            .parse()
            .expect("a delivery id");
        world.say("--", format_args!("requeues {id}"));
        world
            .store
            .parts()
            .requeue(&[id], world.wall())
            .await
            .expect("the in-memory store");
        world.model(|model| model.requeued(&name));
    }
}

/// Whether the catch-ups and the backfill, if there is one, have added every delivery and have released their handlers.
async fn is_backfilled(world: &World) -> bool {
    let parts = world.store.parts();
    let subscriptions = parts.subscriptions.subscriptions().await;
    let has_resumed: bool = world.model(|model| model.subscribed.contains("late"))
        && parts
            .admin
            .pauses()
            .await
            .is_ok_and(|pauses| pauses.is_empty());
    subscriptions.is_ok_and(|all| all.iter().all(|one| one.is_ready))
        && world.model(|model| model.missing_backfill().is_none())
        && (has_resumed || !world.plan.features.backfill)
}

/// Checks that, without faults, an event is handled within the poll interval even if no wake-up arrives.
pub(super) async fn check_prompt(world: &Arc<World>) {
    let plan = &world.plan;
    let lives: Vec<_> = world
        .processes()
        .into_iter()
        .filter(|process| process.gate.is_open())
        .collect();
    let Some(process) = lives.first() else { return };
    process.publish_probe().await;
    let began = world.now();
    let slowest = plan
        .handlers
        .iter()
        .map(|handler| handler.slow)
        .max()
        .unwrap_or(0);
    // Allow time for the claim, the handler and the completion, including their round trips to the store.
    let bound = plan.poll + slowest * 2 + plan.window + plan.faults.latency * 14 + 60;
    tokio::time::sleep(millis(bound)).await;
    let late = world.model(|model| {
        let late = model.unfinished();
        late.into_iter()
            .next()
            .map(|(name, delivery)| (name.clone(), format!("{delivery:?}")))
    });
    if let Some((name, delivery)) = late {
        let text = format!("not done {bound} ms after it was published at {began:?}: {delivery}");
        world.model(|model| model.broke("an event is handled promptly", &name, text));
    }
}

/// A bus with nothing to do calls its store once per poll interval at most, and once more if it has timers.
pub(super) async fn check_idle(world: &Arc<World>) {
    let plan = &world.plan;
    let lives: Vec<_> = world
        .processes()
        .into_iter()
        .filter(|process| process.gate.is_open())
        .collect();
    // Wait until the leases of dead sessions have expired and the workers are idle.
    tokio::time::sleep(millis(plan.lease * 2 + plan.poll * 2 + 1000)).await;
    let before: Vec<u64> = lives.iter().map(|process| process.calls()).collect();
    let polls = 30;
    tokio::time::sleep(millis(plan.poll * polls)).await;
    // If the lease is not much longer than the poll interval, renewals add calls between the polls.
    let renewals = if plan.lease / 6 < plan.poll {
        plan.poll * polls * 3 / plan.lease
    } else {
        0
    };
    for (process, before) in lives.iter().zip(before) {
        let calls = process.calls() - before;
        process.say(format_args!(
            "{calls} calls in {polls} poll intervals without work"
        ));
        let most = polls + renewals + 2 + (polls + 1) * u64::from(plan.features.timers);
        if process.gate.is_open() && calls > most {
            let text = format!(
                "{} made {calls} store calls in {polls} poll intervals, at most {most}",
                process.name
            );
            world.violate("an idle bus is idle", text, vec![process.name.clone()]);
        }
    }
}

/// Checks the invariants that hold after all processes have stopped.
pub(super) async fn check(world: &Arc<World>) {
    check_deliveries(world);
    check_store(world).await;
    check_publishing(world).await;
}

fn check_deliveries(world: &World) {
    let deliveries = world.model(|model| model.deliveries.clone());
    let handlers = world.model(|model| model.handlers.clone());
    for (name, delivery) in &deliveries {
        let Some(plan) = handlers.get(&name.0) else {
            continue;
        };
        let expected = u32::from(plan.transactional && delivery.status == Status::Completed);
        if delivery.effects != expected {
            let text = format!(
                "{} effects, expected {expected}: {delivery:?}",
                delivery.effects
            );
            world.model(|model| model.broke("effects exactly once", name, text));
        }
        // If the lease runs out while the commit of a batch is in doubt, the worker can report only that.
        let is_told: bool = delivery.reports > 0
            || expected == 1
                && plan.batching != Batching::None
                && delivery.lost_by == delivery.ended_by;
        if !is_told && delivery.has_ended() && must_report(world, delivery) {
            let text = format!("nobody was told of its end: {delivery:?}");
            world.model(|model| model.broke("one terminal outcome", name, text));
        }
        let replayed = plan.order == relaybus::registry::Order::Replay && !plan.transactional;
        // The bus grants one extra attempt after crashes, unless the handler allows only a single attempt.
        let most = plan.attempts + u32::from(plan.attempts > 1) + delivery.uncounted;
        // A handler with `batch` can be called several times within one attempt.
        if !replayed && plan.batching == Batching::None && delivery.starts > most {
            let text = format!(
                "started {} times with {} attempts: {delivery:?}",
                delivery.starts, plan.attempts
            );
            world.model(|model| model.broke("attempts bound starts", name, text));
        }
    }
}

/// Whether an observer must have seen this delivery end, because no fault affected the process that ended it.
fn must_report(world: &World, delivery: &Delivery) -> bool {
    let Some(by) = &delivery.ended_by else {
        return false;
    };
    let lost = world.model(|model| {
        model
            .sessions
            .iter()
            .any(|session| session.process == *by && session.ended == Some("taken over"))
    });
    let calm = world
        .processes()
        .iter()
        .any(|process| process.name == *by && process.stopped_in_order());
    calm && !lost
}

/// Checks that the model and the store have the same remaining deliveries.
async fn check_store(world: &World) {
    let now = world.wall();
    let statistics = world
        .store
        .parts()
        .statistics(now)
        .await
        .expect("the in-memory store");
    if statistics.pending + statistics.processing > 0 {
        world.violate(
            "no delivery is stuck",
            format!("the store has {statistics:?}"),
            Vec::new(),
        );
    }
    let mut query = DeliveryQuery::all().status(DeliveryStatus::Dead);
    let mut dead: Vec<Name> = Vec::new();
    loop {
        let page = world
            .store
            .parts()
            .admin
            .list_deliveries(&query, now)
            .await
            .expect("the in-memory store");
        let names = page.deliveries.iter().map(|record| &record.id);
        dead.extend(names.map(|id| (id.handler().to_string(), id.event_id().to_string())));
        match page.next {
            Some(next) => query = query.after(next),
            None => break,
        }
    }
    dead.sort();
    let expected: Vec<Name> = world.model(|model| {
        let dead = model
            .deliveries
            .iter()
            .filter(|(_, delivery)| delivery.status == Status::Dead);
        dead.map(|(name, _)| name.clone()).collect()
    });
    if dead != expected {
        world.violate(
            "dead letters agree",
            format!("the store has {dead:?}, expected {expected:?}"),
            Vec::new(),
        );
    }
}

/// Checks that every committed business row has its event.
async fn check_publishing(world: &World) {
    let (business, events) = world.model(|model| (model.business.clone(), model.events.clone()));
    let missing = business.keys().find(|id| !events.contains_key(*id));
    if let Some(id) = missing {
        world.violate(
            "atomic with the business",
            format!("row of {id} without its event"),
            vec![id.clone()],
        );
    }
}
