//! Runtime tests of the code that the macros generate.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod consumer;
mod consumers;
mod event;
mod run;
mod trait_objects;
mod transaction;
