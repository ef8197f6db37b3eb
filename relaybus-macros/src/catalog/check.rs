//! Validates a `#[catalog]` enum. Checks that need type information run later, in generated constants.

use quote::ToTokens;
use syn::ext::IdentExt;

use super::parse::{Event, Model};
use super::traits::method_of;
use crate::diag::Diagnostics;
use crate::grammar;

/// Reports errors and removes the invalid events from the model. Returns whether code can still be generated.
pub(crate) fn model(model: &mut Model, diag: &mut Diagnostics) -> bool {
    let item = &model.item;
    for parameter in &item.generics.params {
        diag.over(
            parameter,
            "a catalog enum cannot have generic parameters: use concrete event types",
        );
    }
    if let Some(clause) = &item.generics.where_clause {
        diag.over(
            clause,
            "a catalog enum cannot have a `where` clause: remove it",
        );
    }
    if item.variants.is_empty() {
        diag.over(
            &item.ident,
            "a catalog needs at least one event: add a variant such as `OrderPlaced(OrderPlaced)`",
        );
    }
    if let Some(name) = &model.name
        && let Err(message) = catalog_name(&name.value())
    {
        diag.over(name, message);
    }
    let mut kept: Vec<Event> = Vec::new();
    for event in std::mem::take(&mut model.events) {
        let before = diag.count();
        against(&kept, &event, diag);
        wire(&kept, &event, diag);
        if diag.count() == before {
            kept.push(event);
        } else {
            model.is_partial = true;
        }
    }
    model.events = kept;
    model.item.generics.params.is_empty() && model.item.generics.where_clause.is_none()
}

/// Checks that a catalog's name is valid as a prefix of handler ids.
fn catalog_name(name: &str) -> Result<(), String> {
    let allowed = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.' | '-');
    if name.is_empty() || name.len() > 128 || !name.chars().all(allowed) {
        return Err(
            "a catalog name must be 1 to 128 bytes of letters, digits and `_ . -`, because it is used as a \
             prefix of handler ids".to_owned()
        );
    }
    Ok(())
}

/// Whether two variants are assumed to be compiled together. Variants with different `cfg`s may exclude each other.
fn may_meet(a: &Event, b: &Event) -> bool {
    let written = |event: &Event| {
        event
            .cfgs
            .iter()
            .map(|cfg| cfg.to_token_stream().to_string())
            .collect::<Vec<_>>()
    };
    a.cfgs.is_empty() || b.cfgs.is_empty() || written(a) == written(b)
}

fn against(earlier: &[Event], event: &Event, diag: &mut Diagnostics) {
    if event
        .ty
        .to_token_stream()
        .into_iter()
        .any(|tree| matches!(&tree, proc_macro2::TokenTree::Punct(p) if p.as_char() == '&'))
    {
        diag.over(
            &event.ty,
            "a catalog variant must own its event: write the event's type without `&`",
        );
    }
    if let Some(at) = crate::rewrite::find_impl(&event.ty) {
        diag.at(
            at,
            "a catalog variant cannot hold `impl Trait`: use the event's concrete type",
        );
    }
    let written = event.ty.to_token_stream().to_string();
    let others = || earlier.iter().filter(|other| may_meet(other, event));
    if let Some(other) = others().find(|other| other.ty.to_token_stream().to_string() == written) {
        let (written, name) = (written.replace(' ', ""), other.variant.unraw());
        diag.over(
            &event.ty,
            format!(
                "`{written}` is already in the catalog as the variant `{name}`: keep one variant per event"
            ),
        );
    }
    let method = method_of(&event.variant);
    if let Some(other) = others().find(|other| method_of(&other.variant) == method) {
        let message = format!(
            "`{}` and `{}` would both get a handler method named `{method}`: rename one of the two variants",
            other.variant, event.variant
        );
        diag.over(&event.variant, message);
    }
}

fn wire(earlier: &[Event], event: &Event, diag: &mut Diagnostics) {
    let Some(wire) = &event.wire else { return };
    let name = wire.value();
    if name.is_empty() || name.chars().any(char::is_control) || name.len() > 255 {
        diag.at(
            wire.span(),
            "the name in `#[wire(..)]` must be 1 to 255 bytes long and contain no control characters, as in `Order Placed`",
        );
    }
    let clash = |other: &&Event| {
        may_meet(other, event)
            && other
                .wire
                .as_ref()
                .is_some_and(|other| other.value() == name)
    };
    if let Some(other) = earlier.iter().find(clash) {
        let message = format!(
            "the wire name `{name}` is already used by `{}`: choose another one",
            other.variant
        );
        diag.at(wire.span(), message);
    }
}

/// Checks that the `prefix` argument is valid in a handler id.
pub(crate) fn prefix(prefix: &syn::LitStr, diag: &mut Diagnostics) {
    if let Err(message) = grammar::handler_id(&prefix.value()) {
        diag.over(prefix, message);
    }
}
