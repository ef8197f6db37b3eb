//! `#[consumers(Catalog)]` on an implementation of the catalog's handler trait: registers its
//! methods together.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{GenericArgument, ImplItem, ItemImpl, LitStr, Path, PathArguments, Type};

use super::check;
use crate::args::{Arguments, Place, names_something};
use crate::consumer::generate::list;
use crate::consumer::parse::is_consumer;
use crate::consumer::settings::Settings;
use crate::consumers::generate::owner;
use crate::diag::Diagnostics;
use crate::krate;
use crate::rewrite::ungrouped;

/// The attribute's parsed arguments and its impl block.
struct Model {
    catalog: Type,
    block: ItemImpl,
    /// The type from `companion = ..`, which implements `Consumers` instead of the block's own type.
    companion: Option<Ident>,
    prefix: Option<LitStr>,
    settings: Settings,
    krate: TokenStream,
}

/// Whether this is the catalog form of `#[consumers]`: it names a catalog, and is not on an inherent impl block with
/// `#[consumer]` methods.
pub(crate) fn is_meant(arguments: &TokenStream, item: &TokenStream) -> bool {
    let has_consumers = |block: &ItemImpl| {
        block.items.iter().any(
            |item| matches!(item, ImplItem::Fn(method) if method.attrs.iter().any(is_consumer)),
        )
    };
    names_something(arguments, Place::CatalogConsumers)
        && !syn::parse2::<ItemImpl>(item.clone())
            .is_ok_and(|block| block.trait_.is_none() && has_consumers(&block))
}

/// Whether the block implements a transactional handler trait, which is recognized by its type argument.
pub(crate) fn is_transactional(item: &TokenStream) -> bool {
    let block = syn::parse2::<ItemImpl>(item.clone()).ok();
    block
        .and_then(|block| block.trait_)
        .is_some_and(|(path, _)| handle(&path).is_some())
}

/// Expands the attribute: the block as it was written, and the registration.
pub(crate) fn expand(
    arguments: TokenStream,
    item: TokenStream,
    diag: &mut Diagnostics,
) -> TokenStream {
    let before = diag.count();
    let Some(mut model) = parse(arguments, item.clone(), diag) else {
        return item;
    };
    let this = check_block(&mut model, diag);
    let added = this.map(|this| {
        if diag.count() == before {
            registration(&model, &this)
        } else {
            inert(&model)
        }
    });
    let block = &model.block;
    quote! {
        #[allow(clippy::unused_async_trait_impl, reason = "a consumer must be async")]
        #block
        #added
    }
}

fn parse(arguments: TokenStream, item: TokenStream, diag: &mut Diagnostics) -> Option<Model> {
    let start = item
        .clone()
        .into_iter()
        .next()
        .map_or_else(Span::call_site, |tree| tree.span());
    let arguments = Arguments::read(arguments, Place::CatalogConsumers, diag);
    let krate = krate::path(&arguments, diag);
    let settings = Settings::read(&arguments, diag);
    let companion = arguments.name("companion", diag);
    let prefix = arguments.text("prefix", diag);
    if let Some(prefix) = &prefix {
        check::prefix(prefix, diag);
    }
    for extra in arguments.positional.iter().skip(1) {
        diag.over(extra, "`#[consumers(..)]` takes only one catalog: implement the other catalog's handler trait in a separate \
             block, with `companion = Name`");
    }
    let first = arguments.positional.first()?.clone();
    let catalog = syn::parse2::<Type>(first.clone()).ok();
    if catalog.is_none() {
        diag.over(
            first,
            "expected the catalog's Rust type, such as `OrderEvents`",
        );
    }
    match syn::parse2::<ItemImpl>(item.clone()) {
        Ok(block) => Some(Model {
            catalog: catalog?,
            block,
            companion,
            prefix,
            settings,
            krate,
        }),
        Err(error) if item.into_iter().any(|tree| tree.to_string() == "impl") => {
            diag.push(error);
            None
        }
        Err(_) => {
            diag.at(start, "`#[consumers(OrderEvents)]` must be placed on an `impl OrderEventsHandlers for YourType` block");
            None
        }
    }
}

/// Validates the impl block. Returns its `Self` type if code can be generated for it.
fn check_block(model: &mut Model, diag: &mut Diagnostics) -> Option<Type> {
    let block = &mut model.block;
    for parameter in &block.generics.params {
        diag.over(
            parameter,
            "a `#[consumers]` block cannot be generic, because the bus looks up the instance by its type: use \
             concrete types",
        );
    }
    for item in &mut block.items {
        if let ImplItem::Fn(method) = item {
            for attr in method.attrs.iter().filter(|attr| is_consumer(attr)) {
                diag.over(attr, "this attribute is not needed, because `#[consumers(..)]` already registers every method of a catalog's handler trait as a handler: remove the attribute");
            }
            method.attrs.retain(|attr| !is_consumer(attr));
        }
    }
    let this = ungrouped(&block.self_ty).clone();
    if !matches!(this, Type::Path(_)) {
        diag.over(
            &block.self_ty,
            "`#[consumers(..)]` must be placed on an impl block for a struct or an enum",
        );
        return None;
    }
    let Some((trait_path, _)) = &block.trait_ else {
        let catalog = model.catalog.to_token_stream().to_string().replace(' ', "");
        let name = catalog.rsplit("::").next().unwrap_or_default();
        diag.over(
            &block.self_ty,
            format!("`#[consumers({catalog})]` must be placed on an implementation of the catalog's handler trait: \
                 write `impl {name}Handlers for ..`"),
        );
        return None;
    };
    if model.settings.transactional && handle(trait_path).is_none() {
        diag.over(
            trait_path,
            "`transactional` requires methods that take the transaction: implement the `..TxHandlers<H>` \
             trait, where `H` is the store's transaction handle",
        );
    }
    block.generics.params.is_empty().then_some(this)
}

/// Returns the transaction handle type `H` from a trait path such as `OrderEventsTxHandlers<H>`.
fn handle(trait_path: &Path) -> Option<&Type> {
    let PathArguments::AngleBracketed(arguments) = &trait_path.segments.last()?.arguments else {
        return None;
    };
    arguments.args.iter().find_map(|argument| match argument {
        GenericArgument::Type(handle) => Some(handle),
        _ => None,
    })
}

fn located(tokens: &impl Spanned) -> Span {
    Span::call_site().located_at(tokens.span())
}

/// ```text
/// const IDS: &[CatalogId; N] = &ids("Shipping", OrderEvents::EVENTS);
/// const ENTRIES: &[Entry; N] = &entries(IDS, <OrderEvents as HandledBy<Shipping>>::ENTRIES, OPTIONS, LOCATION);
/// impl Consumers for Shipping { type Handles = (); const ENTRIES: &'static [Entry] = ENTRIES; }
/// inventory::submit! { EntryGroup(ENTRIES) }
/// ```
///
/// The generated code reads the events from the catalog's constants, because this macro cannot see the catalog's
/// definition.
fn registration(model: &Model, this: &Type) -> TokenStream {
    let Model {
        catalog,
        block,
        settings,
        ..
    } = model;
    let handle = block.trait_.as_ref().and_then(|(path, _)| handle(path));
    let mode = match handle {
        Some(handle) => quote!(__relaybus::InTransaction<#handle>),
        None => quote!(__relaybus::Directly),
    };
    let prefix = match &model.prefix {
        Some(prefix) => prefix.to_token_stream(),
        None => last_name(this).to_token_stream(),
    };
    let options = settings.options();
    let handles = handle.map_or_else(|| quote!(()), |handle| quote!((#handle, ())));
    let mut entries = quote_spanned! {located(catalog)=>
        __relaybus::entries(
            __RELAYBUS_IDS,
            <#catalog as __relaybus::HandledBy<#this, #mode>>::ENTRIES,
            #options,
            __relaybus::core::concat!(__relaybus::core::file!(), ":", __relaybus::core::line!()),
        )
    };
    if model.prefix.is_none() {
        entries = quote_spanned!(located(catalog)=> __relaybus::with_default_prefix(#entries));
    }
    let constants = quote_spanned! {located(catalog)=>
        const __RELAYBUS_COUNT: __relaybus::usize = <#catalog as __relaybus::Catalog>::EVENTS.len();
        const __RELAYBUS_IDS: &[__relaybus::CatalogId; __RELAYBUS_COUNT] =
            &__relaybus::ids(#prefix, <#catalog as __relaybus::Catalog>::EVENTS);
        const __RELAYBUS_ENTRIES: &[__relaybus::Entry; __RELAYBUS_COUNT] = &#entries;
    };
    let (declared, owner) = owner(block, model.companion.as_ref());
    let items = quote! {
        #constants
        #[automatically_derived]
        impl __relaybus::Consumers for #owner {
            type Handles = #handles;
            const ENTRIES: &'static [__relaybus::Entry] = __RELAYBUS_ENTRIES;
        }
        __relaybus::inventory::submit! { __relaybus::EntryGroup(__RELAYBUS_ENTRIES) }
    };
    let items = in_const(model, &items);
    quote!(#declared #items)
}

/// Generates a stub without handlers after an error, to avoid follow-up errors.
fn inert(model: &Model) -> TokenStream {
    let (declared, owner) = owner(&model.block, model.companion.as_ref());
    let items = in_const(model, &list(&owner, &[], &[]));
    quote!(#declared #items)
}

fn in_const(model: &Model, items: &TokenStream) -> TokenStream {
    let cfgs: Vec<_> = model
        .block
        .attrs
        .iter()
        .filter(|attr| attr.path().is_ident("cfg"))
        .cloned()
        .collect();
    krate::in_const(&model.krate, &cfgs, items)
}

fn last_name(this: &Type) -> String {
    match this {
        Type::Path(path) => path
            .path
            .segments
            .last()
            .map(|segment| segment.ident.unraw().to_string()),
        _ => None,
    }
    .unwrap_or_default()
}
