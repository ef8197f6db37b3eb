//! Rewrites a user's type for generated code in which its lifetimes and `Self` are not in scope.
//!
//! Working on tokens keeps every span and avoids syn's visitor, which is slow to compile.

use proc_macro2::{Delimiter, Group, Ident, Span, TokenStream, TokenTree};
use quote::ToTokens;
use syn::Type;

/// Renames each lifetime for which `replace` returns a new name. The names exclude the apostrophe.
pub(crate) fn lifetimes(
    tokens: impl ToTokens,
    replace: &dyn Fn(&str) -> Option<&'static str>,
) -> TokenStream {
    let mut after_apostrophe = false;
    map(tokens.into_token_stream(), &mut |tree| {
        let follows = std::mem::replace(
            &mut after_apostrophe,
            matches!(&tree, TokenTree::Punct(p) if p.as_char() == '\''),
        );
        match &tree {
            TokenTree::Ident(ident) if follows => match replace(&ident.to_string()) {
                Some(name) => TokenTree::Ident(Ident::new(name, ident.span())).into(),
                None => tree.into(),
            },
            _ => tree.into(),
        }
    })
}

/// Replaces each `Self` in a type, and keeps its source location.
pub(crate) fn self_type(tokens: impl ToTokens, replacement: &TokenStream) -> TokenStream {
    map(tokens.into_token_stream(), &mut |tree| match &tree {
        TokenTree::Ident(ident) if ident == "Self" => map(replacement.clone(), &mut |mut tree| {
            tree.set_span(tree.span().located_at(ident.span()));
            tree.into()
        }),
        _ => tree.into(),
    })
}

/// Returns the span of the first `impl` keyword in a type.
pub(crate) fn find_impl(tokens: impl ToTokens) -> Option<Span> {
    let mut found = None;
    map(tokens.into_token_stream(), &mut |tree| {
        if let TokenTree::Ident(ident) = &tree
            && ident == "impl"
        {
            found = found.or(Some(ident.span()));
        }
        tree.into()
    });
    found
}

/// Whether the type contains a `&`.
pub(crate) fn has_reference(tokens: impl ToTokens) -> bool {
    let mut found = false;
    map(tokens.into_token_stream(), &mut |tree| {
        found |= matches!(&tree, TokenTree::Punct(punct) if punct.as_char() == '&');
        tree.into()
    });
    found
}

/// Strips parentheses, and the invisible groups that `macro_rules!` adds, from a type.
pub(crate) fn ungrouped(ty: &Type) -> &Type {
    match ty {
        Type::Group(group) => ungrouped(&group.elem),
        Type::Paren(paren) => ungrouped(&paren.elem),
        ty => ty,
    }
}

fn map(tokens: TokenStream, change: &mut dyn FnMut(TokenTree) -> TokenStream) -> TokenStream {
    tokens
        .into_iter()
        .flat_map(|tree| match tree {
            TokenTree::Group(group) => {
                let mut mapped = Group::new(group.delimiter(), map(group.stream(), change));
                if group.delimiter() != Delimiter::None {
                    mapped.set_span(group.span());
                }
                TokenStream::from(TokenTree::Group(mapped))
            }
            tree => change(tree),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use quote::quote;

    use super::*;

    #[test]
    fn rewriting_a_type_renames_only_the_selected_lifetimes() {
        let replace = |name: &str| (name == "a").then_some("_");
        let ty = quote!(&'a mut Pair<'a, Box<dyn for<'b> Fn(&'b str) -> &'static str>>);
        let expected = quote!(&'_ mut Pair<'_, Box<dyn for<'b> Fn(&'b str) -> &'static str>>);
        assert_eq!(lifetimes(ty, &replace).to_string(), expected.to_string());
    }

    #[test]
    fn self_is_replaced_in_nested_types() {
        let shipping = quote!(Shipping<u8>);
        let replaced = self_type(quote!(State<(Self, [Self; 2])>), &shipping);
        assert_eq!(
            replaced.to_string(),
            quote!(State<(Shipping<u8>, [Shipping<u8>; 2])>).to_string()
        );
    }

    #[test]
    fn impl_trait_and_references_are_detected_in_a_type() {
        assert!(find_impl(quote!(Vec<(impl Copy, u8)>)).is_some());
        assert!(find_impl(quote!(Simple)).is_none());
        assert!(has_reference(quote!(Vec<&u8>)) && !has_reference(quote!(Vec<u8>)));
    }
}
