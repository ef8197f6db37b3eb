#!/bin/sh
# A `RUSTC_WRAPPER` that saves the command for `examples/libraries.rs`, with one argument per line.
[ "${CARGO_CRATE_NAME:-}" != libraries ] || printf '%s\n' "$@" >"$RELAYBUS_TEST_RUSTC_ARGUMENTS"
exec "$@"
