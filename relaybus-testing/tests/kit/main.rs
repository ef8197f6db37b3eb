//! Tests of `relaybus-testing`. `linked_handlers` is a separate program, because the handlers in these tests
//! would affect its result.

mod erased;
mod fake_clock;
mod fault;
mod handler_context;
mod in_memory_transport;
mod key_wait;
mod memory;
mod memory_details;
mod planted_faults;
mod recurring;
mod simulation;
mod suite_table;
mod transports;
