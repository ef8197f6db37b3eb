//! Parses the `#[allow_external_call(reason = "..")]` attribute, and removes it from the code that the macros emit.

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use syn::{Attribute, LitStr};

use crate::tokens::{group, is_punct};

/// The name of the attribute that allows a call to an external service inside a transaction. Without the attribute, the
/// lint reports such a call as an error.
pub const ALLOW: &str = "allow_external_call";

/// An `#[allow_external_call]` attribute found in the source.
#[derive(Debug)]
pub struct Allowed {
    /// The reason that the attribute gives for allowing the external call. `None` if the attribute gives no reason,
    /// which is an error.
    pub reason: Option<String>,
    /// The attribute's tokens.
    pub tokens: TokenStream,
}

impl Allowed {
    /// Returns an error message if the attribute is invalid.
    #[must_use]
    pub fn fault(&self) -> Option<&'static str> {
        self.reason.is_none().then_some(
            "an allowed call needs a reason: write `#[allow_external_call(reason = \"..\")]` and explain why \
             the call is safe here",
        )
    }

    /// Finds the `#[allow_external_call]` attribute among an item's attributes.
    #[must_use]
    pub fn among(attrs: &[Attribute]) -> Option<Self> {
        let attr = attrs.iter().find(|attr| {
            is_allow(
                attr.path()
                    .segments
                    .last()
                    .map(|last| last.ident.to_string()),
            )
        })?;
        let arguments = match &attr.meta {
            syn::Meta::List(list) => list.tokens.clone(),
            syn::Meta::Path(_) | syn::Meta::NameValue(_) => TokenStream::new(),
        };
        Some(Self {
            reason: reason(arguments),
            tokens: quote::ToTokens::to_token_stream(attr),
        })
    }

    /// Parses the arguments of an `#[allow_external_call(..)]` attribute.
    #[must_use]
    pub fn of_arguments(arguments: TokenStream) -> Self {
        Self {
            reason: reason(arguments),
            tokens: TokenStream::new(),
        }
    }

    /// Parses the `#[allow_external_call]` attribute that starts at token `at`, if there is one.
    pub(crate) fn at(trees: &[TokenTree], at: usize) -> Option<Self> {
        if !is_punct(trees, at, '#') {
            return None;
        }
        let inside = group(trees, at + 1, Delimiter::Bracket)?.stream();
        let inside: Vec<TokenTree> = inside.into_iter().collect();
        let name = inside.iter().rev().find_map(|tree| match tree {
            TokenTree::Ident(ident) => Some(ident.to_string()),
            _ => None,
        });
        if !is_allow(name) {
            return None;
        }
        let arguments = inside.last().and_then(|tree| match tree {
            TokenTree::Group(group) => Some(group.stream()),
            _ => None,
        });
        let tokens = trees[at..at + 2].iter().cloned().collect();
        Some(Self {
            reason: reason(arguments.unwrap_or_default()),
            tokens,
        })
    }
}

fn is_allow(name: Option<String>) -> bool {
    name.is_some_and(|name| name == ALLOW)
}

/// The text in `reason = ".."`, unless it is empty.
fn reason(arguments: TokenStream) -> Option<String> {
    let parsed = syn::parse::Parser::parse2(
        |input: syn::parse::ParseStream<'_>| {
            let name: syn::Ident = input.parse()?;
            input.parse::<syn::Token![=]>()?;
            let text: LitStr = input.parse()?;
            input.parse::<Option<syn::Token![,]>>()?;
            Ok((name, text))
        },
        arguments,
    );
    let (name, text) = parsed.ok()?;
    (name == "reason" && !text.value().trim().is_empty()).then(|| text.value())
}

/// Returns `tokens` with every `#[allow_external_call]` attribute removed.
#[must_use]
pub fn without_allows(tokens: TokenStream) -> TokenStream {
    stripped(&tokens).unwrap_or(tokens)
}

/// Removes the `#[allow_external_call]` attributes. Returns `None` if there are none, so that the caller can keep the
/// original tokens.
fn stripped(tokens: &TokenStream) -> Option<TokenStream> {
    let trees: Vec<TokenTree> = tokens.clone().into_iter().collect();
    let (mut kept, mut changed) = (Vec::with_capacity(trees.len()), false);
    let mut at = 0;
    while at < trees.len() {
        if Allowed::at(&trees, at).is_some() {
            (changed, at) = (true, at + 2);
            continue;
        }
        let new = match &trees[at] {
            TokenTree::Group(group) => {
                stripped(&group.stream()).map(|content| regrouped(group, content))
            }
            TokenTree::Ident(_) | TokenTree::Punct(_) | TokenTree::Literal(_) => None,
        };
        changed |= new.is_some();
        kept.push(new.map_or_else(|| trees[at].clone(), TokenTree::Group));
        at += 1;
    }
    changed.then(|| kept.into_iter().collect())
}

/// Returns a copy of `group` with its contents replaced.
fn regrouped(group: &Group, content: TokenStream) -> Group {
    let mut new = Group::new(group.delimiter(), content);
    if group.delimiter() != Delimiter::None {
        new.set_span(group.span());
    }
    new
}

#[cfg(test)]
mod tests {
    use quote::quote;

    use super::*;

    #[test]
    fn the_allow_attribute_requires_a_non_empty_reason() {
        assert_eq!(
            reason(quote!(reason = "a lookup in a local daemon")).as_deref(),
            Some("a lookup in a local daemon")
        );
        for bad in [
            quote!(),
            quote!(reason),
            quote!(reason = ""),
            quote!(reason = 5),
            quote!(why = "x"),
        ] {
            assert_eq!(reason(bad.clone()), None, "{bad}");
        }
    }

    #[test]
    fn allow_attributes_are_removed_from_nested_blocks() {
        let body = quote! { { #[allow_external_call(reason = "x")] a(); #[cfg(b)] c(); } };
        assert_eq!(
            without_allows(body).to_string(),
            quote! { { a(); #[cfg(b)] c(); } }.to_string()
        );
    }
}
