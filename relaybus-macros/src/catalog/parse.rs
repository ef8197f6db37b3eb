//! Parses `#[catalog]` and its enum into a model, and removes the `#[wire(..)]` attributes from the enum.

use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use syn::{Attribute, Fields, ItemEnum, LitStr, Meta, Path, Type, Variant};

use crate::args::{Arguments, Place};
use crate::diag::Diagnostics;
use crate::krate;
use crate::value::text_of;

/// The attribute's parsed arguments and its enum.
pub(crate) struct Model {
    /// The enum as it is emitted.
    pub(crate) item: ItemEnum,
    pub(crate) events: Vec<Event>,
    /// Whether some variants are invalid, and therefore missing from `events`.
    pub(crate) is_partial: bool,
    pub(crate) name: Option<LitStr>,
    /// The parent catalog, from `of = ..`.
    pub(crate) of: Option<Path>,
    /// Whether to generate JSON schemas.
    pub(crate) schema: bool,
    pub(crate) krate: TokenStream,
}

/// A variant with its event.
pub(crate) struct Event {
    pub(crate) cfgs: Vec<Attribute>,
    pub(crate) variant: Ident,
    pub(crate) ty: Type,
    pub(crate) wire: Option<LitStr>,
}

pub(crate) fn model(
    arguments: TokenStream,
    item: TokenStream,
    diag: &mut Diagnostics,
) -> Option<Model> {
    let arguments = Arguments::read(arguments, Place::Catalog, diag);
    let name = arguments.text("name", diag);
    let of = arguments.path("of", diag);
    let schema = arguments.find("schema").is_some();
    let krate = krate::path(&arguments, diag);
    let mut item = parse_enum(item, diag)?;
    refuse_second_catalog(&mut item, diag);
    let variants = item.variants.iter_mut();
    let events: Vec<Option<Event>> = variants.map(|variant| event(variant, diag)).collect();
    let is_partial = events.iter().any(Option::is_none);
    let events = events.into_iter().flatten().collect();
    Some(Model {
        item,
        events,
        is_partial,
        name,
        of,
        schema,
        krate,
    })
}

fn parse_enum(item: TokenStream, diag: &mut Diagnostics) -> Option<ItemEnum> {
    let error = match syn::parse2::<ItemEnum>(item.clone()) {
        Ok(item) => return Some(item),
        Err(error) => error,
    };
    let first = item.clone().into_iter().next();
    let start = first.map_or_else(Span::call_site, |tree| tree.span());
    if item.into_iter().any(|tree| tree.to_string() == "enum") {
        // The item is an enum with a syntax error, so report the parser's own error.
        diag.push(error);
    } else {
        diag.at(
            start,
            "`#[catalog]` must be placed on an enum with one variant per event: \
             `enum OrderEvents { OrderPlaced(OrderPlaced) }`",
        );
    }
    None
}

fn refuse_second_catalog(item: &mut ItemEnum, diag: &mut Diagnostics) {
    item.attrs.retain(|attr| {
        let last = attr.path().segments.last();
        let is_catalog = last.is_some_and(|last| last.ident == "catalog");
        if is_catalog {
            let text = "an enum can have only one `#[catalog(..)]` attribute: merge the arguments into one";
            diag.over(attr, text);
        }
        !is_catalog
    });
}

/// Parses a variant. Reports an error and returns `None` unless it holds exactly one event.
fn event(variant: &mut Variant, diag: &mut Diagnostics) -> Option<Event> {
    let wire = take_wire(&mut variant.attrs, diag);
    if let Some((_, value)) = &variant.discriminant {
        let text = "a catalog variant cannot have an explicit discriminant: remove the `=` and the value after it";
        diag.over(value, text);
    }
    let name = &variant.ident;
    let Some(ty) = event_type(&variant.fields) else {
        let text = format!(
            "a catalog variant must hold exactly one event: write `{name}(E)`, where `E` is a type that derives `Event`"
        );
        diag.over(&*variant, text);
        return None;
    };
    let is_cfg = |attr: &&Attribute| attr.path().is_ident("cfg");
    Some(Event {
        cfgs: variant.attrs.iter().filter(is_cfg).cloned().collect(),
        variant: name.clone(),
        ty,
        wire,
    })
}

/// Returns the type of a tuple variant's only field.
fn event_type(fields: &Fields) -> Option<Type> {
    match fields {
        Fields::Unnamed(fields) if fields.unnamed.len() == 1 => {
            fields.unnamed.first().map(|field| field.ty.clone())
        }
        Fields::Unnamed(_) | Fields::Named(_) | Fields::Unit => None,
    }
}

/// Whether a `cfg_attr` contains a `wire(..)` attribute.
fn names_wire(meta: &Meta) -> bool {
    let arguments = if let Meta::List(list) = meta {
        list.tokens.clone()
    } else {
        TokenStream::new()
    };
    arguments
        .into_iter()
        .any(|tree| matches!(&tree, TokenTree::Ident(ident) if ident == "wire"))
}

/// Takes `#[wire("..")]` out of the attributes of a variant.
fn take_wire(attrs: &mut Vec<Attribute>, diag: &mut Diagnostics) -> Option<LitStr> {
    let is_hidden =
        |attr: &&mut Attribute| attr.path().is_ident("cfg_attr") && names_wire(&attr.meta);
    for hidden in attrs.iter_mut().filter(is_hidden) {
        diag.over(
            &*hidden,
            "`wire` is not supported inside `cfg_attr`: write the variant once for each `cfg`, each with its \
             own wire name",
        );
        hidden.meta = syn::parse_quote!(cfg(all()));
    }
    let (wires, others): (Vec<Attribute>, Vec<Attribute>) = std::mem::take(attrs)
        .into_iter()
        .partition(|attr| attr.path().is_ident("wire"));
    *attrs = others;
    let first = wires.first()?;
    for second in wires.iter().skip(1) {
        diag.over(
            second,
            "a catalog variant can have only one `#[wire(..)]` attribute: remove the others",
        );
    }
    let text = match &first.meta {
        Meta::List(list) => syn::parse2::<syn::Expr>(list.tokens.clone())
            .ok()
            .and_then(|expr| text_of(&expr).cloned()),
        Meta::Path(_) | Meta::NameValue(_) => None,
    };
    if text.is_none() {
        diag.over(
            first,
            "`#[wire(..)]` needs a string, the name that identifies the event in broker messages: write `#[wire(\"Order Placed\")]`",
        );
    }
    text
}
