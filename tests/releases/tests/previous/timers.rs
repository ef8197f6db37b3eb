//! The previous release beside pending timers: it starts, purges, and handles the events that a current bus fires.
//! It also fires the timers that a current bus has set.

use std::process::{Command, Output};

use relaybus::store::EventStore;
use relaybus::{DispatcherOptions, RelayBus};

use crate::process::Process;
use crate::{ACCOUNTS, Changed, PREVIOUS, compile, publisher, until};

pub(crate) async fn enable_beside_the_old_worker(url: &str, store: impl EventStore + Clone) {
    store.setup().await.unwrap();
    let setter: RelayBus = publisher::<Changed>(store.clone(), "apply");
    let set = async |name: &str, delay: &str| {
        for account in (0..ACCOUNTS).map(|account| account.to_string()) {
            let name: String = format!("{name} {account}");
            let set = setter.publish_detached(Changed { account, round: 0 });
            set.delay(delay).timer(name).await.unwrap();
        }
    };
    let timers = async || setter.admin().timers(None, 100).await.unwrap().items;
    // The old worker commits one `Applied` event with each delivery, and nothing handles those events here.
    // On MongoDB, the counts are not a snapshot, so they prove this only once no more timers can fire.
    let has_applied = async |count: u64| {
        let backlog = store.parts().admin.backlog().await.unwrap();
        backlog.iter().all(|left| left.handler.as_str() != "apply")
            && setter.statistics().await.unwrap().pending == count
    };
    set("later", "1h").await;
    let later = timers().await;
    set("due", "1ms").await;

    let old = Process::start(&["work", url, "old"]);
    assert!(
        purge(url) > 0,
        "the earlier scenario has left completed events"
    );
    assert_eq!(timers().await.len(), 2 * later.len());

    // This bus has no handlers. It creates deliveries for the handler ids that are stored with each timer.
    let options = DispatcherOptions::default()
        .enabled(false)
        .poll_interval("50ms");
    let firing = RelayBus::builder(store.clone())
        .dispatcher(options)
        .build()
        .unwrap();
    firing.start().await.unwrap();
    until("the old worker handles the fired events", async || {
        timers().await.len() == later.len() && has_applied(ACCOUNTS).await
    })
    .await;
    purge(url);
    assert_eq!(timers().await, later);

    let program = compile::program(PREVIOUS, "programs/timers.rs");
    let old_firing = Process::of(&program, &["fire", url]);
    firing.stop().await.unwrap();
    set("later", "1ms").await;
    until("the old worker handles the moved timers", async || {
        timers().await.is_empty() && has_applied(2 * ACCOUNTS).await
    })
    .await;
    old.stop().await;
    old_firing.stop().await;
}

/// Runs the previous release's purge, and returns how many events it has deleted.
fn purge(url: &str) -> u64 {
    let program = compile::program(PREVIOUS, "programs/purge.rs");
    let output: Output = Command::new(program).arg(url).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout)
        .trim()
        .parse()
        .unwrap()
}
