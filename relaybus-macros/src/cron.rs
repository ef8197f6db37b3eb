//! Checks the arguments of `cron!` as `Cron::new` does at run time.

use proc_macro2::{Span, TokenStream};
use quote::quote;
use syn::parse::Parser;
use syn::punctuated::Punctuated;
use syn::{Error, LitStr, Token};

use crate::cron_syntax;

const USAGE: &str = "`cron!` takes two string literals, as in `cron!(\"30 2 * * *\", \"UTC\")`: use `Cron::new` for other values";

/// Returns the expression and the time zone as a tuple.
pub(crate) fn expand(input: TokenStream) -> syn::Result<TokenStream> {
    let literals: Vec<LitStr> = Punctuated::<LitStr, Token![,]>::parse_terminated
        .parse2(input)
        .map_err(|error| Error::new(error.span(), USAGE))?
        .into_iter()
        .collect();
    let [expression, zone] = literals.as_slice() else {
        return Err(Error::new(
            literals.last().map_or_else(Span::call_site, LitStr::span),
            USAGE,
        ));
    };
    cron_syntax::pattern(&expression.value())
        .map_err(|fault| Error::new(expression.span(), fault))?;
    cron_syntax::zone(&zone.value()).map_err(|fault| Error::new(zone.span(), fault))?;
    Ok(quote!((#expression, #zone)))
}
