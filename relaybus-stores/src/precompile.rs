//! Makes this crate compile the stores, so that an application's crate only links to them.
//!
//! Generic functions and `async fn` bodies are compiled in the crate that uses them, unless a dependency already has the
//! same instance. An unoptimized build reuses every such instance, and an optimized build only those of functions marked
//! `#[inline(never)]`. None of this changes behaviour. `cargo xtask new-user` checks that it works.
//!
//! # Generated code
//!
//! A service with one event, one transactional handler, one `bus.transaction` and a health check generates this many
//! lines of LLVM IR in its own crate:
//!
//! | Store | Debug | `opt-level=3` |
//! | --- | --: | --: |
//! | SQLite | 29,000 | 102,000 |
//! | PostgreSQL | 28,000 | 154,000 |
//! | PostgreSQL with a deadpool-postgres pool | 28,000 | 159,000 |
//! | MongoDB | 29,000 | 67,000 |
//! | In memory | 42,000 | 83,000 |
//!
//! Each further event, with its handler and transaction, adds 4,900 lines to a debug build. The methods of
//! `bus.admin()` are compiled in the crate that calls them, so that other services do not pay for them.
//!
//! `cargo xtask new-user` prints these figures, here for Rust 1.100 on x86-64 Linux. It counts instructions before any
//! LLVM pass. For both columns, it compiles the service against debug builds of the libraries with all features.

use std::pin::Pin;
use std::task::{Context, Poll};

/// Instantiates `RelayBusBuilder::build` for a store, and with it `AnyStore::new` and all of the store's `EventStore` methods. The
/// compiler generates the code even for an unused static, and the linker discards it if the application does not need it.
macro_rules! precompile {
    ($store:ty) => {
        static _BUILD: fn(
            relaybus::bus::RelayBusBuilder<$store>,
        ) -> relaybus::Result<relaybus::RelayBus<$store>> = relaybus::bus::RelayBusBuilder::build;
    };
}

/// Wraps a future, without allocating, so that optimized builds reuse its code too. Publishers and wrapper stores call a
/// store's methods directly, and would otherwise compile them again. Await the result in the same statement.
macro_rules! outlined {
    ($future:expr) => {
        crate::precompile::Outlined(std::pin::pin!($future))
    };
}

pub(crate) use {outlined, precompile};

/// The future that `outlined!` returns.
pub(crate) struct Outlined<'a, F>(pub(crate) Pin<&'a mut F>);

impl<F: Future> Future for Outlined<'_, F> {
    type Output = F::Output;

    #[inline(never)]
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        self.get_mut().0.as_mut().poll(context)
    }
}

/// Like `outlined!`, for a future that is too large to be part of its caller's.
#[inline(never)]
pub(crate) fn boxed<'a, F: Future + Send + 'a>(
    future: F,
) -> futures_util::future::BoxFuture<'a, F::Output> {
    Box::pin(future)
}
