//! The web dashboard for [relaybus](https://docs.rs/relaybus). It shows the problems that need an operator, with
//! the cause and the fix for each. Mount it in your axum application:
//!
//! ```
//! # fn example(bus: relaybus::RelayBus) -> axum::Router {
//! use relaybus::admin::Actor;
//! use relaybus_web::{Access, Dashboard};
//!
//! let dashboard = Dashboard::new(bus.admin())
//!     .access(Access::from_extension::<Actor>()) // your authentication middleware inserts the `Actor`
//!     .hosts(["orders.example"])
//!     .hide(["email", "phone"])
//!     .router();
//! axum::Router::new().nest_service("/ops", dashboard)
//! # }
//! ```
//!
//! You must configure authentication before you can build the router, so this does not compile:
//!
//! ```compile_fail,E0599
//! # fn example(bus: relaybus::RelayBus) -> axum::Router {
//! relaybus_web::Dashboard::new(bus.admin()).router()
//! # }
//! ```
//!
//! All pages are rendered on the server and all actions are HTML forms, so the dashboard works without
//! JavaScript. Each request is checked for an allowed host name and for cross-site request forgery (CSRF), and
//! is then authenticated with your [`Access`]. The static assets and the `/health` and `/ready` endpoints do not
//! require authentication.
#![allow(
    clippy::disallowed_methods,
    reason = "a server runs in real time, in the tasks of its requests"
)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod access;
mod actions;
mod api;
mod api_errors;
mod assets;
mod dashboard;
mod guard;
#[doc(hidden)]
pub mod input;
#[cfg(feature = "prometheus")]
mod metrics;
mod pages;
mod probes;
mod reading;
mod request;
mod routes;
mod server;
mod site;
mod subscriptions;
mod view;

pub use access::{Access, HeaderAccess};
pub use dashboard::Dashboard;
#[cfg(feature = "prometheus")]
pub use metrics::metrics;
pub use server::Server;
