//! Collects the errors of a macro invocation, so that they are all reported together, each at its own span.
//!
//! [`collect`] turns the errors into `compile_error!`s. Parsing and validation continue after an error where possible.

use std::fmt::Display;

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote};

/// The errors of one macro invocation.
#[derive(Default)]
pub(crate) struct Diagnostics {
    errors: Vec<syn::Error>,
}

impl Diagnostics {
    /// Reports `message` at `span`.
    pub(crate) fn at(&mut self, span: Span, message: impl Display) {
        self.errors.push(syn::Error::new(span, message));
    }

    /// Reports `message` with a span that covers all of `tokens`.
    pub(crate) fn over(&mut self, tokens: impl ToTokens, message: impl Display) {
        self.errors.push(syn::Error::new_spanned(tokens, message));
    }

    /// Reports an error of the parser.
    pub(crate) fn push(&mut self, error: syn::Error) {
        self.errors.push(error);
    }

    /// Like `Result::ok`, but reports the error.
    pub(crate) fn ok<T>(&mut self, result: syn::Result<T>) -> Option<T> {
        result.map_err(|error| self.push(error)).ok()
    }

    /// Whether nothing was reported.
    pub(crate) fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }

    /// How many errors were reported.
    pub(crate) fn count(&self) -> usize {
        self.errors.len()
    }
}

/// Runs a macro that expands to items, and appends a `compile_error!` for each reported error.
pub(crate) fn collect(expand: impl FnOnce(&mut Diagnostics) -> TokenStream) -> TokenStream {
    let mut diag = Diagnostics::default();
    let mut output = expand(&mut diag);
    output.extend(diag.errors.iter().map(syn::Error::to_compile_error));
    output
}

/// Like [`collect`], for a macro that expands to an expression.
pub(crate) fn collect_in_expression(
    expand: impl FnOnce(&mut Diagnostics) -> TokenStream,
) -> TokenStream {
    let mut diag = Diagnostics::default();
    let output = expand(&mut diag);
    if diag.is_empty() {
        return output;
    }
    let errors = diag.errors.iter().map(syn::Error::to_compile_error);
    quote!({ #(#errors)* #output })
}
