//! Exchanges events with the official Python client, which is installed into `target/tools`.

use std::path::PathBuf;
use std::process::Command;

use relaybus::codec::{PlainJson, fixed};
use relaybus::event::{Headers, OrderingKey};
use relaybus_servers::{run, tools};
use relaybus_testing::transport_suite::kit::send_all;
use serde_json::{Value, json};

use crate::kit::{Hang, ONE_NODE, numbered};

const VERSION: &str = "2.17.0";

fn python() -> Command {
    let python: PathBuf = tools::required("python3", "Python 3.15").unwrap();
    let library = tools::once(&format!("nats-py-{VERSION}"), |folder| {
        run(Command::new(&python)
            .args("-m pip install --no-deps --only-binary=:all: --target".split(' '))
            .arg(folder)
            .arg(format!("nats-py=={VERSION}")))
    });
    let mut command = Command::new(python);
    command.env("PYTHONPATH", library.unwrap());
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn the_python_client_reads_our_events_and_we_read_its_formats() {
    let site = ONE_NODE.start("");
    let mut ours = numbered(0);
    ours.key = Some(OrderingKey::new("Zoë 100%").unwrap());
    ours.headers = Headers::new([("tenant", "acmé")]).unwrap();
    send_all(
        &site.sender().await,
        "orders.ours",
        std::slice::from_ref(&ours),
    )
    .await;

    let output = python()
        .args(["-c", include_str!("peer.py"), &site.nats.urls()])
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let expected = json!({
        "specversion": "1.0", "id": "e0", "type": "suite.happened.v1", "source": "suite", "subject": "Zoë 100%",
        "time": "2026-01-01T00:00:00.123Z", "datacontenttype": "application/json", "correlationid": "e0",
        "data": { "id": "e0" }, "tenant": "acmé",
    });
    assert_eq!(
        serde_json::from_slice::<Value>(&output.stdout).unwrap(),
        expected
    );

    let codec = PlainJson::typed_by(fixed("order.placed.v1"));
    let _member = site.join(site.options().codec(codec), Hang::Never).await;
    site.heard.until(3).await;
    assert_eq!(
        site.heard.ids(),
        ["binary", "structured", "nats:orders.placed:4"]
    );
    for (received, key) in site
        .heard
        .stored()
        .iter()
        .zip([&ours.key, &ours.key, &None])
    {
        let payload: Value = serde_json::from_str(received.event.payload.as_str()).unwrap();
        assert_eq!(
            (&received.event.key, payload),
            (key, json!({ "name": "Zoë" }))
        );
    }
}
