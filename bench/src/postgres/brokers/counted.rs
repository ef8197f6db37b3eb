//! A transport around another, or around none, that times what is confirmed and what is stored.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use relaybus::transport::{Inbox, Receive, ReceiveOutcome, Received, SendRequest, Transport};
use relaybus::{BoxError, Error, Result};
use tokio::sync::Notify;

use crate::effort::{Effort, Watch};

pub(super) const NAME: &str = "broker";
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone)]
pub(super) struct Counted(Arc<State>);

struct State {
    inner: Option<Arc<dyn Transport>>,
    inbox: OnceLock<Inbox>,
    began: OnceLock<Watch>,
    expected: usize,
    count: AtomicUsize,
    batches: AtomicUsize,
    all: Notify,
}

impl Counted {
    pub(super) fn new(inner: Option<Arc<dyn Transport>>, expected: usize) -> Self {
        Self(Arc::new(State {
            inner,
            inbox: OnceLock::new(),
            began: OnceLock::new(),
            expected,
            count: AtomicUsize::new(0),
            batches: AtomicUsize::new(0),
            all: Notify::new(),
        }))
    }

    /// Waits for all events. Returns the effort per event, from the start of the first to the end of the last.
    pub(super) async fn wait(&self) -> Result<Effort, BoxError> {
        let all = tokio::time::timeout(WAIT_TIMEOUT, self.0.all.notified()).await;
        let began = all
            .ok()
            .and(self.0.began.get())
            .ok_or_else(|| format!("stuck at {self:?}"))?;
        Ok(began.stop().each(self.0.expected))
    }

    /// The bus's inbox, counted.
    pub(super) fn inbox(&self) -> Inbox {
        Inbox::new(Arc::new(self.clone()), NAME)
    }

    /// How many batches the inbox has stored.
    #[cfg(feature = "nats")]
    pub(super) fn batches(&self) -> usize {
        self.0.batches.load(Ordering::Relaxed)
    }

    fn add(&self, events: usize) {
        if self.0.count.fetch_add(events, Ordering::Relaxed) + events >= self.0.expected {
            self.0.all.notify_one();
        }
    }
}

fn nothing<'a>() -> BoxFuture<'a, Result> {
    Box::pin(std::future::ready(Ok(())))
}

impl Transport for Counted {
    fn name(&self) -> &str {
        NAME
    }

    fn takes_runs(&self) -> bool {
        self.0.inner.as_ref().is_none_or(|inner| inner.takes_runs())
    }

    fn publish<'a>(&'a self, request: SendRequest<'a>) -> BoxFuture<'a, Result> {
        Box::pin(async move {
            self.0.began.get_or_init(Watch::machine);
            if let Some(inner) = &self.0.inner {
                inner.publish(request).await?;
            }
            self.add(request.events.len());
            Ok(())
        })
    }

    fn subscribe<'a>(&'a self, from: &'a [String], inbox: Inbox) -> BoxFuture<'a, Result> {
        self.0.inbox.get_or_init(|| inbox);
        self.0
            .inner
            .as_ref()
            .map_or_else(nothing, |inner| inner.subscribe(from, self.inbox()))
    }

    fn is_ready(&self) -> bool {
        true
    }

    fn close(&self) -> BoxFuture<'_, Result> {
        self.0
            .inner
            .as_ref()
            .map_or_else(nothing, |inner| inner.close())
    }

    fn force_close(&self) {
        self.0.inner.iter().for_each(|inner| inner.force_close());
    }
}

impl Receive for Counted {
    fn receive_all<'a>(
        &'a self,
        _: &'a str,
        batch: Vec<Received>,
    ) -> BoxFuture<'a, Result<Vec<Result<ReceiveOutcome>>>> {
        Box::pin(async move {
            self.0.began.get_or_init(Watch::machine);
            let inbox = self
                .0
                .inbox
                .get()
                .ok_or_else(|| Error::lifecycle("no bus has subscribed"))?;
            let answers = inbox.receive_all(batch).await?;
            self.0.batches.fetch_add(1, Ordering::Relaxed);
            self.add(
                answers
                    .iter()
                    .filter(|answer| matches!(answer, Ok(ReceiveOutcome::Accepted)))
                    .count(),
            );
            Ok(answers)
        })
    }

    fn invalid(&self, _: &str, _: &str, reason: &str) {
        println!("a message is invalid: {reason}");
    }

    fn __memory(&self) -> Option<&dyn relaybus::__private::InboxMemory> {
        self.0.inbox.get()?.__memory()
    }
}

impl fmt::Debug for Counted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {} events", self.0.count, self.0.expected)
    }
}
