//! The fuzz target for the decoders. Its checks are in `checks.rs`, which the `codec` tests of the
//! `relaybus` crate also compile.
#![no_main]

mod checks;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    checks::decode(input);
});
