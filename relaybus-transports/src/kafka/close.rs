//! The end of a transport, within a time.
//!
//! First nothing new begins, and the sends and the batch in hand end. Then the clients are dropped.
//! Dropping one blocks, for as long as a frozen broker likes, so it happens on a thread of its own. Not
//! on a blocking thread of the runtime: a runtime waits for those when it shuts down.

use std::sync::Arc;

use relaybus::__private::Escaped;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

pub(super) struct Life {
    /// Nothing new begins.
    pub(super) closing: CancellationToken,
    /// What still runs is cut off. It implies `closing`.
    pub(super) ended: CancellationToken,
    /// Sends, and the loop of the consumer.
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

/// Counts things, for one who waits until all are gone.
#[derive(Default)]
pub(super) struct Count(watch::Sender<()>);

/// Counts until it is dropped.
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
    // Fields are dropped in their order, so `_last` has the last reference.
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

/// Makes a call that blocks, whether or not anybody waits for its answer.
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
