//! Rate limits in the CLI.

use std::time::Duration;

use relaybus::{Envelope, Error, Event, Handler, RelayBus};
use relaybus_stores::SqliteStore;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::incident_drill::{Evening, HOSTILE};

#[derive(Event, Serialize, Deserialize)]
#[event("mail.requested.v1", tenant = tenant)]
struct Requested {
    tenant: String,
}

#[test]
fn the_cli_shows_a_rate_limit_until_an_operator_ends_it() {
    let evening = Evening::on_sqlite();
    evening.sh(0, "relaybus setup --scheduling");
    evening.runtime.block_on(async {
        let file = evening.folder.path().join("orders.db");
        let store = SqliteStore::builder(file)
            .scheduling(true)
            .build()
            .await
            .unwrap();
        let send = Handler::new(
            "mail.send",
            async |_: Envelope<Requested>, _| -> relaybus::Result {
                Err(Error::tenant_rate_limited(Duration::from_secs(3_600)))
            },
        );
        let bus = RelayBus::builder(store).handler(send).build().unwrap();
        for (id, tenant) in [("m-1", "acme"), ("m-2", HOSTILE)] {
            let tenant: String = tenant.to_owned();
            bus.publish_detached(Requested { tenant })
                .id(id)
                .await
                .unwrap();
        }
        assert_eq!(bus.drain().await.unwrap(), 2);
    });
    for command in [
        "status || true",
        "handlers mail.send",
        "explain 'mail.send#m-1' || true",
    ] {
        let text: String = evening.sh(0, &format!("relaybus {command}"));
        assert!(
            text.contains("acme") && text.to_lowercase().contains("limit"),
            "{command}: {text}"
        );
        assert!(
            !text.contains(['\u{1b}', '\u{9b}', '\u{202e}']),
            "{command}: {text:?}"
        );
    }
    let limits = || -> usize {
        let handler: Value =
            serde_json::from_str(&evening.sh(0, "relaybus handlers mail.send --json")).unwrap();
        handler["rateLimits"].as_array().map_or(0, Vec::len)
    };
    assert_eq!(limits(), 2);
    evening.sh(0, "relaybus resume mail.send --yes");
    assert_eq!(limits(), 0);
}

#[test]
fn the_handlers_command_shows_global_limits_and_the_worker_that_enforces_them() {
    let evening: Evening = Evening::on_sqlite();
    let (bus, owner): (RelayBus<SqliteStore>, String) = evening.runtime.block_on(async {
        let store = SqliteStore::builder(evening.folder.path().join("orders.db"));
        let sync: Handler = Handler::raw("erp.sync", ["invoice.issued.v1"], async |_, _| {})
            .global_concurrency(3)
            .global_rate(100, Duration::from_secs(60));
        let bus = RelayBus::builder(store.build().await.unwrap())
            .handler(sync)
            .build()
            .unwrap();
        bus.start().await.unwrap();
        for _ in 0..600 {
            let handlers = bus.admin().overview().await.unwrap().handlers;
            if let Some(owner) = handlers.into_iter().find_map(|view| view.owner) {
                return (bus, owner);
            }
            // sleep: `bus.start` returns before a worker is elected to run the globally limited handler.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        (bus, "no worker became the owner".to_owned())
    });
    let line: String =
        format!("erp.sync: global_concurrency = 3, global_rate = \"100/m\"; owner: {owner}");
    for command in ["relaybus handlers", "relaybus handlers erp.sync"] {
        let text: String = evening.sh(0, command);
        assert!(text.contains(&line), "{text}");
    }
    evening.runtime.block_on(bus.stop()).unwrap();
}
