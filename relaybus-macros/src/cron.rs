//! Checks the arguments of `cron!` as `Cron::new` does at run time.

use croner::parser::{CronParser, Seconds, Year};
use jiff::tz::TimeZone;
use proc_macro2::{Span, TokenStream};
use quote::quote;
use syn::parse::Parser;
use syn::punctuated::Punctuated;
use syn::{Error, LitStr, Token};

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
    let parser: CronParser = CronParser::builder()
        .seconds(Seconds::Optional)
        .year(Year::Disallowed)
        .build();
    if let Err(error) = parser.parse(&expression.value()) {
        let message: String = format!(
            "`{}` is not a cron expression ({}): write `[second] minute hour day month weekday`, as in `30 2 * * *`",
            expression.value(),
            error.to_string().trim_end_matches('.')
        );
        return Err(Error::new(expression.span(), message));
    }
    if TimeZone::get(zone.value().trim()).is_err() {
        let message: String = format!(
            "`{}` is not a time zone: use an IANA name, such as `Europe/Berlin` or `UTC`",
            zone.value()
        );
        return Err(Error::new(zone.span(), message));
    }
    Ok(quote!((#expression, #zone)))
}
