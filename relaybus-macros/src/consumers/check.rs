//! Validates a `#[consumers]` impl block and its methods.

use std::collections::btree_map::{BTreeMap, Entry};

use proc_macro2::Span;
use quote::quote;
use syn::{ReceiverKind, Type};

use super::parse::{Method, Model};
use crate::consumer::check::signature;
use crate::diag::Diagnostics;
use crate::rewrite::ungrouped;

pub(crate) fn model(model: &Model, diag: &mut Diagnostics) {
    let block = &model.block;
    if let Some((name, _)) = &block.trait_ {
        diag.over(name, "`#[consumers]` without a catalog cannot be placed on a trait implementation: for a catalog's handler \
             trait, name the catalog, as in `#[consumers(OrderEvents)]`; otherwise, move the methods to an inherent impl block");
    }
    for parameter in &block.generics.params {
        diag.over(
            parameter,
            "a `#[consumers]` block cannot be generic, because the bus looks up the instance by its type: use \
             concrete types",
        );
    }
    if !matches!(ungrouped(&block.self_ty), Type::Path(_)) {
        diag.over(
            &block.self_ty,
            "`#[consumers]` must be placed on an impl block for a struct or an enum",
        );
    }
    if model.methods.is_empty() && block.trait_.is_none() {
        diag.at(
            Span::call_site(),
            "this block has no consumer methods: add `#[consumer(OrderPlaced)]` to a method",
        );
    }
    for method in &model.methods {
        receiver(method, diag);
        signature(&method.function.signature, diag);
    }
    distinct_ids(&model.methods, diag);
}

/// Reports duplicate handler ids. Methods with different `cfg` attributes may exclude each other, so their ids are
/// compared only when the bus is built.
fn distinct_ids(methods: &[Method], diag: &mut Diagnostics) {
    let mut owners = BTreeMap::new();
    for method in methods {
        let Some(id) = &method.settings.id else {
            continue;
        };
        let (name, cfgs) = (&method.function.signature.ident, method.function.cfgs());
        match owners.entry((id.value(), quote!(#(#cfgs)*).to_string())) {
            Entry::Vacant(entry) => {
                entry.insert(name);
            }
            Entry::Occupied(first) => diag.over(
                id,
                format!(
                    "the method `{}` already has the id `{}`: give `{name}` its own id, or handle several events in one method \
                     that takes a catalog",
                    first.get(),
                    id.value()
                ),
            ),
        }
    }
}

fn receiver(method: &Method, diag: &mut Diagnostics) {
    let signature = &method.function.signature;
    let Some(receiver) = signature.receiver() else {
        diag.over(
            &signature.ident,
            "a consumer in a `#[consumers]` block must take `&self`: add `&self` as the first parameter, or move the function out of the block",
        );
        return;
    };
    match &receiver.kind {
        ReceiverKind::Reference(_, _, None) => {}
        ReceiverKind::Reference(_, _, Some(_)) => diag.over(
            receiver,
            "a consumer must take `&self`, because the bus may call it concurrently on one shared instance of the type: put mutable state \
             behind a lock",
        ),
        _ => diag.over(receiver, "a consumer must take `&self`, because the bus may call it concurrently on one shared instance of the type"),
    }
}
