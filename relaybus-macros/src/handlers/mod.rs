//! Implements `handlers![..]`.

mod check;
mod generate;
mod parse;

use proc_macro2::TokenStream;

use crate::diag;

/// Expands `relaybus::handlers!`. Its `macro_rules!` wrapper puts the path of the relaybus crate before the input.
pub(crate) fn expand(input: TokenStream) -> TokenStream {
    diag::collect_in_expression(|diag| {
        let mut model = parse::model(input, diag);
        check::model(&mut model, diag);
        generate::list(&model)
    })
}
