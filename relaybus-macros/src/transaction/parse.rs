//! Parses the attribute and the function into a model.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::parse::{ParseStream, Parser};
use syn::spanned::Spanned;
use syn::{Attribute, token};

use crate::args::{Arguments, Content, Place};
use crate::diag::Diagnostics;
use crate::lint::Written;
use crate::value::{At, text_of, wrong_kind};

/// The attribute's parsed arguments and its function.
pub(crate) struct Model {
    pub(crate) function: Written,
    pub(crate) isolation: Option<Isolation>,
    /// How many times to try the transaction, or `None` to retry until the transaction timeout.
    pub(crate) attempts: Option<u32>,
    /// The path from `crate = ..`, if any.
    krate: Option<syn::Path>,
}

impl Model {
    /// Returns the path of the relaybus crate. The default path gets the span `at`, so that errors point there.
    pub(crate) fn krate(&self, at: Span) -> TokenStream {
        self.krate.as_ref().map_or_else(
            || quote_spanned!(at=> ::relaybus),
            ToTokens::to_token_stream,
        )
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Isolation {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Isolation {
    /// The variant of `IsolationLevel`.
    pub(crate) fn variant(self) -> &'static str {
        match self {
            Self::ReadCommitted => "ReadCommitted",
            Self::RepeatableRead => "RepeatableRead",
            Self::Serializable => "Serializable",
        }
    }

    /// Whether transactions at this level can have serialization failures, and are therefore retried.
    fn is_rerun(self) -> bool {
        self != Self::ReadCommitted
    }
}

pub(crate) fn model(
    arguments: TokenStream,
    item: TokenStream,
    diag: &mut Diagnostics,
) -> Option<Model> {
    let function = diag.ok(function.parse2(item));
    let arguments = Arguments::read(arguments, Place::Transaction, diag);
    let isolation = isolation(&arguments, diag);
    let attempts = attempts(&arguments, isolation, diag);
    let krate = arguments.path("crate", diag);
    Some(Model {
        function: function?,
        isolation,
        attempts,
        krate,
    })
}

fn isolation(arguments: &Arguments, diag: &mut Diagnostics) -> Option<Isolation> {
    let given = arguments.find("isolation")?;
    let Content::Value(expr) = &given.content else {
        return None;
    };
    let level = match text_of(expr).map(syn::LitStr::value).as_deref() {
        Some("read committed") => Some(Isolation::ReadCommitted),
        Some("repeatable read") => Some(Isolation::RepeatableRead),
        Some("serializable") => Some(Isolation::Serializable),
        _ => None,
    };
    if level.is_none() {
        wrong_kind(given.argument, expr, diag);
    }
    level
}

fn attempts(
    arguments: &Arguments,
    isolation: Option<Isolation>,
    diag: &mut Diagnostics,
) -> Option<u32> {
    let is_rerun = isolation.is_some_and(Isolation::is_rerun);
    let span = arguments.expr("attempts").map(Spanned::span);
    let given = arguments
        .count::<u32>("attempts", diag)
        .zip(span)
        .map(|(value, span)| At { value, span });
    match given {
        Some(attempts) if is_rerun => Some(attempts.value),
        Some(attempts) => {
            // Skip this error if `isolation` was already reported as invalid: the intended level may allow retries.
            if arguments.find("isolation").is_none() || isolation.is_some() {
                diag.at(
                    attempts.span,
                    "`attempts` only retries serialization failures, which do not occur at this isolation \
                     level: set `isolation` to `\"repeatable read\"` or `\"serializable\"`, or remove `attempts`",
                );
            }
            Some(1)
        }
        None if is_rerun => None,
        None => Some(1),
    }
}

fn function(input: ParseStream<'_>) -> syn::Result<Written> {
    let attrs = input.call(Attribute::parse_outer)?;
    let visibility = input.parse()?;
    let start = input.span();
    let refused = |message: &str| syn::Error::new(start, message);
    if input.peek(syn::Token![impl]) {
        return Err(refused(
            "`#[transaction]` must be placed on an async function: move the attribute from this impl block to the block's methods",
        ));
    }
    let signature = input.parse::<syn::Signature>().map_err(|_| {
        refused("`#[transaction]` must be placed on an async function: write `async fn`")
    })?;
    if !input.peek(token::Brace) {
        return Err(syn::Error::new(
            signature.ident.span(),
            "`#[transaction]` must be placed on a function with a body: put it on an inherent method, not on \
             a trait method",
        ));
    }
    Ok(Written {
        attrs,
        visibility,
        signature,
        body: input.parse()?,
    })
}

/// Whether an attribute is `#[transaction(..)]`, with or without a path prefix.
pub(crate) fn is_transaction(attr: &Attribute) -> bool {
    attr.path()
        .segments
        .last()
        .is_some_and(|segment| segment.ident == "transaction")
}
