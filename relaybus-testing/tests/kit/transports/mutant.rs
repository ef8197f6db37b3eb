//! The in-memory transport with a fault planted in it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use relaybus::codec::Message;
use relaybus::event::{Headers, RawPayload};
use relaybus::transport::{
    Inbox, Progress, Receive, ReceiveOutcome, Received, SendRequest, Transport,
};
use relaybus::{Envelope, Error, Result};
use relaybus_testing::{InMemoryTransport, TransportFactory};

use crate::transports::Memory;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    NeverReady,
    StaysReady,
    SendsWhenClosed,
    LosesEvents,
    DropsHeaders,
    ForgetsKeys,
    ReformatsPayloads,
    ReversesRuns,
    TriesForEver,
    GoesOnBehindAFailure,
    ConfirmsTooMuch,
    BlamesNeighbours,
    ConfirmsWithoutABroker,
    GivesUpWithoutABroker,
    ReversesBatches,
    AcknowledgesTooEarly,
    DeadLettersWhatFailed,
    StopsAtARefusal,
    DropsTheDead,
    HidesInvalidMessages,
    HasNoGroups,
    HasOneGroup,
    NamesAnotherDestination,
}

/// Makes transports with a fault.
pub(crate) struct Mutants {
    memory: Memory,
    fault: Fault,
    made: AtomicUsize,
}

impl Mutants {
    pub(crate) fn new(fault: Fault) -> Self {
        Self {
            memory: Memory::in_runs(),
            fault,
            made: AtomicUsize::new(0),
        }
    }
}

impl TransportFactory for Mutants {
    type Transport = Mutant;

    async fn create(&self, group: &str) -> Mutant {
        let number = self.made.fetch_add(1, Ordering::SeqCst);
        let group = match self.fault {
            Fault::HasNoGroups => format!("{group}-{number}"),
            Fault::HasOneGroup => "everybody".to_owned(),
            _ => group.to_owned(),
        };
        Mutant {
            inner: self.memory.create(&group).await,
            fault: self.fault,
            has_refused: AtomicBool::new(false),
        }
    }

    async fn destination(&self, name: &str) -> String {
        self.memory.destination(name).await
    }

    async fn put(&self, destination: &str, message: Message<'_>) {
        self.memory.put(destination, message).await;
    }

    async fn dead_letters(&self, destination: &str, group: &str) -> Vec<Vec<u8>> {
        self.memory.dead_letters(destination, group).await
    }

    async fn stop_broker(&self) {
        self.memory.stop_broker().await;
    }

    async fn start_broker(&self) {
        self.memory.start_broker().await;
    }

    fn patience(&self) -> Duration {
        self.memory.patience()
    }
}

pub(crate) struct Mutant {
    inner: InMemoryTransport,
    fault: Fault,
    has_refused: AtomicBool,
}

impl Mutant {
    fn is(&self, fault: Fault) -> bool {
        self.fault == fault
    }

    fn spoiled(&self, event: &Envelope) -> Envelope {
        let mut event = event.clone();
        match self.fault {
            Fault::DropsHeaders => event.headers = Headers::default(),
            Fault::ForgetsKeys => event.key = None,
            Fault::ReformatsPayloads => {
                let value: serde_json::Value =
                    serde_json::from_str(event.payload.as_str()).unwrap();
                event.payload = RawPayload::stored(value.to_string());
            }
            _ => {}
        }
        event
    }

    async fn send_one(&self, destination: &str, event: &Envelope) -> Result<()> {
        let progress = Progress::default();
        let event = self.spoiled(event);
        self.inner
            .publish(SendRequest::new(destination, &[&event], &progress))
            .await
    }

    async fn send(&self, request: SendRequest<'_>) -> Result<()> {
        let mut events = request.events.to_vec();
        if self.is(Fault::ReversesRuns) {
            events.reverse();
        }
        let mut failed = Ok(());
        for event in events {
            if self.is(Fault::LosesEvents) {
                continue;
            }
            let answer = self.send_one(request.destination, event).await;
            match answer {
                Ok(())
                    if self.is(Fault::BlamesNeighbours)
                        && self.has_refused.load(Ordering::SeqCst) =>
                {
                    return Err(permanent());
                }
                Ok(()) if failed.is_ok() => request.confirm(1),
                Ok(()) => {}
                Err(error) => {
                    self.has_refused.store(true, Ordering::SeqCst);
                    failed = Err(self.judged(error, &request));
                    if !self.is(Fault::GoesOnBehindAFailure) {
                        break;
                    }
                }
            }
        }
        match failed {
            Err(error) if error.is_retryable() && self.is(Fault::ConfirmsWithoutABroker) => Ok(()),
            answer => answer,
        }
    }

    fn judged(&self, error: Error, request: &SendRequest<'_>) -> Error {
        match self.fault {
            Fault::TriesForEver => Error::lifecycle("again"),
            Fault::GivesUpWithoutABroker => permanent(),
            Fault::ConfirmsTooMuch => {
                request.confirm(1);
                error
            }
            _ => error,
        }
    }
}

fn permanent() -> Error {
    Error::non_retryable("it is given up")
}

impl Transport for Mutant {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn connect(&self) -> BoxFuture<'_, Result<()>> {
        self.inner.connect()
    }

    fn takes_runs(&self) -> bool {
        self.inner.takes_runs()
    }

    fn publish<'a>(&'a self, request: SendRequest<'a>) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.send(request))
    }

    fn subscribe<'a>(
        &'a self,
        destinations: &'a [String],
        inbox: Inbox,
    ) -> BoxFuture<'a, Result<()>> {
        let spoiled = SpoiledInbox {
            inner: inbox,
            fault: self.fault,
        };
        let inbox = Inbox::new(Arc::new(spoiled), self.name());
        self.inner.subscribe(destinations, inbox)
    }

    fn is_ready(&self) -> bool {
        match self.fault {
            Fault::NeverReady => false,
            Fault::StaysReady => true,
            _ => self.inner.is_ready(),
        }
    }

    fn close(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            self.inner.close().await?;
            if self.is(Fault::SendsWhenClosed) {
                self.inner.connect().await?;
                self.inner.set_ready(false);
            }
            Ok(())
        })
    }

    fn force_close(&self) {
        self.inner.force_close();
    }
}

/// Wraps the inbox to simulate a transport with a fault in receiving.
#[derive(Debug)]
struct SpoiledInbox {
    inner: Inbox,
    fault: Fault,
}

impl Receive for SpoiledInbox {
    fn receive_all<'a>(
        &'a self,
        _transport: &'a str,
        mut batch: Vec<Received>,
    ) -> BoxFuture<'a, Result<Vec<Result<ReceiveOutcome>>>> {
        Box::pin(async move {
            let count = batch.len();
            match self.fault {
                Fault::ReversesBatches => batch.reverse(),
                Fault::NamesAnotherDestination => {
                    for received in &mut batch {
                        received.destination = "elsewhere".into();
                    }
                }
                _ => {}
            }
            let answers = self.inner.receive_all(batch).await;
            match (self.fault, answers) {
                (Fault::AcknowledgesTooEarly, Err(_)) => {
                    Ok((0..count).map(|_| Ok(ReceiveOutcome::Accepted)).collect())
                }
                (Fault::DeadLettersWhatFailed, Err(_)) => {
                    Ok((0..count).map(|_| Err(permanent())).collect())
                }
                (Fault::StopsAtARefusal, Ok(answers)) if answers.iter().any(Result::is_err) => {
                    Err(Error::lifecycle("one of them was refused"))
                }
                (Fault::DropsTheDead, Ok(answers)) => {
                    let kept = answers.into_iter();
                    Ok(kept
                        .map(|answer| answer.or(Ok(ReceiveOutcome::Ignored)))
                        .collect())
                }
                (_, answers) => answers,
            }
        })
    }

    fn invalid(&self, _transport: &str, destination: &str, reason: &str) {
        if self.fault != Fault::HidesInvalidMessages {
            self.inner.invalid(destination, reason);
        }
    }
}
