//! Validates the signature of a `#[transaction]` function.

use syn::{FnArg, PatType, ReceiverKind, Signature, Type};

use super::parse::{Model, is_transaction};
use crate::consumer::check::make_async;
use crate::diag::Diagnostics;
use crate::rewrite::{find_impl, ungrouped};

/// The transaction handle parameter, `#pattern: &mut #ty`, and the function's return type.
pub(crate) struct Handle<'m> {
    pub(crate) argument: &'m PatType,
    pub(crate) ty: &'m Type,
    pub(crate) output: &'m Type,
}

/// Validates the function. Returns its handle parameter and return type if there were no errors.
pub(crate) fn model<'m>(model: &'m Model, diag: &mut Diagnostics) -> Option<Handle<'m>> {
    let before = diag.count();
    let signature = &model.function.signature;
    if let Some(second) = model
        .function
        .attrs
        .iter()
        .find(|attr| is_transaction(attr))
    {
        diag.over(
            second,
            "a function can have only one `#[transaction]` attribute: remove the others",
        );
    }
    if signature.asyncness.is_none() {
        let message = format!(
            "a `#[transaction]` function must be async: {}",
            make_async(signature)
        );
        diag.over(signature.fn_token, message);
    }
    if !matches!(signature.safety, syn::Safety::Default) {
        diag.over(
            &signature.safety,
            "a `#[transaction]` function cannot be `unsafe`, because its body runs in a closure: remove `unsafe`",
        );
    }
    let handle = handle(signature, diag);
    let output = output(signature, diag);
    if model.attempts != Some(1) && handle.is_some() {
        reruns(signature, diag);
    }
    let (argument, ty) = handle?;
    (diag.count() == before).then_some(Handle {
        argument,
        ty,
        output: output?,
    })
}

fn handle<'s>(signature: &'s Signature, diag: &mut Diagnostics) -> Option<(&'s PatType, &'s Type)> {
    let first = signature.inputs.iter().find_map(|input| match input {
        FnArg::Typed(argument) => Some(argument),
        FnArg::Receiver(_) => None,
    });
    let expected =
        "write `tx: &mut PgConnection`, using your store's transaction or connection type";
    let Some(argument) = first else {
        diag.over(
            &signature.ident,
            format!("the first parameter of a `#[transaction]` function must be the transaction handle: {expected}"),
        );
        return None;
    };
    let Type::Reference(reference) = ungrouped(&argument.ty) else {
        diag.over(
            &argument.ty,
            format!("the first parameter of a `#[transaction]` function must be the transaction handle: {expected}"),
        );
        return None;
    };
    if reference.mutability.is_none() {
        diag.over(
            reference,
            format!("the first parameter must be the transaction handle, as a `&mut` reference: {expected}"),
        );
        return None;
    }
    if let Some(lifetime) = &reference.lifetime {
        diag.over(
            lifetime,
            "the transaction handle cannot have an explicit lifetime: remove the lifetime",
        );
        return None;
    }
    if let Some(at) = find_impl(&reference.elem) {
        diag.at(at, "the transaction handle needs a concrete type, which determines the transaction to open: replace \
             `impl` with that type");
        return None;
    }
    Some((argument, &reference.elem))
}

fn output<'s>(signature: &'s Signature, diag: &mut Diagnostics) -> Option<&'s Type> {
    let message = "a `#[transaction]` function must return a `Result`, because it commits on `Ok` and rolls back on `Err`";
    let syn::ReturnType::Type(_, output) = &signature.output else {
        diag.over(&signature.ident, message);
        return None;
    };
    if is_no_result(output) {
        diag.over(output, message);
        return None;
    }
    if let Some(at) = find_impl(output) {
        diag.at(
            at,
            "a `#[transaction]` function must return a `Result`: replace `impl` with a concrete type",
        );
        return None;
    }
    Some(output)
}

/// Whether a type is obviously not a `Result`. Other types may be aliases, so the compiler checks them.
fn is_no_result(ty: &Type) -> bool {
    const KNOWN: &[&str] = &[
        "bool", "char", "u8", "u16", "u32", "u64", "u128", "usize", "i8", "i16", "i32", "i64",
        "i128", "isize", "f32", "f64", "String", "Option", "Vec",
    ];
    match ungrouped(ty) {
        Type::Path(path) => path
            .path
            .segments
            .last()
            .is_some_and(|last| KNOWN.iter().any(|known| last.ident == known)),
        Type::Tuple(_) | Type::Reference(_) | Type::Array(_) | Type::Never(_) => true,
        _ => false,
    }
}

/// Rejects `&mut` parameters in a transaction that may be retried, because a rollback does not undo changes to them.
fn reruns(signature: &Signature, diag: &mut Diagnostics) {
    let fix = "a transaction at this isolation level may be retried, and a rollback does not undo changes made through this `&mut` parameter";
    let mut is_handle = true;
    for input in &signature.inputs {
        match input {
            FnArg::Receiver(receiver) => {
                if matches!(receiver.kind, ReceiverKind::Reference(_, _, Some(_))) {
                    diag.over(
                        receiver,
                        format!(
                            "{fix}: take `&self` instead, or disable retries with `attempts = 1`"
                        ),
                    );
                }
            }
            FnArg::Typed(_) if is_handle => is_handle = false,
            FnArg::Typed(argument) => {
                if let Type::Reference(reference) = ungrouped(&argument.ty)
                    && reference.mutability.is_some()
                {
                    diag.over(
                        &argument.ty,
                        format!("{fix}: take the parameter by `&` or by value, or disable retries with `attempts = 1`"),
                    );
                }
            }
        }
    }
}
