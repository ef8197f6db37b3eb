//! Generates the `HandlerList` for `handlers![..]`. Its store family is inferred from the bus that receives it.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::{PathArguments, TypePath};

use super::parse::Model;
use crate::consumer::generate::marker_allowance;

/// ```text
/// { let mut list = HandlerList::new(); list.add::<(Shipping)>(); list.add::<(Archive<u8>)>(); list }
/// ```
///
/// Each handler gets its own statement, so that a type error points at that handler's path.
pub(crate) fn list(model: &Model) -> TokenStream {
    let Model { krate, handlers } = model;
    if handlers.is_empty() {
        return quote!(#krate::__private::HandlerList::new());
    }
    let list = Ident::new("list", Span::mixed_site());
    let adds = handlers.iter().map(|listed| {
        let (cfgs, handler) = (listed.cfgs(), &listed.item);
        let at = handler
            .path
            .segments
            .last()
            .map_or_else(Span::call_site, |segment| segment.ident.span());
        let mut list = list.clone();
        list.set_span(list.span().located_at(at));
        let at = Span::call_site().located_at(at);
        let add = match function(handler) {
            Some(name) => add_function(&list, handler, name, at),
            None => quote_spanned!(at=> #list.add::<(#handler)>();),
        };
        quote!(#cfgs #add)
    });
    quote!({
        let mut #list = #krate::__private::HandlerList::new();
        #(#adds)*
        #list
    })
}

/// Returns the last segment if the path looks like a function: it is not capitalized, and has no `Self` or generics.
fn function(handler: &TypePath) -> Option<&Ident> {
    let segments = &handler.path.segments;
    let is_plain = handler.qself.is_none()
        && segments
            .iter()
            .all(|one| matches!(one.arguments, PathArguments::None));
    let name = &segments.last()?.ident;
    let is_small = !name
        .to_string()
        .trim_start_matches("r#")
        .starts_with(char::is_uppercase);
    (is_plain && is_small && segments.first()?.ident != "Self").then_some(name)
}

/// Generates code that adds the function's companion, the type of the same name that `#[consumer]` declares.
///
/// If the function lacks `#[consumer]`, the name resolves to a fallback type in the enclosing block. The compiler then
/// reports that the function is not a consumer, instead of "expected type, found function".
fn add_function(list: &Ident, handler: &TypePath, name: &Ident, at: Span) -> TokenStream {
    let mut name = name.clone();
    name.set_span(at);
    let allowance: syn::Attribute = marker_allowance();
    quote_spanned! {at=> {
        mod __relaybus_unless {
            mod written {
                #allowance
                pub enum #name {}
            }
            pub use self::written::#name as __relaybus_handler;
        }
        use __relaybus_unless::*;
        {
            use #handler as __relaybus_handler;
            #list.add::<__relaybus_handler>();
        }
    }}
}
