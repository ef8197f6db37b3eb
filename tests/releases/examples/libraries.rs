//! An empty program, for which Cargo passes all of this package's dependencies to `rustc`.
//! `tests/previous/compile.rs` records that command.

// Cargo compiles this file again whenever the variable changes.
const _: Option<&str> = option_env!("RELAYBUS_TEST_RUSTC_ARGUMENTS");

fn main() {}
