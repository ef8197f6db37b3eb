//! Validates the entries of `handlers![..]`.

use quote::ToTokens;

use super::parse::Model;
use crate::diag::Diagnostics;

/// Reports and removes duplicate entries, and entries that name a method instead of its type.
pub(crate) fn model(model: &mut Model, diag: &mut Diagnostics) {
    model.handlers.retain(|listed| {
        let handler = &listed.item;
        let names: Vec<String> = handler.path.segments.iter().rev().take(2).map(|one| one.ident.to_string()).collect();
        let [method, owner] = &*names else { return true };
        let is_method = owner.starts_with(char::is_uppercase) && method.starts_with(char::is_lowercase);
        if is_method {
            diag.over(
                handler,
                format!("`{method}` is a method: list its type `{owner}` instead, which registers all of the type's \
                     consumers"),
            );
        }
        !is_method
    });
    let mut seen = Vec::new();
    model.handlers.retain(|listed| {
        let handler = &listed.item;
        let written = handler.to_token_stream().to_string();
        let identity = listed.identity(handler);
        let repeated = seen.contains(&identity);
        if repeated {
            diag.over(
                handler,
                format!("`{}` is listed twice: keep one", written.replace(' ', "")),
            );
        }
        seen.push(identity);
        !repeated
    });
}
