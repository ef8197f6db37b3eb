//! Operating a bus: the model of `relaybus::admin`, and what workers report for it.

mod actions;
mod error_ids;
mod explain;
mod figures;
mod hidden;
mod lists;
mod needs;
mod requeue;
mod shop;
mod through_the_bus;
