//! Injects faults into the calls that use no transaction.

use relaybus::Result;
use relaybus::clock::Timestamp;
use relaybus::store::operate::Answer;
use relaybus::store::{
    Interceptor, Outbox, Part, Run, SessionRequest, Settled, Settlement, StoreSession, Turn,
    TurnRequest, Verdict,
};

use super::control::Faults;
use super::plan::Op;

pub(super) struct Injector(pub(super) Faults);

impl Interceptor for Injector {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        part: Part,
        name: &'static str,
        work: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Result<T> {
        // A `FaultySession` injects its own faults.
        match Op::named(name).filter(|_| part != Part::Session) {
            Some(op) => self.0.call(op, work).await,
            None => work.await,
        }
    }

    async fn open_session(
        &self,
        inner: &dyn Outbox,
        request: &SessionRequest,
    ) -> Result<Box<dyn StoreSession>> {
        let opening = async { inner.open_session(request).await };
        Ok(Box::new(FaultySession {
            inner: self.0.call(Op::OpenSession, opening).await?,
            faults: self.0.clone(),
            unheard: Vec::new(),
        }))
    }
}

struct FaultySession {
    inner: Box<dyn StoreSession>,
    faults: Faults,
    /// The runs of claims whose responses were lost.
    unheard: Vec<Run>,
}

impl StoreSession for FaultySession {
    fn turn<'a>(&'a mut self, request: &'a TurnRequest<'a>) -> Answer<'a, Turn> {
        Box::pin(async move {
            self.release_unheard(request.now).await?;
            let Self {
                inner,
                faults,
                unheard,
            } = self;
            let turn = async { inner.turn(request).await };
            faults
                .call_or(Op::Turn, turn, |turn| unheard.extend(turn.runs))
                .await
        })
    }

    fn settle<'a>(
        &'a mut self,
        settlements: &'a [Settlement],
        now: Timestamp,
    ) -> Answer<'a, Vec<Settled>> {
        Box::pin(async move {
            self.release_unheard(now).await?;
            let settling = async { self.inner.settle(settlements, now).await };
            self.faults.call(Op::Settle, settling).await
        })
    }

    fn close(self: Box<Self>, now: Timestamp) -> Answer<'static, ()> {
        Box::pin(async move {
            let Self { inner, faults, .. } = *self;
            let closing = async { inner.close(now).await };
            faults.call(Op::CloseSession, closing).await
        })
    }
}

impl FaultySession {
    /// Releases the runs of claims whose responses were lost.
    async fn release_unheard(&mut self, now: Timestamp) -> Result<()> {
        let releasing = async {
            if self.unheard.is_empty() {
                return Ok(());
            }
            let releases: Vec<Settlement> = self.unheard.iter().filter_map(release).collect();
            self.inner.settle(&releases, now).await?;
            self.unheard.clear();
            Ok(())
        };
        self.faults.until_crash(releasing).await
    }
}

/// Gives back a run that was never started.
fn release(run: &Run) -> Option<Settlement> {
    let (head, rest) = run.deliveries.split_first()?;
    let mut settlement = Settlement::new(head.lease.clone(), Verdict::Release);
    settlement.rest = rest.iter().map(|claimed| claimed.lease.clone()).collect();
    Some(settlement)
}
