//! An entry of a list in `handlers![..]` or `module!`, which `#[cfg(..)]` can make conditional.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::Attribute;
use syn::parse::ParseStream;

/// An item and the predicates of its `cfg` attributes.
pub(crate) struct Listed<T> {
    predicates: Vec<TokenStream>,
    pub(crate) item: T,
}

impl<T> Listed<T> {
    /// Parses the attributes, and then the item with `item`.
    pub(crate) fn parse(
        input: ParseStream<'_>,
        item: impl FnOnce(ParseStream<'_>) -> syn::Result<T>,
    ) -> syn::Result<Self> {
        let mut predicates = Vec::new();
        for attr in input.call(Attribute::parse_outer)? {
            if !attr.path().is_ident("cfg") {
                let message =
                    "an entry of this list accepts only `#[cfg(..)]`: remove this attribute";
                return Err(syn::Error::new_spanned(attr, message));
            }
            predicates.push(attr.meta.require_list()?.tokens.clone());
        }
        let item = item(input)?;
        Ok(Self { predicates, item })
    }

    /// The predicate under which the entry exists, or `None` if it always does.
    pub(crate) fn condition(&self) -> Option<TokenStream> {
        // Each predicate has its own `all`, because it may end with a comma.
        let predicates = &self.predicates;
        (!predicates.is_empty()).then(|| quote!(all(#(all(#predicates)),*)))
    }

    /// The attributes for the code that is generated from the entry.
    pub(crate) fn cfgs(&self) -> TokenStream {
        let predicates = &self.predicates;
        quote!(#(#[cfg(#predicates)])*)
    }

    /// A key for finding duplicate entries, made of `name` and the entry's `cfg` predicates.
    pub(crate) fn identity(&self, name: &impl ToTokens) -> String {
        let cfgs = self.cfgs();
        quote!(#cfgs #name).to_string()
    }
}
