//! Determines the path through which generated code refers to the relaybus crate.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};

use crate::args::Arguments;
use crate::diag::Diagnostics;

/// The path that `crate = ..` gives, or `::relaybus`.
pub(crate) fn path(arguments: &Arguments, diag: &mut Diagnostics) -> TokenStream {
    arguments
        .path("crate", diag)
        .map_or_else(|| quote!(::relaybus), ToTokens::into_token_stream)
}

/// Wraps generated items in an anonymous constant that imports `relaybus::__private` as `__relaybus`. A wrong crate
/// path then causes only one error.
///
/// The constant allows `deprecated`, so that merely declaring a deprecated event or handler causes no warning.
pub(crate) fn in_const(
    krate: &TokenStream,
    attrs: &[syn::Attribute],
    items: &TokenStream,
) -> TokenStream {
    let items = uses_in_const(krate, items);
    quote!(#(#attrs)* #[allow(deprecated, reason = "it is declared, not used")] #items)
}

/// Like [`in_const`], but keeps deprecation warnings. It is for macros that use the user's items rather than declare
/// them.
pub(crate) fn uses_in_const(krate: &TokenStream, items: &TokenStream) -> TokenStream {
    quote! {
        const _: () = {
            use #krate::__private as __relaybus;
            #items
        };
    }
}
