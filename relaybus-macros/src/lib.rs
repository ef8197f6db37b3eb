//! The procedural macros of relaybus. Use them through the `relaybus` crate, which documents them.
//!
//! Each macro has its own folder and works in three steps: `parse` reads the input into a model, `check` enforces the
//! rules that involve several parts of the model, and `generate` writes the code. All errors in one input are reported
//! together (see `diag`). After an error, the macro still emits the item with a stub implementation, which avoids
//! follow-up errors. The generated code is small: a constant and calls into `relaybus::__private`.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod args;
mod catalog;
mod consumer;
mod consumers;
mod contract;
#[cfg(feature = "cron")]
mod cron;
#[cfg(feature = "cron")]
mod cron_syntax;
mod diag;
mod event;
#[cfg(test)]
mod expansions;
mod grammar;
mod handlers;
mod krate;
mod lint;
mod listed;
mod rewrite;
mod transaction;
mod value;

use proc_macro::TokenStream;

/// Use this macro as [`relaybus::Event`](https://docs.rs/relaybus/latest/relaybus/derive.Event.html).
#[proc_macro_derive(Event, attributes(event))]
pub fn derive_event(input: TokenStream) -> TokenStream {
    event::expand(input.into()).into()
}

/// Use this macro as [`relaybus::consumer`](https://docs.rs/relaybus/latest/relaybus/attr.consumer.html).
#[doc(alias("handler", "subscriber", "listener"))]
#[proc_macro_attribute]
pub fn consumer(arguments: TokenStream, item: TokenStream) -> TokenStream {
    consumer::expand(arguments.into(), item.into()).into()
}

/// Use this macro as [`relaybus::consumers`](https://docs.rs/relaybus/latest/relaybus/attr.consumers.html).
#[proc_macro_attribute]
pub fn consumers(arguments: TokenStream, item: TokenStream) -> TokenStream {
    consumers::expand(arguments.into(), item.into()).into()
}

/// Use this macro as [`relaybus::catalog`](https://docs.rs/relaybus/latest/relaybus/attr.catalog.html).
#[doc(alias = "event_catalog")]
#[proc_macro_attribute]
pub fn catalog(arguments: TokenStream, item: TokenStream) -> TokenStream {
    catalog::expand(arguments.into(), item.into()).into()
}

/// Use this macro as [`relaybus::transaction`](https://docs.rs/relaybus/latest/relaybus/attr.transaction.html).
#[doc(alias = "transactional")]
#[proc_macro_attribute]
pub fn transaction(arguments: TokenStream, item: TokenStream) -> TokenStream {
    transaction::expand(arguments.into(), item.into()).into()
}

/// Use this macro as [`relaybus::lint_transactions`](https://docs.rs/relaybus/latest/relaybus/attr.lint_transactions.html).
#[proc_macro_attribute]
pub fn lint_transactions(arguments: TokenStream, item: TokenStream) -> TokenStream {
    lint::expand_lint(arguments.into(), item.into()).into()
}

/// Use this macro as [`relaybus::allow_external_call`](https://docs.rs/relaybus/latest/relaybus/attr.allow_external_call.html).
#[proc_macro_attribute]
pub fn allow_external_call(arguments: TokenStream, item: TokenStream) -> TokenStream {
    lint::expand_allow(arguments.into(), item.into()).into()
}

/// Implements `relaybus::module!`, which passes in the path to the relaybus crate.
#[doc(hidden)]
#[proc_macro]
pub fn module_contract(input: TokenStream) -> TokenStream {
    contract::expand(input.into()).into()
}

/// Implements `relaybus::handlers!`, which passes in the path to the relaybus crate.
#[doc(hidden)]
#[proc_macro]
pub fn handler_list(input: TokenStream) -> TokenStream {
    handlers::expand(input.into()).into()
}

/// Checks the arguments of `relaybus::recurring::cron!`.
#[cfg(feature = "cron")]
#[doc(hidden)]
#[proc_macro]
pub fn cron_arguments(input: TokenStream) -> TokenStream {
    cron::expand(input.into())
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}

/// Expands to the module `cron_syntax`, so that `relaybus` parses schedules with the same code as `cron!`.
#[cfg(feature = "cron")]
#[doc(hidden)]
#[proc_macro]
pub fn cron_syntax(_input: TokenStream) -> TokenStream {
    let module = concat!("mod cron_syntax {", include_str!("cron_syntax.rs"), "}");
    module.parse().unwrap_or_default()
}
