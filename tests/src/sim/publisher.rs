//! Simulated publishers. They use every way of publishing, roll some transactions back, and retry after lost responses.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use relaybus::{Error, RelayBus};

use super::handlers::{Alpha, Beta};
use super::process::{Process, millis};
use super::store::SimStore;
use super::timers;

/// An event to publish, which stays the same across retries.
#[derive(Clone, Debug)]
struct Draft {
    number: u32,
    beta: bool,
    is_poison: bool,
    headers: Vec<(&'static str, &'static str)>,
    key: Option<String>,
    delay: Option<Duration>,
    id: Option<String>,
    way: Way,
    /// Sets or cancels a timer instead of publishing.
    timer: Option<timers::Change>,
}

#[derive(Clone, Copy, Debug)]
enum Way {
    Detached,
    Transaction,
    /// A transaction whose work fails in the end.
    Fails,
    /// A transaction that is dropped while it is open.
    Dropped,
    /// A transaction that stays open for a while.
    Slow,
}

/// Publishes all events of one publisher, unless its process dies first.
pub(crate) async fn run(process: Arc<Process>, writer: usize) {
    let body = async {
        let plan = &process.world.plan;
        for number in 0..plan.events {
            let pause = process.world.chance(|rng| rng.u64(0..=plan.pace));
            tokio::time::sleep(millis(pause)).await;
            let draft = draw(&process, writer, number);
            publish(&process, &draft).await;
        }
        process.world.publishing.fetch_sub(1, Ordering::SeqCst);
        process.say(format_args!("publisher {writer} is done"));
    };
    let died = async {
        loop {
            tokio::time::sleep(millis(100)).await;
            if process.gate.is_dead() {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        () = process.gate.behind(body) => {}
        // The process has died, so the remaining events are never published.
        () = died => {
            process.world.publishing.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

fn draw(process: &Process, writer: usize, number: u32) -> Draft {
    let plan = &process.world.plan;
    process.world.chance(|rng| {
        // One in six events is published by several processes, whose handlers differ.
        let shared = (rng.u32(..6) == 0).then(|| rng.u32(..20));
        let own_id = (rng.u32(..3) == 0).then(|| format!("{}.w{writer}.{number}", process.name));
        let key = rng.u32(..5 * plan.keys);
        let key = shared.unwrap_or(key);
        let mut draft: Draft = Draft {
            number,
            is_poison: (process.slot, writer) == (0, 0) && plan.poison.contains(&number),
            headers: plan.features.headers(number),
            beta: if let Some(shared) = shared {
                shared % 4 == 0
            } else {
                rng.u32(..4) == 0
            },
            key: (key % 5 > 0).then(|| format!("k{}", key / 5 % plan.keys)),
            delay: (rng.u32(..8) == 0).then(|| millis(rng.u64(1..1500))),
            id: shared.map(|shared| format!("shared-{shared}")).or(own_id),
            way: match rng.u32(..10) {
                0..=3 => Way::Detached,
                4..=6 => Way::Transaction,
                7 => Way::Fails,
                8 => Way::Dropped,
                _ => Way::Slow,
            },
            timer: None,
        };
        if plan.features.timers
            && !draft.is_poison
            && draft.id.is_none()
            && !matches!(draft.way, Way::Detached)
        {
            draft.timer = Some(timers::Change::draw(rng, draft.key.clone()));
        }
        draft
    })
}

async fn publish(process: &Arc<Process>, draft: &Draft) {
    // An event with an explicit id is deduplicated, so it is safe to retry after a lost response.
    let tries = if draft.id.is_some() { 3 } else { 1 };
    for _ in 0..tries {
        let Some(bus) = process.bus() else { return };
        let result = match draft.way {
            Way::Detached => detached(&bus, draft).await,
            Way::Transaction | Way::Slow | Way::Fails => in_transaction(process, &bus, draft).await,
            Way::Dropped => dropped(process, &bus, draft).await,
        };
        match result {
            Ok(()) => return,
            Err(error) => process.say(format_args!(
                "publishing {:?} failed: {}",
                draft.id,
                error.code()
            )),
        }
        tokio::time::sleep(millis(20)).await;
    }
}

macro_rules! settings {
    ($publish:expr, $draft:expr) => {{
        let mut publish = $publish;
        publish = match &$draft.key {
            Some(key) => publish.key(key.clone()),
            None => publish.without_key(),
        };
        for (name, value) in &$draft.headers {
            publish = publish.header(*name, *value);
        }
        if let Some(delay) = $draft.delay {
            publish = publish.delay(delay).in_order();
        }
        if let Some(id) = &$draft.id {
            publish = publish.id(id.clone());
        }
        publish.await
    }};
}

async fn detached(bus: &RelayBus<SimStore>, draft: &Draft) -> Result<(), Error> {
    let (number, is_poison): (u32, bool) = (draft.number, draft.is_poison);
    if draft.beta {
        settings!(bus.publish_detached(Beta { number, is_poison }), draft)?;
    } else {
        settings!(bus.publish_detached(Alpha { number, is_poison }), draft)?;
    }
    Ok(())
}

async fn in_transaction(
    process: &Arc<Process>,
    bus: &RelayBus<SimStore>,
    draft: &Draft,
) -> Result<(), Error> {
    let (process, bus, draft) = (process.clone(), bus.clone(), draft.clone());
    let publisher = bus.clone();
    let work = async |tx: &mut super::transaction::SimTransaction| {
        write(&process, &publisher, tx, &draft).await?;
        match draft.way {
            Way::Slow => {
                tokio::time::sleep(millis(process.world.chance(|rng| rng.u64(1..400)))).await
            }
            Way::Fails => return Err(Error::lifecycle("simulated: the work fails")),
            _ => {}
        }
        Ok(())
    };
    match bus.transaction(work).await {
        Err(_) if matches!(draft.way, Way::Fails) => Ok(()),
        result => result,
    }
}

async fn dropped(
    process: &Arc<Process>,
    bus: &RelayBus<SimStore>,
    draft: &Draft,
) -> Result<(), Error> {
    let mut tx = bus.begin().await?;
    write(process, bus, tx.store_transaction(), draft).await
}

/// Writes the event and the business row beside it.
async fn write(
    process: &Arc<Process>,
    bus: &RelayBus<SimStore>,
    tx: &mut super::transaction::SimTransaction,
    draft: &Draft,
) -> Result<(), Error> {
    let (number, is_poison): (u32, bool) = (draft.number, draft.is_poison);
    if let Some(change) = &draft.timer {
        return change
            .write(process, bus, tx, Alpha { number, is_poison })
            .await;
    }
    let receipt = if draft.beta {
        settings!(bus.publish(tx, Beta { number, is_poison }), draft)?
    } else {
        settings!(bus.publish(tx, Alpha { number, is_poison }), draft)?
    };
    let world = process.world.clone();
    tx.on_commit(move || {
        world.model(|model| *model.business.entry(receipt.id.to_string()).or_default() += 1)
    });
    Ok(())
}
