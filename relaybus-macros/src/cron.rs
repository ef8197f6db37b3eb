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
    if has_oversized_step(&expression.value()) {
        let message: String = format!(
            "a step in `{}` is longer than its field, so the schedule would run too often: put the step in a larger unit, as in `0 */2 * * *`, or list the times",
            expression.value()
        );
        return Err(Error::new(expression.span(), message));
    }
    if !TimeZone::get(zone.value().trim()).is_ok_and(|zone| !zone.is_unknown()) {
        let message: String = format!(
            "`{}` is not a time zone: use an IANA name, such as `Europe/Berlin` or `UTC`",
            zone.value()
        );
        return Err(Error::new(zone.span(), message));
    }
    Ok(quote!((#expression, #zone)))
}

/// A step starts again in every period of its field, so `*/90` minutes would mean every hour.
fn has_oversized_step(expression: &str) -> bool {
    const SIZES_FROM_LAST: [u16; 6] = [7, 12, 31, 24, 60, 60];
    let step = |part: &str| -> Option<u16> { part.split_once('/')?.1.parse().ok() };
    let mut fields = expression.split_whitespace().rev().zip(SIZES_FROM_LAST);
    fields.any(|(field, size)| field.split(',').any(|part| step(part) > Some(size)))
}
