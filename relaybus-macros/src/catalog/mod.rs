//! Implements `#[catalog]`. The `consumers` submodule implements `#[consumers(Catalog)]`, which registers an
//! implementation of the generated handler trait.

mod check;
pub(crate) mod consumers;
mod generate;
mod parse;
mod traits;

use proc_macro2::TokenStream;
use quote::quote;

use crate::diag;

/// Emits the enum without its `#[wire(..)]` attributes, followed by the generated items.
pub(crate) fn expand(arguments: TokenStream, item: TokenStream) -> TokenStream {
    diag::collect(|diag| {
        let Some(mut model) = parse::model(arguments, item.clone(), diag) else {
            return item;
        };
        let fits = check::model(&mut model, diag);
        let added = if fits {
            generate::catalog(&model)
        } else {
            TokenStream::new()
        };
        let item = &model.item;
        quote! {
            #[allow(
                clippy::large_enum_variant,
                clippy::enum_variant_names,
                reason = "a variant holds its event unboxed and is named after it"
            )]
            #item
            #added
        }
    })
}
