//! Simulated handlers that succeed, fail, panic, hang or run slowly, as the seed decides.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use acts::{Act, End};
use relaybus::store::LeaseToken;
use relaybus::{
    AnyTransaction, Backfill, BoxError, Envelope, Error, Event, Handler, HandlerContext, OnDead,
    retry::{Attempts, RetryOverrides},
};
use serde::{Deserialize, Serialize};

use super::features::request_to_wait;
use super::model::Name;
use super::plan::{Batching, HandlerPlan, Sickness};
use super::process::{Process, millis};
use super::transaction::SimTransaction;

/// One of the simulation's two event types.
#[derive(Clone, Debug, Event, Serialize, Deserialize)]
#[event("sim.alpha.v1")]
pub(crate) struct Alpha {
    pub(crate) number: u32,
    pub(crate) is_poison: bool,
}

/// The simulation's other event type. Handlers of `Alpha` publish it too.
#[derive(Clone, Debug, Event, Serialize, Deserialize)]
#[event("sim.beta.v1")]
pub(crate) struct Beta {
    pub(crate) number: u32,
    pub(crate) is_poison: bool,
}

/// [`Alpha`] for the handlers that use scheduling. The publishers set the priority and the tenant as headers.
#[derive(Clone, Debug, Event, Serialize, Deserialize)]
#[event("sim.alpha.v1", tenant = number)]
pub(crate) struct ScheduledAlpha {
    number: u32,
    is_poison: bool,
}

/// The fields that all event types have.
pub(super) trait SimEvent: Event {
    fn fields(&self) -> (u32, bool);
}

impl SimEvent for Alpha {
    fn fields(&self) -> (u32, bool) {
        (self.number, self.is_poison)
    }
}

impl SimEvent for Beta {
    fn fields(&self) -> (u32, bool) {
        (self.number, self.is_poison)
    }
}

impl SimEvent for ScheduledAlpha {
    fn fields(&self) -> (u32, bool) {
        (self.number, self.is_poison)
    }
}

/// One event of a handler call.
pub(super) struct Input {
    id: String,
    key: Option<String>,
    number: u32,
    is_poison: bool,
}

impl Input {
    pub(super) fn of<E: SimEvent>(event: &Envelope<E>) -> Self {
        let (number, is_poison): (u32, bool) = event.payload.fields();
        Self {
            id: event.id.to_string(),
            key: event.key.as_ref().map(|key| key.as_str().to_owned()),
            number,
            is_poison,
        }
    }
}

/// Chooses the outcome and the duration of a handler call.
mod acts {
    use super::*;

    #[derive(Clone, Copy, Debug, PartialEq)]
    pub(super) enum End {
        Succeed,
        Fail,
        Refuse,
        Panic,
        /// Never returns. Chosen only for handlers that have a timeout.
        Hang,
        /// Postpones the delivery or reports a rate limit.
        Wait,
    }

    #[derive(Clone, Copy, Debug)]
    pub(super) struct Act {
        pub(super) end: End,
        pub(super) takes: u64,
    }

    impl Act {
        pub(super) fn draw(process: &Process, plan: &HandlerPlan) -> Self {
            let world = &process.world;
            let (lease, healed) = (world.plan.lease, world.is_healed());
            world.chance(|rng| {
                let mut takes = if plan.slow > 0 {
                    rng.u64(0..=plan.slow)
                } else {
                    0
                };
                if healed {
                    let most = plan.timeout.map_or(u64::MAX, |timeout| timeout / 2);
                    return Self {
                        end: End::Succeed,
                        takes: takes.min(most),
                    };
                }
                if world.plan.sickness_of(process.slot) == Some(Sickness::Fails) {
                    return Self {
                        end: End::Fail,
                        takes,
                    };
                }
                if rng.u32(..40) == 0 {
                    takes = rng.u64(0..lease * 2);
                }
                if world.plan.features.rate_limits && rng.u32(..12) == 0 {
                    return Self {
                        end: End::Wait,
                        takes,
                    };
                }
                if rng.u32(..100) >= plan.failing {
                    return Self {
                        end: End::Succeed,
                        takes,
                    };
                }
                let end = match rng.u32(..10) {
                    0 => End::Refuse,
                    1..=2 => End::Panic,
                    3 if plan.timeout.is_some() => End::Hang,
                    _ => End::Fail,
                };
                Self { end, takes }
            })
        }
    }
}

/// A handler call in progress for one event. Dropping it records the end of the call.
struct Run {
    process: Arc<Process>,
    name: Name,
    token: LeaseToken,
    ended: bool,
    began: Duration,
    pauses: u64,
    timeout: Option<u64>,
}

impl Run {
    fn start(
        process: &Arc<Process>,
        plan: &HandlerPlan,
        context: &HandlerContext,
        input: &Input,
        (call, act): (u64, Act),
    ) -> Self {
        let name: Name = (plan.id.clone(), input.id.clone());
        let token: LeaseToken = if context.event_id().as_str() == input.id {
            context.fencing_token()
        } else {
            process
                .world
                .model(|model| model.tokens[&(process.name.clone(), name.clone())])
        };
        let key: String = input
            .key
            .as_ref()
            .map(|key| format!("[{key}]"))
            .unwrap_or_default();
        process.say(format_args!(
            "RUN   {}{key}#{} ({token}) attempt {}: {:?} after {} ms",
            name.0,
            name.1,
            context.attempt(),
            act.end,
            act.takes
        ));
        let world = &process.world;
        world.model(|model| {
            model.started(&name, token, call, &process.name, &|process| {
                world.is_stunned(process)
            })
        });
        let (began, pauses) = (world.now(), process.gate.pauses());
        Self {
            process: process.clone(),
            name,
            token,
            ended: false,
            began,
            pauses,
            timeout: plan.timeout,
        }
    }

    /// A handler does not run past its timeout, unless its process was paused.
    fn check_timeout(&self) {
        let took = self.process.world.now().saturating_sub(self.began);
        let late = self
            .timeout
            .is_some_and(|timeout| took > millis(timeout + 2));
        if late && self.process.gate.pauses() == self.pauses {
            let text = format!("ran for {took:?}, its timeout is {:?} ms", self.timeout);
            self.process
                .world
                .model(|model| model.broke("a timeout ends a run", &self.name, text));
        }
    }

    fn end(&mut self, succeeded: bool) {
        self.ended = true;
        self.check_timeout();
        let (handler, event) = &self.name;
        self.process.say(format_args!(
            "END   {handler}#{event} {}",
            if succeeded { "succeeded" } else { "failed" }
        ));
        let (name, token, process) = (&self.name, self.token, &self.process.name);
        self.process
            .world
            .model(|model| model.ended(name, token, process, succeeded));
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if self.ended || self.process.gate.is_dead() {
            return;
        }
        self.check_timeout();
        self.process
            .say(format_args!("CUT   {}#{}", self.name.0, self.name.1));
        let (name, token, process) = (&self.name, self.token, &self.process.name);
        self.process
            .world
            .model(|model| model.ended(name, token, process, false));
    }
}

/// One call of any handler, with one event or with a batch.
pub(super) async fn call(
    process: &Arc<Process>,
    inputs: Vec<Input>,
    mut tx: Option<&mut AnyTransaction>,
    context: &HandlerContext,
) -> Result<(), BoxError> {
    let body = async {
        let mut plans = process.world.plan.handlers.iter();
        let plan: &HandlerPlan = plans
            .find(|plan| plan.id == context.handler().as_str())
            .expect("a planned handler");
        let act: Act = Act::draw(process, plan);
        let call: u64 = process.world.model(|model| model.step);
        let start = |input: &Input| Run::start(process, plan, context, input, (call, act));
        let mut runs: Vec<Run> = inputs.iter().map(start).collect();
        for (input, run) in inputs.iter().zip(&runs) {
            // A requeued poison message no longer crashes the worker, as if the operator had fixed the handler.
            let is_fixed = || {
                process.world.model(|model| {
                    model
                        .deliveries
                        .get(&run.name)
                        .is_some_and(|own| own.requeues > 0)
                })
            };
            if plan.crashes && input.is_poison && !is_fixed() {
                process.world.model(|model| {
                    model
                        .poisoned
                        .insert(process.name.clone(), run.name.clone())
                });
                process.die(format_args!(
                    "by the poison message {}#{}",
                    plan.id, input.id
                ));
                return std::future::pending().await;
            }
            if let Some(tx) = tx.as_deref_mut() {
                write(process, plan, tx, input).await?;
            }
        }
        perform(process, &mut runs, act).await
    };
    process.gate.behind(body).await
}

async fn perform(process: &Process, runs: &mut [Run], act: Act) -> Result<(), BoxError> {
    if act.takes > 0 {
        tokio::time::sleep(millis(act.takes)).await;
        process.gate.open().await;
    }
    if act.end != End::Hang {
        runs.iter_mut()
            .for_each(|run| run.end(act.end == End::Succeed));
    }
    match act.end {
        End::Succeed => Ok(()),
        End::Fail => Err("simulated failure".into()),
        End::Refuse => Err(Error::non_retryable("simulated refusal").into()),
        // `resume_unwind` skips the panic hook, which would print the panic.
        End::Panic => std::panic::resume_unwind(Box::new("simulated panic")),
        End::Hang => std::future::pending().await,
        End::Wait => Err(process.world.chance(request_to_wait).into()),
    }
}

/// Writes the effect of one event. Some events also make the handler publish another.
async fn write(
    process: &Process,
    plan: &HandlerPlan,
    tx: &mut AnyTransaction,
    input: &Input,
) -> Result<(), BoxError> {
    let name: Name = (plan.id.clone(), input.id.clone());
    let ours = tx
        .downcast_mut::<SimTransaction>()
        .expect("the simulated store's transaction");
    let world = process.world.clone();
    ours.on_commit(move || world.model(|model| model.wrote(&name)));
    let Some(bus) = process
        .bus()
        .filter(|_| !plan.beta && input.number.is_multiple_of(3))
    else {
        return Ok(());
    };
    let bus = bus.any();
    let child: Beta = Beta {
        number: input.number,
        is_poison: false,
    };
    let child = bus
        .publish(tx, child)
        .id(format!("{}/{}", input.id, plan.id));
    let child = match &input.key {
        Some(key) => child.key(key),
        None => child.without_key(),
    };
    child.await?;
    Ok(())
}

/// Builds the handler that `plan` describes.
pub(crate) fn subscribe(process: &Arc<Process>, plan: &HandlerPlan) -> Handler {
    let mut subscribe: Handler = match (plan.beta, plan.is_scheduled) {
        (true, _) => closure::<Beta>(process, plan),
        (false, true) => closure::<ScheduledAlpha>(process, plan),
        (false, false) => closure::<Alpha>(process, plan),
    };
    if plan.batching == Batching::SharedTransaction {
        subscribe = subscribe.batch(4);
    }
    if !plan.parks {
        subscribe = subscribe.on_dead(OnDead::Release);
    }
    if plan.backfills {
        subscribe = subscribe.backfill(Backfill::All);
    }
    let subscribe = subscribe.order(plan.order).retry(RetryOverrides {
        attempts: Some(Attempts::Limited(plan.attempts)),
        ..RetryOverrides::NONE
    });
    let subscribe = match plan.concurrency {
        Some(concurrency) => subscribe.concurrency(concurrency),
        None => subscribe,
    };
    match plan.timeout {
        Some(timeout) => subscribe.timeout(millis(timeout)),
        None => subscribe.without_timeout(),
    }
}

fn closure<E: SimEvent>(process: &Arc<Process>, plan: &HandlerPlan) -> Handler {
    let process: Arc<Process> = process.clone();
    if plan.transactional {
        return Handler::transactional(plan.id.clone(), move |event: Envelope<E>, tx, context| {
            let (process, input): (Arc<Process>, Input) = (process.clone(), Input::of(&event));
            boxed(async move {
                call(&process, vec![input], Some(tx), context)
                    .await
                    .map_err(into_error)
            })
        });
    }
    Handler::new(
        plan.id.clone(),
        move |event: Envelope<E>, context: HandlerContext| {
            let (process, input): (Arc<Process>, Input) = (process.clone(), Input::of(&event));
            async move { call(&process, vec![input], None, &context).await }
        },
    )
}

fn boxed<'a, T>(
    future: impl Future<Output = T> + Send + 'a,
) -> std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>> {
    Box::pin(future)
}

fn into_error(source: BoxError) -> Error {
    match source.downcast::<Error>() {
        Ok(ours) => *ours,
        Err(source) => Error::Handler { source },
    }
}
