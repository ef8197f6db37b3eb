//! Closes the transport within a timeout.
//!
//! The transport first stops accepting work and finishes its sends and its current batch. Then it drops the clients.
//! Dropping a client blocks while a broker is frozen, so it happens on a dedicated thread. The runtime's blocking
//! threads are unsuitable, because the runtime waits for them when it shuts down.

use std::sync::Arc;

use relaybus::__private::Escaped;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

pub(super) struct Life {
    /// Cancelled when the transport stops accepting new work.
    pub(super) closing: CancellationToken,
    /// Cancelled to abort the remaining work. It also cancels `closing`.
    pub(super) ended: CancellationToken,
    /// Counts the running sends and the consumer's loop.
    pub(super) work: Count,
    /// Clients that are not destroyed yet.
    pub(super) clients: Count,
}

impl Life {
    pub(super) fn new() -> Self {
        let ended = CancellationToken::new();
        Self {
            closing: ended.child_token(),
            ended,
            work: Count::default(),
            clients: Count::default(),
        }
    }
}

/// A counter of guards that lets a task wait until all of them are dropped.
#[derive(Default)]
pub(super) struct Count(watch::Sender<()>);

/// A guard that is counted until it is dropped.
pub(super) type Counted = watch::Receiver<()>;

impl Count {
    pub(super) fn one_more(&self) -> Counted {
        self.0.subscribe()
    }

    pub(super) async fn none_left(&self) {
        self.0.closed().await;
    }
}

/// A client that is destroyed on a thread of its own.
pub(super) struct Client<T: Send + Sync + 'static> {
    // Fields are dropped in declaration order, so `_last` holds the last reference to the client.
    client: Arc<T>,
    _last: DropElsewhere,
}

impl<T: Send + Sync + 'static> Client<T> {
    pub(super) fn new(client: T, life: &Life) -> Self {
        let client = Arc::new(client);
        let last = Box::new((client.clone(), life.clients.one_more()));
        Self {
            client,
            _last: DropElsewhere(Some(last)),
        }
    }
}

impl<T: Send + Sync + 'static> std::ops::Deref for Client<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.client
    }
}

struct DropElsewhere(Option<Box<dyn Send + Sync>>);

impl Drop for DropElsewhere {
    fn drop(&mut self) {
        let value = self.0.take();
        drop(on_a_thread(move || drop(value)));
    }
}

/// Runs a blocking call on a new thread. The call continues even if the receiver is dropped.
pub(super) fn on_a_thread<T: Send + 'static>(
    call: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (answer, answered) = oneshot::channel();
    let thread = std::thread::Builder::new().name("relaybus-kafka".to_owned());
    if let Err(error) = thread.spawn(move || drop(answer.send(call()))) {
        tracing::error!(error = %Escaped(&error), "the Kafka transport cannot start a thread");
    }
    answered
}
