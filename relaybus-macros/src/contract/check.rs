//! Validates the lists in `module!`. Checks that need type information run later, in generated constants.

use quote::ToTokens;

use super::parse::Model;
use crate::diag::Diagnostics;
use crate::listed::Listed;

/// Reports and removes duplicate handlers, catalogs and events.
pub(crate) fn model(model: &mut Model, diag: &mut Diagnostics) {
    once(&mut model.handlers, "handler", diag);
    for parts in [&mut model.consumes, &mut model.produces] {
        let mut seen: Vec<String> = Vec::new();
        parts.retain(|listed| {
            let part = &listed.item;
            let written = written(&part.catalog);
            let identity = listed.identity(&part.catalog);
            let repeated = seen.contains(&identity);
            if repeated {
                diag.over(
                    &part.catalog,
                    format!("`{written}` is listed twice: merge the two entries for this catalog into one"),
                );
            }
            seen.push(identity);
            !repeated
        });
        for part in parts {
            if let Some(only) = &mut part.item.only {
                once(only, "event", diag);
            }
        }
    }
}

fn once<T: ToTokens>(items: &mut Vec<Listed<T>>, what: &str, diag: &mut Diagnostics) {
    let mut seen: Vec<String> = Vec::new();
    items.retain(|listed| {
        let item = &listed.item;
        let written = written(item);
        let identity = listed.identity(item);
        let repeated = seen.contains(&identity);
        if repeated {
            diag.over(
                item,
                format!("{what} `{written}` is listed twice: keep one"),
            );
        }
        seen.push(identity);
        !repeated
    });
}

fn written(tokens: &impl ToTokens) -> String {
    tokens.to_token_stream().to_string().replace(' ', "")
}
