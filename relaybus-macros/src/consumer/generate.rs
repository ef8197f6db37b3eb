//! Generates a handler's `Consumer` implementation and its companion, the type that represents it in `handlers![..]`.

use std::collections::BTreeSet;

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{Attribute, Type, parse_quote};

use super::parse::{Function, Model};
use super::settings::Settings;
use crate::krate;
use crate::rewrite;

/// The inputs for generating the code of one handler.
pub(crate) struct HandlerType<'m> {
    pub(crate) function: &'m Function,
    pub(crate) event: &'m Type,
    pub(crate) settings: &'m Settings,
    /// The `Self` type, if the handler is a method.
    pub(crate) this: Option<&'m Type>,
}

/// ```text
/// enum ship {}
/// enum __relaybus_ship {}
/// impl Consumer for __relaybus_ship { .. }
/// inventory::submit! { Entry::of::<__relaybus_ship>() }
/// impl Consumers for ship { type Handles = (PgConnection, ()); const ENTRIES: &'static [Entry] = &[..]; }
/// ```
///
/// The type `ship` has the function's visibility. `Consumer` is implemented on a separate private type, because it
/// names the event, which may be less visible.
pub(crate) fn consumer(model: &Model, event: &Type) -> TokenStream {
    let Model {
        function,
        settings,
        krate,
        ..
    } = model;
    let companion = companion(model);
    let handler = HandlerType {
        function,
        event,
        settings,
        this: None,
    };
    let implementation = implementation(&handler);
    let list = list(&companion, &[entry(function)], &handles(&handler));
    let declaration = declaration(model, &companion);
    let items = krate::in_const(krate, &function.cfgs(), &quote!(#implementation #list));
    quote!(#declaration #items)
}

/// Generates a stub type for `handlers![..]` after an error, to avoid follow-up errors.
pub(crate) fn inert(model: &Model) -> TokenStream {
    let companion = companion(model);
    let declaration = declaration(model, &companion);
    let items = krate::in_const(
        &model.krate,
        &model.function.cfgs(),
        &list(&companion, &[], &[]),
    );
    quote!(#declaration #items)
}

/// Allows `clippy::unused_async`. This attribute must come first, so that the user's own lint levels override it.
pub(crate) fn allowance() -> Attribute {
    parse_quote!(#[allow(clippy::unused_async, reason = "a consumer must be async")])
}

/// Allows `clippy::empty_enums` on a generated marker type, which unlike a struct leaves its name free for a function.
pub(crate) fn marker_allowance() -> Attribute {
    parse_quote!(#[allow(clippy::empty_enums, reason = "a marker type")])
}

/// Names the type that represents the function in `handlers![..]`. The span points at the user's code, but lints treat
/// it as generated code.
fn companion(model: &Model) -> Ident {
    let mut companion = model
        .companion
        .as_ref()
        .unwrap_or(&model.function.signature.ident)
        .clone();
    companion.set_span(Span::call_site().located_at(companion.span()));
    companion
}

fn declaration(model: &Model, companion: &Ident) -> TokenStream {
    let (cfgs, visibility) = (model.function.cfgs(), &model.function.visibility);
    let allowance: Attribute = marker_allowance();
    quote! {
        #(#cfgs)*
        #[doc(hidden)]
        #allowance
        #visibility enum #companion {}
    }
}

/// The type that implements `Consumer`.
fn hidden(function: &Function) -> Ident {
    let name = &function.signature.ident;
    format_ident!(
        "__relaybus_{}",
        name.unraw(),
        span = Span::call_site().located_at(name.span())
    )
}

/// Generates the handler's registry entry. The type that implements `Consumer` must be in scope.
pub(crate) fn entry(function: &Function) -> TokenStream {
    let handler = hidden(function);
    quote!(__relaybus::Entry::of::<#handler>())
}

/// Generates the `Consumer` implementation, its compile-time check and its registration.
pub(crate) fn implementation(handler: &HandlerType<'_>) -> TokenStream {
    let HandlerType {
        function,
        event,
        settings,
        ..
    } = handler;
    let name = hidden(function);
    let path = path(handler);
    let (id, explicit) = match &settings.id {
        Some(id) => (
            id.into_token_stream(),
            quote! {
                const EXPLICIT_ID_OF: __relaybus::core::option::Option<&'static __relaybus::str> =
                    __relaybus::core::option::Option::Some(#path);
            },
        ),
        None => (path, TokenStream::new()),
    };
    let needs = needs(handler);
    let batches = constants(handler, &quote!(IS_BATCH));
    let transactional = settings.transactional;
    let options = settings.options();
    let call = call(handler);
    let entry = entry(function);
    let check = quote_spanned!(name.span()=> const _: () = __relaybus::check::<#name>(););
    let cfgs = function.cfgs();
    let allowance: Attribute = marker_allowance();
    quote! {
        #(#cfgs)*
        #allowance
        enum #name {}
        #(#cfgs)*
        #[automatically_derived]
        impl __relaybus::Consumer for #name {
            type Event = #event;
            const ID: &'static __relaybus::str = #id;
            #explicit
            const NEEDS: &'static [__relaybus::Needs] = &[#needs];
            const BATCHES: &'static [__relaybus::bool] = &[#batches];
            const TRANSACTIONAL: __relaybus::bool = #transactional;
            const OPTIONS: __relaybus::ConsumerOptions = #options;
            const LOCATION: &'static __relaybus::str =
                __relaybus::core::concat!(__relaybus::core::file!(), ":", __relaybus::core::line!());
            #call
        }
        #(#cfgs)*
        #check
        #(#cfgs)*
        __relaybus::inventory::submit! { #entry }
    }
}

/// Generates the function's path, which is the default id.
fn path(handler: &HandlerType<'_>) -> TokenStream {
    let mut path = String::from("::");
    if let Some(this) = handler.this {
        path.extend(
            this.to_token_stream()
                .to_string()
                .replace("r#", "")
                .chars()
                .filter(|c| !c.is_whitespace()),
        );
        path.push_str("::");
    }
    path.push_str(&handler.function.signature.ident.unraw().to_string());
    quote!(__relaybus::core::concat!(__relaybus::core::module_path!(), #path))
}

fn needs(handler: &HandlerType<'_>) -> TokenStream {
    let this = handler
        .this
        .map(|this| quote!(__relaybus::Needs::Instance(__relaybus::TypeRef::of::<#this>()),));
    let arguments = constants(handler, &quote!(NEEDS));
    quote!(#this #arguments)
}

/// Generates `<T as FromDelivery>::#name` for each parameter type `T`, separated by commas.
fn constants(handler: &HandlerType<'_>, name: &TokenStream) -> TokenStream {
    let arguments = handler.function.arguments().map(|(cfgs, ty)| {
        let extractor = extractor(handler, ty);
        quote!(#(#cfgs)* #extractor::#name)
    });
    quote!(#(#arguments),*)
}

/// Generates `Consumer::call`, which extracts the arguments and boxes the function's future. It is not async itself,
/// which avoids a second state machine.
fn call(handler: &HandlerType<'_>) -> TokenStream {
    let name = &handler.function.signature.ident;
    let at = Span::call_site().located_at(name.span());
    let (mut takes, mut passes) = (Vec::new(), Vec::new());
    let function = match handler.this {
        Some(this) => {
            takes.push(quote!(let __relaybus_this = __relaybus::Parts::state_ref::<#this>(__relaybus_parts)?;));
            passes.push(quote!(__relaybus_this));
            quote!(<#this>::#name)
        }
        None => name.to_token_stream(),
    };
    for (index, (cfgs, ty)) in handler.function.arguments().enumerate() {
        let argument = format_ident!("__relaybus_{index}");
        let extractor = extractor(handler, ty);
        takes.push(quote!(#(#cfgs)* let #argument = #extractor::from_delivery(__relaybus_parts)?;));
        passes.push(quote!(#(#cfgs)* #argument));
    }
    let parts = if takes.is_empty() {
        quote!(_)
    } else {
        quote!(__relaybus_parts)
    };
    let output = output(handler);
    let future = quote_spanned!(at=> __relaybus::boxed::<#output, _>(#function(#(#passes),*)));
    quote! {
        fn call<'p>(
            #parts: &mut __relaybus::Parts<'p>,
        ) -> __relaybus::Result<__relaybus::BoxFuture<'p, __relaybus::Result<()>>> {
            #(#takes)*
            __relaybus::Outcome::Ok(#future)
        }
    }
}

/// Generates `<ty as FromDelivery>`. Using the trait instead of the type's name makes aliases work.
fn extractor(handler: &HandlerType<'_>, ty: &Type) -> TokenStream {
    let ty = inferred(handler, ty);
    quote_spanned!(Span::call_site().located_at(ty.span())=> <#ty as __relaybus::FromDelivery<'_, Self::Event, _>>)
}

fn output(handler: &HandlerType<'_>) -> TokenStream {
    match handler.function.output() {
        Some(output) => inferred(handler, output),
        None => quote!(()),
    }
}

/// Rewrites a type for use outside the function: its declared lifetimes become `'_`, and `Self` becomes the concrete
/// type.
fn inferred(handler: &HandlerType<'_>, ty: &Type) -> TokenStream {
    let names: Vec<_> = handler
        .function
        .signature
        .generics
        .lifetimes()
        .map(|it| it.lifetime.ident.to_string())
        .collect();
    let ty = rewrite::lifetimes(ty, &|name| {
        names.iter().any(|declared| declared == name).then_some("_")
    });
    match handler.this {
        Some(this) => rewrite::self_type(ty, &this.to_token_stream()),
        None => ty,
    }
}

/// Returns the transaction handle types that are written as `&mut H`, for the compile-time check against the store. A
/// handle inside an alias, behind another reference or under `cfg` is checked when the bus starts.
pub(crate) fn handles(handler: &HandlerType<'_>) -> Vec<TokenStream> {
    if !handler.settings.transactional {
        return Vec::new();
    }
    let spelled =
        handler
            .function
            .arguments()
            .filter_map(|(cfgs, ty)| match rewrite::ungrouped(ty) {
                Type::Reference(reference) if reference.mutability.is_some() && cfgs.is_empty() => {
                    Some(&*reference.elem)
                }
                _ => None,
            });
    spelled
        .filter(|ty| !rewrite::has_reference(ty))
        .map(|ty| rewrite::lifetimes(ty, &|_| Some("static")))
        .collect()
}

/// Generates the `Consumers` implementation, through which `handlers![..]` finds the handlers of `owner`.
pub(crate) fn list(
    owner: &impl ToTokens,
    entries: &[TokenStream],
    handles: &[TokenStream],
) -> TokenStream {
    // Remove duplicate transaction types. They form a nested tuple, whose depth counts toward the recursion limit.
    let mut seen = BTreeSet::new();
    let distinct: Vec<_> = handles
        .iter()
        .filter(|handle| seen.insert(handle.to_string()))
        .collect();
    let handles = distinct
        .iter()
        .rfold(quote!(()), |rest, handle| quote!((#handle, #rest)));
    quote! {
        #[automatically_derived]
        impl __relaybus::Consumers for #owner {
            type Handles = #handles;
            const ENTRIES: &'static [__relaybus::Entry] = &[#(#entries),*];
        }
    }
}
