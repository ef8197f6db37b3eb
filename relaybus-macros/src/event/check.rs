//! Validates the parsed input of `#[derive(Event)]`.

use quote::ToTokens;
use syn::{Attribute, Data, DeriveInput, Fields, Member};

use super::parse::{FIXED_PRIORITY, Key, Model, Priority, is_enum};
use crate::diag::Diagnostics;
use crate::grammar::{self, nearest};

pub(crate) fn model(model: &Model, diag: &mut Diagnostics) {
    owned_data(&model.input, diag);
    no_inner_attributes(&model.input, diag);
    if let Some(text) = &model.event_type
        && let Err(message) = grammar::event_type(&text.value())
    {
        diag.over(text, message);
    }
    former_types(model, diag);
    let priority = match &model.priority {
        Some(Priority::Computed(source)) => Some(source),
        Some(Priority::Fixed(_)) | None => None,
    };
    for (argument, source) in [
        ("key", model.key.as_ref()),
        ("priority", priority),
        ("tenant", model.tenant.as_ref()),
    ] {
        match source {
            Some(Key::Field(fields)) => {
                if let Some(first) = fields.first() {
                    key_field(&model.input, argument, first, diag);
                }
            }
            Some(Key::Closure(closure)) if closure.inputs.len() != 1 => diag.over(
                closure,
                format!("the closure in `{argument}` must take the event as its only parameter: write `{argument} = |event| ..`"),
            ),
            _ => {}
        }
    }
}

/// Checks that the names in `formerly` are valid event types, and differ from each other and from the current type.
fn former_types(model: &Model, diag: &mut Diagnostics) {
    for (index, former) in model.formerly.iter().enumerate() {
        let name = former.value();
        if let Err(message) = grammar::event_type(&name) {
            diag.over(former, message);
        } else if model
            .event_type
            .as_ref()
            .is_some_and(|now| now.value() == name)
        {
            diag.over(
                former,
                format!(
                    "`{name}` is this event's current type: remove it from `formerly`, which must list only the event's previous types"
                ),
            );
        } else if model.formerly[..index]
            .iter()
            .any(|other| other.value() == name)
        {
            diag.over(former, format!("`{name}` is given twice: keep one"));
        }
    }
}

/// Rejects unions and lifetime parameters. An event outlives its publisher, so it cannot borrow data.
fn owned_data(input: &DeriveInput, diag: &mut Diagnostics) {
    for lifetime in input.generics.lifetimes() {
        diag.over(
            lifetime,
            "an event must own its data and cannot have lifetime parameters: use `String` for `&str`, \
             `Vec<T>` for `&[T]`, or `Cow<'static, str>`",
        );
    }
    if let Data::Union(union) = &input.data {
        diag.over(union.union_token, "an event must be a struct or an enum");
    }
}

/// Rejects `#[event(..)]` on a field or variant, where it would otherwise be silently ignored.
fn no_inner_attributes(input: &DeriveInput, diag: &mut Diagnostics) {
    let mut check = |attrs: &[Attribute], instead: &str| {
        for attr in attrs.iter().filter(|attr| attr.path().is_ident("event")) {
            diag.over(
                attr,
                format!("`#[event]` cannot be placed on a field or a variant: write `#[event(\"..\", {instead})]` on the struct or enum itself"),
            );
        }
    };
    let check_fields = |fields: &Fields, check: &mut dyn FnMut(&[Attribute], &str)| {
        for (index, field) in fields.iter().enumerate() {
            let name = field
                .ident
                .as_ref()
                .map_or_else(|| index.to_string(), ToString::to_string);
            check(&field.attrs, &format!("key = {name}"));
        }
    };
    match &input.data {
        Data::Struct(data) => check_fields(&data.fields, &mut check),
        Data::Enum(data) => {
            for variant in &data.variants {
                check(&variant.attrs, "key = Self::key");
                check_fields(&variant.fields, &mut |attrs, _| {
                    check(attrs, "key = Self::key")
                });
            }
        }
        Data::Union(_) => {}
    }
}

fn key_field(input: &DeriveInput, argument: &str, first: &Member, diag: &mut Diagnostics) {
    let written = first.to_token_stream().to_string();
    let event = &input.ident;
    let fixed: String = match argument {
        "priority" => format!("{FIXED_PRIORITY}; otherwise, "),
        _ => String::new(),
    };
    if is_enum(input) {
        let function = as_function(argument, first);
        let value = if argument == "key" {
            "ordering key"
        } else {
            argument
        };
        let what = format!(
            "is an enum, so its {value} cannot be a field: {fixed}name a function that returns the {argument}, such as"
        );
        let message = format!("`{event}` {what} `{argument} = Self::{function}`");
        diag.over(first, message);
        return;
    }
    let names = field_names(input);
    if names.contains(&written) {
        return;
    }
    let hint = match nearest(&written, names.iter().map(String::as_str)) {
        Some(meant) => format!("did you mean `{meant}`?"),
        None => {
            let names: Vec<_> = names.iter().map(|name| format!("`{name}`")).collect();
            let names = if names.is_empty() {
                "none".to_owned()
            } else {
                names.join(", ")
            };
            format!(
                "its fields are: {names}; to compute the {argument} with a function instead, write the function's path, such as `Self::{function}` for a method or `self::{function}` for a free function",
                function = as_function(argument, first)
            )
        }
    };
    diag.over(
        first,
        format!("`{event}` has no field `{written}`: {fixed}{hint}"),
    );
}

/// Returns the function name to suggest when `field` is not a field of the event.
fn as_function(argument: &str, field: &Member) -> String {
    match field {
        Member::Named(name) => name.to_string(),
        Member::Unnamed(_) => argument.to_owned(),
    }
}

fn field_names(input: &DeriveInput) -> Vec<String> {
    match &input.data {
        Data::Struct(data) => data
            .fields
            .members()
            .map(|member| member.to_token_stream().to_string())
            .collect(),
        Data::Enum(_) | Data::Union(_) => Vec::new(),
    }
}
