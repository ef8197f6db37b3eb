//! A simulated operator who performs admin actions while faults are injected: requeue, pause, resume, purge, and
//! running or dead-lettering waiting retries.
//!
//! The operator works on its own events, called *chores*, so that the checks of all other events stay strict. It stores
//! them with a date 40 days ago, and purges what is older than 30 days. A purge that overlooks a pending or dead
//! delivery thus loses an event. Some of its actions are interrupted and continued later. **Each chore has its effect
//! exactly once.**

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use relaybus::admin::{Action, Actor, Admin, DeadLetters, HandlerId, PauseTarget, Retries};
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::event::{EventId, EventType, OrderingKey, RawPayload};
use relaybus::store::{AppendBatch, NewEvent};
use relaybus::{BoxError, Envelope, RelayBus, Result};

use super::chaos::observer;
use super::combined::unpark;
use super::evidence::Evidence;
use super::{Base, Features, features};

pub(super) const CHORE: &str = "crash.chore.v1";
/// The type of events without handlers, which the purge must delete.
pub(super) const LITTER: &str = "crash.litter.v1";
/// The name prefix of the events that the handler of `Chore` publishes.
pub(super) const EFFECT: &str = "chore/";
const HANDLER: HandlerId = HandlerId::from_static("chore");
const DAY: Duration = Duration::from_secs(86_400);
const BETWEEN_ACTIONS: Duration = Duration::from_millis(100);

/// What the operator has done.
#[derive(Debug, Default)]
pub(super) struct Deeds {
    /// The operator's events whose publish was acknowledged.
    answered: Vec<String>,
    /// The number of rows that each kind of admin action changed, according to the audit log.
    pub(super) changed: BTreeMap<&'static str, u64>,
}

pub(super) struct Operator {
    must_finish: Arc<AtomicBool>,
    thread: JoinHandle<Result<Deeds, BoxError>>,
}

impl Operator {
    pub(super) fn start<B: Base>(folder: &Path, seed: u64) -> Self {
        let (folder, must_finish): (PathBuf, Arc<AtomicBool>) = (folder.into(), Arc::default());
        let flag: Arc<AtomicBool> = must_finish.clone();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(Box::pin(work::<B>(&folder, seed, &flag)))
        });
        Self {
            must_finish,
            thread,
        }
    }

    /// Asks the operator to stop publishing and to resolve its remaining deliveries. Returns whether it has finished.
    pub(super) fn finish(&self) -> bool {
        self.must_finish.store(true, Ordering::SeqCst);
        self.thread.is_finished()
    }

    pub(super) fn deeds(self) -> Result<Deeds, BoxError> {
        if !self.thread.is_finished() {
            return Err("the operator could not finish its chores".into());
        }
        self.thread.join().map_err(|_| "the operator panicked")?
    }
}

/// Stores an event dated 40 days ago. Writes directly to the store, because a bus would use the server's current time.
async fn store_long_ago<B: Base>(
    store: &B,
    event_type: &str,
    name: &str,
    key: Option<String>,
    handlers: &[HandlerId],
) -> Result {
    let then: Timestamp = SystemClock::default().now().before(40 * DAY);
    let payload = RawPayload::new(serde_json::json!({ "name": name, "key": key }).to_string())?;
    let id = EventId::new(format!("{event_type}-{name}"))?;
    let mut envelope = Envelope::new(id, EventType::new(event_type)?, "crash", payload, then);
    envelope.key = key.map(OrderingKey::new).transpose()?;
    let batch = AppendBatch::new(vec![NewEvent::new(envelope, handlers.into(), then)], then);
    store.parts().outbox.append_alone(&batch).await.map(drop)
}

async fn work<B: Base>(
    folder: &Path,
    seed: u64,
    must_finish: &AtomicBool,
) -> Result<Deeds, BoxError> {
    let bus: RelayBus<B> = loop {
        let is_last_try: bool = must_finish.load(Ordering::SeqCst);
        match observer::<B>(folder, seed).await {
            Err(_) if !is_last_try => tokio::time::sleep(BETWEEN_ACTIONS).await,
            opened => break opened?,
        }
    };
    let (admin, mut rng, mut deeds) = (
        bus.admin(),
        fastrand::Rng::with_seed(!seed),
        Deeds::default(),
    );
    let features: Features = features(seed);
    // The server restarts and frozen processes hold locks, so errors are expected until the end.
    for number in (0_u32..).take_while(|_| !must_finish.load(Ordering::SeqCst)) {
        let (name, key) = (
            number.to_string(),
            rng.bool().then(|| format!("chore-{}", rng.u32(..4))),
        );
        if store_long_ago(bus.store(), CHORE, &name, key, &[HANDLER])
            .await
            .is_ok()
        {
            deeds.answered.push(name.clone());
        }
        drop(store_long_ago(bus.store(), LITTER, &name, None, &[]).await);
        let patience = Duration::from_millis(if rng.u32(..4) == 0 {
            rng.u64(..30)
        } else {
            60_000
        });
        drop(tokio::time::timeout(patience, act(&admin, next_action(number, &mut rng))).await);
        if number % 5 == 0 {
            drop(unpark(&bus, features).await);
        }
        // Trigger payload erasure, which a bus otherwise runs only once a minute and at shutdown.
        if features.erasing && number % 20 == 10 {
            drop(bus.purge_expired().await);
        }
        if features.backfill && number % 10 == 5 {
            drop(continue_actions(&admin).await);
        }
        tokio::time::sleep(BETWEEN_ACTIONS).await;
    }
    while !mend(&admin).await.unwrap_or(false) {
        tokio::time::sleep(BETWEEN_ACTIONS).await;
    }
    for record in admin.actions(None, 1_000).await? {
        *deeds.changed.entry(record.action.verb()).or_default() += record.count;
    }
    bus.store().parts().backend.close().await?;
    Ok(deeds)
}

fn whole_handler() -> PauseTarget {
    PauseTarget {
        handler: HANDLER,
        key: None,
    }
}

fn purge() -> Action {
    Action::Purge {
        completed: Some(30 * DAY),
        dead: None,
    }
}

/// Cycles through the admin actions, so that even a short test performs all of them.
fn next_action(number: u32, rng: &mut fastrand::Rng) -> Action {
    let spread = Duration::from_millis(rng.u64(..200));
    match number % 10 {
        1 => Action::Pause(whole_handler()),
        3 | 4 => Action::Resume(whole_handler()),
        0 | 7 => Action::requeue(DeadLetters::of(HANDLER)).spread(spread),
        2 | 8 => Action::run_retries(Retries::of(HANDLER)).spread(spread),
        6 => Action::give_up_retries(Retries::of(HANDLER)).release(),
        _ => purge(),
    }
}

async fn act(admin: &Admin, action: Action) -> Result {
    let plan = admin.plan(action).await?;
    if !plan.count.is_some_and(|count| count.is_zero()) {
        admin
            .act(plan, &Actor::new("operator"), "crash test")
            .await?;
    }
    Ok(())
}

/// Continues the interrupted admin actions. A worker would continue an interrupted backfill only after ten seconds or
/// more.
pub(super) async fn continue_actions(admin: &Admin) -> Result {
    for record in admin
        .actions(None, 1_000)
        .await?
        .iter()
        .filter(|record| !record.is_finished)
    {
        admin
            .continue_action(record.number, &Actor::new("colleague"))
            .await?;
    }
    Ok(())
}

/// Resumes the handler, requeues its dead letters and makes its retries due. Returns whether all its deliveries have
/// completed.
async fn mend(admin: &Admin) -> Result<bool> {
    continue_actions(admin).await?;
    act(admin, Action::Resume(whole_handler())).await?;
    act(admin, Action::requeue(DeadLetters::of(HANDLER))).await?;
    act(admin, Action::run_retries(Retries::of(HANDLER))).await?;
    // If the clock has jumped back, a failure can appear newer than the bulk action above, which then skips it. Run
    // such deliveries individually.
    let mut query = relaybus::admin::Deliveries::default();
    query.handler = Some(HANDLER);
    let unfinished = admin.deliveries(&query, 20).await?.items;
    for delivery in &unfinished {
        act(
            admin,
            Action::RunNow {
                delivery: delivery.id.clone(),
            },
        )
        .await?;
    }
    let is_done: bool =
        unfinished.is_empty() && admin.errors(Some(&HANDLER), 0..1).await?.kinds.is_empty();
    if is_done {
        act(admin, purge()).await?;
    }
    Ok(is_done && admin.deliveries(&query, 1).await?.items.is_empty())
}

/// Returns the violations among the operator's events.
pub(super) fn judge(deeds: &Deeds, evidence: &Evidence) -> Vec<String> {
    let mut effects: BTreeMap<&str, usize> = deeds
        .answered
        .iter()
        .map(|name| (name.as_str(), 0))
        .collect();
    for name in &evidence.chore_effects {
        *effects.entry(name.trim_start_matches(EFFECT)).or_default() += 1;
    }
    let wrong = effects.into_iter().filter(|(_, count)| *count != 1);
    let mut faults: Vec<String> = wrong
        .map(|(name, count)| format!("chore {name} had {count} effects, expected one"))
        .collect();
    if evidence.litter > 0 {
        faults.push(format!(
            "the last purge left {} old events without handlers",
            evidence.litter
        ));
    }
    faults
}
