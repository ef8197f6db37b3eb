//! Finds calls to external services inside database transactions. The relaybus macros and `cargo relaybus lint` both
//! use this analysis. This crate is internal: any release may change its API.
//!
//! A transaction holds its row locks and a connection until it ends. If it calls an external service, every other
//! writer of those rows has to wait for that service too, and a rollback cannot undo the call.
//!
//! - [`Index`] collects the imports, struct fields and functions of a file or a whole crate.
//! - [`Scan`] walks the tokens of one function body, and records each call and whether it is inside a transaction.
//! - [`Service`] describes a known client library for an external service.
//!
//! The analysis resolves names but does not infer types. It follows imports, aliases, parameters, fields, statics,
//! patterns and `let` bindings, and recognizes clients that are returned by functions in the same crate. It does not
//! follow generics or other return values. Bodies are scanned as tokens, so calls inside macro arguments are found too.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod allow;
mod binding;
mod event;
mod index;
mod names;
mod scan;
#[cfg(test)]
mod scan_tests;
mod services;
mod tokens;

pub use allow::{ALLOW, Allowed, without_allows};
pub use event::{Call, Event, Region, RegionKind, What};
pub use index::{Found, Function, Index, Outline};
pub use names::Names;
pub use scan::Scan;
pub use services::{Service, client_of, service_of};

/// A Rust path, as a list of segments.
pub type Path = Vec<String>;
