//! Validates the signature of a `#[consumer]` function.

use syn::{FnArg, GenericParam, Signature, Type};

use super::parse::{Function, is_consumer};
use crate::diag::Diagnostics;
use crate::rewrite::{find_impl, ungrouped};

/// Validates a free function, and returns whether items can be generated next to it. They cannot if it is really a
/// method, or if a second `#[consumer]` would generate the same items.
pub(crate) fn function(function: &Function, diag: &mut Diagnostics) -> bool {
    let second = function.attrs.iter().find(|attr| is_consumer(attr));
    if let Some(second) = second {
        diag.over(
            second,
            "a function can have only one `#[consumer]` attribute: write a second function for the other event",
        );
    }
    let receiver = function.signature.receiver();
    if let Some(receiver) = receiver {
        diag.over(
            receiver,
            "`#[consumer]` on a method needs `#[consumers]` on the impl block: add it there, and keep \
             `#[consumer(..)]` here",
        );
    }
    signature(&function.signature, diag);
    receiver.is_none() && second.is_none()
}

/// Checks the rules that apply to both functions and methods.
pub(crate) fn signature(signature: &Signature, diag: &mut Diagnostics) {
    if signature.asyncness.is_none() {
        diag.over(
            signature.fn_token,
            format!(
                "a consumer must be an async function: {}",
                make_async(signature)
            ),
        );
    }
    if !matches!(signature.safety, syn::Safety::Default) {
        diag.over(
            &signature.safety,
            "a consumer cannot be `unsafe`, because the bus calls it from safe code: remove `unsafe`",
        );
    }
    for parameter in &signature.generics.params {
        if !matches!(parameter, GenericParam::Lifetime(_)) {
            diag.over(
                parameter,
                "a consumer cannot be generic, because the bus cannot choose its type parameters: use concrete types",
            );
        }
    }
    for input in &signature.inputs {
        if let FnArg::Typed(input) = input {
            argument(&input.ty, diag);
        }
    }
    // A non-async function that returns `impl Future` was already reported above.
    if signature.asyncness.is_some()
        && let syn::ReturnType::Type(_, output) = &signature.output
        && let Some(at) = find_impl(output)
    {
        diag.at(
            at,
            "a consumer must return `()` or `Result<(), E>`: replace `impl` with a concrete type",
        );
    }
}

/// The advice for a function that lacks `async`.
pub(crate) fn make_async(signature: &Signature) -> String {
    let output = match find_impl(&signature.output) {
        Some(_) => ", and return the future's output instead of the future",
        None => "",
    };
    format!("write `async fn {}`{output}", signature.ident)
}

fn argument(ty: &Type, diag: &mut Diagnostics) {
    if let Some(at) = find_impl(ty) {
        diag.at(
            at,
            "a consumer's parameter cannot be `impl Trait`, because the bus uses the parameter's type to decide which value to pass: replace `impl` with a concrete type",
        );
    }
    if let Type::Reference(reference) = ungrouped(ty)
        && let Some(lifetime) = &reference.lifetime
        && lifetime.ident == "static"
    {
        diag.over(
            lifetime,
            "a consumer cannot take a `'static` reference, because its arguments are borrowed only for one call: remove `'static`",
        );
    }
}
