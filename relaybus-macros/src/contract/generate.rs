//! Generates the code for `module!`: a type that implements `Module`, and the compile-time checks of its contract.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::{Path, TypePath};

use super::parse::{Model, Part};
use crate::consumer::generate::marker_allowance;
use crate::krate;
use crate::listed::Listed;

/// ```text
/// enum shipping {}
/// const CONSUMES: &[ContractPart] = &[ContractPart::all::<OrderEvents>()];
/// const HANDLED: TypeTable<{ .. }> = TypeTable::handled(HANDLERS);
/// const CONSUMED: TypeTable<{ .. }> = TypeTable::consumed(CONSUMES);
/// const _: () = consumes("shipping", &CONSUMES[0], &HANDLED);                 // at `OrderEvents`
/// const _: () = belongs("ship", <ship as Consumers>::ENTRIES, &CONSUMED);     // at `ship`
/// pub enum Handles {}                                                         // hides private handler types
/// impl<F: Family> LentBy<F> for Handles where <ship as Consumers>::Handles: LentBy<F> {}
/// impl Module for shipping { type Handles = Handles; const CONTRACT: Contract = Contract::new(..); }
/// inventory::submit! { <shipping as Module>::CONTRACT }
/// ```
pub(crate) fn module(model: &Model) -> TokenStream {
    let Some(name) = &model.name else {
        return TokenStream::new();
    };
    let companion = companion(name);
    let shown = name.unraw().to_string();
    let cfgs = model.handlers.iter().map(Listed::cfgs);
    let handlers = model.handlers.iter().map(|listed| &listed.item);
    let (aliases, handles) = handles(&model.handlers);
    let (consumes, produces) = (parts(&model.consumes), parts(&model.produces));
    let checks: TokenStream = checks(model, &shown);
    let allowance: syn::Attribute = marker_allowance();
    let items = quote! {
        const __RELAYBUS_CONSUMES: &[__relaybus::ContractPart] = &[#consumes];
        const __RELAYBUS_HANDLERS: &[&[__relaybus::Entry]] = &[
            #(#cfgs <(#handlers) as __relaybus::Consumers>::ENTRIES),*
        ];
        const __RELAYBUS_HANDLED: __relaybus::TypeTable<{ __relaybus::handled_slots(__RELAYBUS_HANDLERS) }> =
            __relaybus::TypeTable::handled(__RELAYBUS_HANDLERS);
        const __RELAYBUS_CONSUMED: __relaybus::TypeTable<{ __relaybus::consumed_slots(__RELAYBUS_CONSUMES) }> =
            __relaybus::TypeTable::consumed(__RELAYBUS_CONSUMES);
        #checks
        #aliases
        #allowance
        pub enum __RelaybusHandles {}
        #[automatically_derived]
        impl<__F: __relaybus::Family> __relaybus::LentBy<__F> for __RelaybusHandles
        where
            #(#handles: __relaybus::LentBy<__F>,)*
        {}
        #[automatically_derived]
        impl __relaybus::Module for #companion {
            type Handles = __RelaybusHandles;
            const CONTRACT: __relaybus::Contract = __relaybus::Contract::new(
                #shown,
                __RELAYBUS_CONSUMES,
                &[#produces],
                __RELAYBUS_HANDLERS,
                __relaybus::core::concat!(__relaybus::core::file!(), ":", __relaybus::core::line!()),
            );
        }
        __relaybus::inventory::submit! { <#companion as __relaybus::Module>::CONTRACT }
    };
    let declaration = declaration(model, &companion);
    let items = krate::uses_in_const(&model.krate, &items);
    quote!(#declaration #items)
}

/// Generates a stub with an empty contract after an error, to avoid follow-up errors.
pub(crate) fn inert(model: &Model) -> TokenStream {
    let Some(name) = &model.name else {
        return TokenStream::new();
    };
    let companion = companion(name);
    let items = quote! {
        #[automatically_derived]
        impl __relaybus::Module for #companion {
            type Handles = ();
            const CONTRACT: __relaybus::Contract = __relaybus::Contract::new("", &[], &[], &[], "");
        }
    };
    let declaration = declaration(model, &companion);
    let items = krate::uses_in_const(&model.krate, &items);
    quote!(#declaration #items)
}

/// Returns the module type's name. Its span points at the user's code, but lints treat it as generated code.
fn companion(name: &Ident) -> Ident {
    let mut companion = name.clone();
    companion.set_span(Span::call_site().located_at(name.span()));
    companion
}

fn declaration(model: &Model, companion: &Ident) -> TokenStream {
    let visibility = &model.visibility;
    let about = "A module with a contract.";
    let allowance: syn::Attribute = marker_allowance();
    quote! {
        #[doc = #about]
        #allowance
        #visibility enum #companion {}
    }
}

/// Returns type aliases for the handlers under `cfg`, and every handler's transaction handle types. The aliases are
/// needed because a `where` clause cannot have `cfg` attributes.
fn handles(handlers: &[Listed<TypePath>]) -> (TokenStream, Vec<TokenStream>) {
    let (mut aliases, mut all) = (TokenStream::new(), Vec::new());
    for (index, listed) in handlers.iter().enumerate() {
        let handler = &listed.item;
        let handles = quote!(<(#handler) as __relaybus::Consumers>::Handles);
        let Some(condition) = listed.condition() else {
            all.push(handles);
            continue;
        };
        let alias = format_ident!("__RelaybusHandles{index}");
        aliases.extend(quote! {
            #[cfg(#condition)]
            type #alias = #handles;
            #[cfg(not(#condition))]
            type #alias = ();
        });
        all.push(alias.into_token_stream());
    }
    (aliases, all)
}

fn parts(parts: &[Listed<Part>]) -> TokenStream {
    let part = |part: &Listed<Part>| {
        let (cfgs, catalog) = (part.cfgs(), &part.item.catalog);
        match &part.item.only {
            None => quote!(#cfgs __relaybus::ContractPart::all::<#catalog>(),),
            Some(only) => {
                let names = only.iter().map(|name| {
                    let (cfgs, name) = (name.cfgs(), name.item.unraw().to_string());
                    quote!(#cfgs #name)
                });
                quote!(#cfgs __relaybus::ContractPart::only::<#catalog>(&[#(#names),*]),)
            }
        }
    };
    parts.iter().map(part).collect()
}

/// Generates one constant per check and list entry, so that each error points at its entry.
fn checks(model: &Model, shown: &str) -> TokenStream {
    let mut checks = TokenStream::new();
    for part in model.consumes.iter().chain(&model.produces) {
        let (outer, Part { catalog, only }) = (part.cfgs(), &part.item);
        // Refer to each variant, so that the compiler reports a misspelled name and suggests the right one.
        for name in only.iter().flatten() {
            let (cfgs, name) = (name.cfgs(), &name.item);
            checks.extend(quote!(#outer #cfgs const _: () = { let _ = #catalog::#name; };));
        }
    }
    for (index, part) in model.consumes.iter().enumerate() {
        let (cfgs, index) = (part.cfgs(), count(&model.consumes[..index]));
        checks.extend(quote_spanned! {at(&part.item.catalog)=>
            #cfgs const _: () = __relaybus::consumes(#shown, &__RELAYBUS_CONSUMES[#index], &__RELAYBUS_HANDLED);
        });
    }
    for (index, handler) in model.handlers.iter().enumerate() {
        let (cfgs, index) = (handler.cfgs(), count(&model.handlers[..index]));
        let written = handler.item.to_token_stream().to_string().replace(' ', "");
        checks.extend(quote_spanned! {at(&handler.item.path)=>
            #cfgs const _: () = __relaybus::belongs(#written, __RELAYBUS_HANDLERS[#index], &__RELAYBUS_CONSUMED);
        });
    }
    checks
}

/// An expression for the number of entries that remain after `cfg`.
fn count<T>(entries: &[Listed<T>]) -> TokenStream {
    let conditions: Vec<_> = entries.iter().filter_map(Listed::condition).collect();
    let always = entries.len() - conditions.len();
    quote!(#always #(+ (__relaybus::core::cfg!(#conditions) as __relaybus::usize))*)
}

/// Returns a span that points at the last segment of `path`.
fn at(path: &Path) -> Span {
    let last = path
        .segments
        .last()
        .map_or_else(Span::call_site, |segment| segment.ident.span());
    Span::call_site().located_at(last)
}
