//! Implements `relaybus::module!`, which declares the events that a module consumes and produces.

mod check;
mod generate;
mod parse;

use proc_macro2::TokenStream;

use crate::diag;

/// Expands `relaybus::module!`. Its `macro_rules!` wrapper puts the path of the relaybus crate before the input.
pub(crate) fn expand(input: TokenStream) -> TokenStream {
    diag::collect(|diag| {
        let mut model = parse::model(input, diag);
        check::model(&mut model, diag);
        if diag.is_empty() {
            generate::module(&model)
        } else {
            generate::inert(&model)
        }
    })
}
