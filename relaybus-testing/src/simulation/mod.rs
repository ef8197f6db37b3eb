//! Checks that your handlers are correct under at-least-once delivery.
//!
//! A [`Simulation`] runs a scenario many times, with delayed, duplicated, failed and abandoned handler calls. The scenario's
//! result and the number of dead letters per handler are its *outcome*. Every run must have the outcome of the run without
//! faults.
//!
//! ```
//! use relaybus::{Event, Handler, MemoryStore, RelayBus};
//! use relaybus_testing::Recorder;
//! use relaybus_testing::simulation::{FaultKind, Run, Simulation};
//!
//! #[derive(Event, Clone, serde::Serialize, serde::Deserialize)]
//! #[event("order.placed.v1")]
//! struct OrderPlaced {}
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() {
//! let result = Simulation::new().check(async |run: &Run| {
//!     let charges = Recorder::<OrderPlaced>::new();
//!     let builder = RelayBus::builder(MemoryStore::new()).handler(Handler::new("charge", charges.handler()));
//!     let bus = run.attach(builder).build()?;
//!     bus.publish_detached(OrderPlaced {}).await?;
//!     run.drain(&bus).await?;
//!     Ok(charges.calls())
//! }).await;
//! // The handler charges again when the event is delivered again.
//! assert_eq!(result.unwrap_err().faults()[0].0, FaultKind::Duplicate);
//! # }
//! ```
//!
//! Sort the collections in a result, and leave out generated ids and times. Concurrent handlers, routes and
//! `order = "replay"` are not simulated.
//!
//! On a database server, call `setup`, and give each run empty tables. A check can take minutes there, so lower
//! `random_runs`. A payload that cannot be decoded becomes a dead letter at once.

mod calls;
mod failure;
mod plan;
mod run;
mod search;
mod unwind;
mod waits;

pub use failure::Failure;
pub use plan::FaultKind;
pub use run::Run;
pub use search::Simulation;
