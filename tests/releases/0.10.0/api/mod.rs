//! What release 0.10.0 added to the API. Never edit this folder: restore the API instead.
#![allow(deprecated, reason = "the program uses the names of its own release")]

#[cfg(feature = "postgres")]
mod program;

#[allow(
    warnings,
    clippy::all,
    reason = "generated checks that are never called"
)]
mod generated {
    #[cfg(feature = "postgres")]
    include!("generated/postgres.rs");
}
