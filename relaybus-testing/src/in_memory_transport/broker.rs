//! An in-memory broker. Topics retain their messages, and each consumer group reads each message once.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use relaybus::codec::{Message, Position};
use tokio::sync::watch;

/// An in-memory message broker that connects several services in one test process. Give each service its own transport.
/// A transport receives the messages that the other transports send to the topics that it subscribes to. Cloning is
/// cheap.
///
/// ```
/// use relaybus_testing::InMemoryBroker;
/// let broker = InMemoryBroker::new();
/// let orders = broker.transport("kafka", "orders");
/// let shipping = broker.transport("kafka", "shipping");
/// ```
#[derive(Clone, Default)]
pub struct InMemoryBroker(Arc<Broker>);

#[derive(Default)]
struct Broker {
    state: Mutex<State>,
    /// Counts what readers may want to know of.
    changes: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    topics: BTreeMap<String, Vec<Sent>>,
    /// How far a group has read a topic, and who reads it.
    readers: BTreeMap<(String, String), Reader>,
    dead: BTreeMap<String, Vec<Message<'static>>>,
    members: usize,
    is_away: bool,
}

struct Sent {
    /// The transport that sent it; none for a test.
    by: Option<usize>,
    message: Message<'static>,
}

#[derive(Default)]
struct Reader {
    offset: usize,
    member: Option<usize>,
}

/// Messages that a reader is to take in.
pub(super) struct Batch {
    pub(super) messages: Vec<Message<'static>>,
    /// Where the next one begins.
    end: usize,
}

/// Most messages of a batch.
const BATCH: usize = 50;

impl fmt::Debug for InMemoryBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InMemoryBroker").finish_non_exhaustive()
    }
}

impl InMemoryBroker {
    /// Creates an empty broker.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The number of another transport.
    pub(super) fn join(&self) -> usize {
        let mut state = self.lock();
        state.members += 1;
        state.members
    }

    /// Adds a raw message to a topic, to simulate a producer that does not use relaybus.
    pub fn put(&self, topic: &str, message: Message<'_>) {
        self.push(None, topic, message.into_owned());
    }

    /// Returns all messages in a topic, in order.
    #[must_use]
    pub fn messages(&self, topic: &str) -> Vec<Message<'static>> {
        let state = self.lock();
        let sent = state.topics.get(topic).into_iter().flatten();
        sent.map(|sent| sent.message.clone()).collect()
    }

    /// Returns the topic's dead-letter queue: messages that could not be decoded, and events that can never be stored.
    /// Each message's `relaybus-invalid-reason` header gives the reason.
    #[must_use]
    pub fn dead_letters(&self, topic: &str) -> Vec<Message<'static>> {
        self.lock().dead.get(topic).cloned().unwrap_or_default()
    }

    /// Starts (`true`) or ends (`false`) a simulated broker outage. During an outage, sends fail and subscribers
    /// receive nothing.
    #[doc(alias("outage", "unavailable"))]
    pub fn set_away(&self, is_away: bool) {
        self.lock().is_away = is_away;
        self.changed();
    }

    pub(super) fn is_away(&self) -> bool {
        self.lock().is_away
    }

    pub(super) fn push(&self, by: Option<usize>, topic: &str, mut message: Message<'static>) {
        let mut state = self.lock();
        let sent = state.topics.entry(topic.to_owned()).or_default();
        message.destination = topic.to_owned().into();
        message.position = Some(Position {
            partition: 0,
            offset: i64::try_from(sent.len()).unwrap_or(i64::MAX),
        });
        message.timestamp = message
            .timestamp
            .or_else(|| Some(std::time::SystemTime::now().into()));
        sent.push(Sent { by, message });
        drop(state);
        self.changed();
    }

    pub(super) fn dead_letter(&self, message: &Message<'static>, reason: &str) {
        let mut dead = message.clone();
        let reason = reason.to_owned().into_bytes();
        dead.headers
            .push(("relaybus-invalid-reason".into(), reason.into()));
        let topic = message.destination.to_string();
        self.lock().dead.entry(topic).or_default().push(dead);
    }

    /// What `member` reads next of a topic: nothing while another one of its group does. It does not
    /// hear itself.
    pub(super) fn next(&self, group: &str, member: usize, topic: &str) -> Option<Batch> {
        let mut state = self.lock();
        let State {
            topics,
            readers,
            is_away: false,
            ..
        } = &mut *state
        else {
            return None;
        };
        let reader = readers
            .entry((group.to_owned(), topic.to_owned()))
            .or_default();
        if *reader.member.get_or_insert(member) != member {
            return None;
        }
        let unread = topics.get(topic)?.get(reader.offset..)?;
        let end = reader.offset + unread.len().min(BATCH);
        let others = unread
            .iter()
            .take(BATCH)
            .filter(|sent| sent.by != Some(member));
        let messages = others.map(|sent| sent.message.clone()).collect();
        (end > reader.offset).then_some(Batch { messages, end })
    }

    /// A batch is stored: it is not read again.
    pub(super) fn commit(&self, group: &str, member: usize, topic: &str, batch: &Batch) {
        let mut state = self.lock();
        let key = (group.to_owned(), topic.to_owned());
        if let Some(reader) = state.readers.get_mut(&key)
            && reader.member == Some(member)
        {
            reader.offset = batch.end;
        }
    }

    /// A member reads no more; another one of its group goes on.
    pub(super) fn leave(&self, member: usize) {
        for reader in self.lock().readers.values_mut() {
            if reader.member == Some(member) {
                reader.member = None;
            }
        }
        self.changed();
    }

    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    fn changed(&self) {
        self.0.changes.send_modify(|changes| *changes += 1);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
