//! A member that runs in its own process, so that a test can kill it. Its inbox is a file of event ids.

use std::fs::File;
use std::io::Write;
use std::process::{Command, Stdio};

use futures_util::future::BoxFuture;
use relaybus::Result;
use relaybus::transport::{Receive, ReceiveOutcome, Received};
use relaybus_servers::{ChildProcess, Folder, variable};
use relaybus_testing::transport_suite::kit::{Listener, event};

use crate::rig::*;

const URL: &str = "RELAYBUS_TEST_MEMBER_URL";
const EXCHANGE: &str = "RELAYBUS_TEST_MEMBER_EXCHANGE";
const INBOX: &str = "RELAYBUS_TEST_MEMBER_INBOX";

pub(crate) struct MemberProcess {
    process: ChildProcess,
    folder: Folder,
}

impl MemberProcess {
    /// Starts a member of the rig's group, which connects through the rig's proxy.
    pub(crate) fn start(rig: &Rig) -> Self {
        let folder = Folder::new("member").unwrap();
        let inbox = folder.path().join("inbox");
        File::create(&inbox).unwrap();
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--exact", "member_process::a_member", "--nocapture"])
            .env(URL, &rig.url)
            .env(EXCHANGE, &rig.exchange)
            .env(INBOX, inbox)
            .stdout(Stdio::null());
        let process = ChildProcess::spawn(&mut command).unwrap();
        Self { process, folder }
    }

    /// Kills the process with `SIGKILL`, and adds the events that it had stored to `heard`.
    pub(crate) async fn kill(mut self, heard: &Listener) {
        assert!(!self.process.has_exited());
        drop(self.process);
        let ids = std::fs::read_to_string(self.folder.path().join("inbox")).unwrap();
        // The kill can interrupt a write, which leaves an incomplete last line.
        let lines = ids.split_inclusive('\n');
        let stored = lines
            .filter_map(|line| line.strip_suffix('\n'))
            .map(|id| Received::new(event(id, Some("k")), THERE));
        heard
            .receive_all("rabbitmq", stored.collect())
            .await
            .unwrap();
    }
}

/// The program of a [`MemberProcess`]. It does nothing in an ordinary test run.
#[tokio::test]
async fn a_member() {
    let Some(url) = variable(URL) else { return };
    // Only the rig's options are used. The process exits without dropping it, so the queues remain.
    let mut rig = Rig::at(&url);
    rig.exchange = variable(EXCHANGE).unwrap();
    std::thread::spawn(|| {
        let _ = std::io::read_to_string(std::io::stdin());
        std::process::exit(1);
    });
    let inbox = File::options().append(true).open(variable(INBOX).unwrap());
    let member = connected(rig.options_at(&url).prefetch(10).batch_size(3)).await;
    subscribe(&member, FileInbox(inbox.unwrap())).await.unwrap();
    std::future::pending::<()>().await;
}

#[derive(Debug)]
struct FileInbox(File);

impl Receive for FileInbox {
    fn receive_all<'a>(
        &'a self,
        _transport: &'a str,
        batch: Vec<Received>,
    ) -> BoxFuture<'a, Result<Vec<Result<ReceiveOutcome>>>> {
        let store = |received: &Received| {
            let line = format!("{}\n", received.event.id);
            (&self.0).write_all(line.as_bytes()).unwrap();
            Ok(ReceiveOutcome::Accepted)
        };
        Box::pin(std::future::ready(Ok(batch.iter().map(store).collect())))
    }

    fn invalid(&self, _transport: &str, _destination: &str, _reason: &str) {}
}
