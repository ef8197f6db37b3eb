//! A subscription: reads topics batch by batch, and goes on when a batch is stored.

use std::sync::Arc;
use std::time::Duration;

use relaybus::codec::{Codec, Message};
use relaybus::transport::{Inbox, Received};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::broker::{Batch, InMemoryBroker};

/// Wait before a batch that could not be stored is handed in again.
const AGAIN: Duration = Duration::from_millis(5);

pub(super) struct Consumer {
    pub(super) broker: InMemoryBroker,
    pub(super) group: String,
    pub(super) member: usize,
    pub(super) topics: Vec<String>,
    pub(super) inbox: Inbox,
    pub(super) codec: Arc<dyn Codec>,
}

/// A consumer at work.
#[derive(Debug)]
pub(super) struct Consuming {
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Consuming {
    /// Ends it when the batch in its hand is stored.
    pub(super) async fn end(self) {
        self.stop.send_replace(true);
        let _ = self.task.await;
    }

    pub(super) fn abort(&self) {
        self.task.abort();
    }
}

impl Consumer {
    pub(super) fn start(self) -> Consuming {
        let (stop, stopped) = watch::channel(false);
        let task = tokio::spawn(self.run(stopped));
        Consuming { stop, task }
    }

    async fn run(self, mut stopped: watch::Receiver<bool>) {
        let mut changes = self.broker.changes();
        while !*stopped.borrow() {
            changes.borrow_and_update();
            let mut is_idle = true;
            for topic in &self.topics {
                if let Some(batch) = self.broker.next(&self.group, self.member, topic) {
                    is_idle = false;
                    if !self.take_in(topic, &batch, &stopped).await {
                        return;
                    }
                }
            }
            if is_idle {
                tokio::select! {
                    _ = changes.changed() => {}
                    _ = stopped.changed() => {}
                }
            }
        }
    }

    /// Stores a batch, however often that takes. `false` when it was told to stop before.
    async fn take_in(&self, topic: &str, batch: &Batch, stopped: &watch::Receiver<bool>) -> bool {
        let mut events = Vec::new();
        for message in &batch.messages {
            match self.codec.decode(message) {
                Ok(event) => events.push((message, Received::new(event, topic))),
                Err(refusal) => {
                    self.inbox.invalid(topic, refusal.reason());
                    self.broker.dead_letter(message, refusal.reason());
                }
            }
        }
        let (messages, received): (Vec<&Message<'static>>, Vec<Received>) =
            events.into_iter().unzip();
        loop {
            if let Ok(answers) = self.inbox.receive_all(received.clone()).await {
                for (message, answer) in messages.iter().zip(answers) {
                    if let Err(error) = answer {
                        self.broker.dead_letter(message, &error.to_string());
                    }
                }
                self.broker.commit(&self.group, self.member, topic, batch);
                return true;
            }
            if *stopped.borrow() {
                return false;
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}
