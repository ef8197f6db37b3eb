//! The dashboard of [relaybus](https://docs.rs/relaybus): what needs you, why, and the remedy beside it.
//!
//! ```
//! # fn example(bus: relaybus::RelayBus) -> axum::Router {
//! use relaybus::admin::Actor;
//! use relaybus_web::{Access, Dashboard};
//!
//! let dashboard = Dashboard::new(bus.admin())
//!     .access(Access::from_extension::<Actor>()) // your own middleware says who it is
//!     .hosts(["orders.example"])
//!     .hide(["email", "phone"])
//!     .router();
//! axum::Router::new().nest("/ops", dashboard)
//! # }
//! ```
//!
//! There is no router before it is said who may enter:
//!
//! ```compile_fail,E0599
//! # fn example(bus: relaybus::RelayBus) -> axum::Router {
//! relaybus_web::Dashboard::new(bus.admin()).router()
//! # }
//! ```
//!
//! The server makes every page, and every action is a form: both work without JavaScript. A request passes
//! `guard` and `access`, becomes a `visit`, and is answered by one of `pages` or by `api`.
#![allow(
    clippy::disallowed_methods,
    reason = "a server runs in real time, in the tasks of its requests"
)]

mod access;
mod api;
mod assets;
mod dashboard;
mod deeds;
mod guard;
mod pages;
mod probes;
mod reading;
mod routes;
mod server;
mod site;
mod view;
mod visit;

pub use access::{Access, HeaderAccess};
pub use dashboard::Dashboard;
#[cfg(feature = "prometheus")]
pub use probes::metrics;
pub use server::Server;
