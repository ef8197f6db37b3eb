//! Kills a worker process while both a handler's transaction and an application transaction are open.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use relaybus::EventBatch;
use relaybus_client_tests::Client;
use relaybus_client_tests::handlers::{Act, Patient};
use relaybus_servers::ChildProcess;

use crate::handlers::OUT_OF_ORDER;
use crate::lab::{Lab, task};

fn worker(arguments: &[&str]) -> ChildProcess {
    let mut command = Command::new(std::env::var("CARGO_BIN_EXE_client-worker").unwrap());
    ChildProcess::spawn(command.args(arguments).stdout(Stdio::piped())).unwrap()
}

pub(crate) async fn kill_a_worker<C: Client>(lab: Lab<C>, client: &str) {
    let patient = |number: i64, act: Act| Patient {
        key: format!("k{}", number % 4),
        task: task(number, act),
    };
    // Subscribe first, because a catch-up would wait for the worker's open transaction.
    lab.bus.drain().await.unwrap();
    lab.bus
        .publish_detached(patient(0, Act::Hang))
        .await
        .unwrap();
    let mut first = worker(&[client, &lab.url, "hang"]);
    let mut line = String::new();
    BufReader::new(first.stdout.take().unwrap())
        .read_line(&mut line)
        .unwrap();
    assert_eq!(line, "published\n");
    // Wait for the uncommitted inserts of the application and the hanging handler, which advance this SQL sequence.
    lab.wait_for("SELECT last_value FROM effects_position_seq", "2")
        .await;
    let rest: EventBatch = (1..200)
        .map(|number| patient(number, Act::Publish))
        .collect();
    lab.bus.publish_all_detached(rest).await.unwrap();
    lab.wait_for("SELECT count(*) >= 10 FROM effects", "true")
        .await;
    drop(first);

    let second = worker(&[client, &lab.url]);
    lab.drain().await;
    drop(second);
    assert_eq!(lab.ask(OUT_OF_ORDER).await, "0");
    assert_eq!(
        lab.ask("SELECT count(DISTINCT number) FROM effects WHERE number >= 0")
            .await,
        "200"
    );
    assert_eq!(
        lab.take_handled().await.1,
        "atomic=200 dead=0 rows=200 events=399"
    );
    lab.close().await;
}
