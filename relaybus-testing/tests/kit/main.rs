//! Tests of the test kit. `linked_handlers` is a separate program, because it sees every handler that is linked with it.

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
