//! Parses the input of `#[derive(Event)]`: the Rust type and the arguments of its `#[event(..)]` attributes.

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::{
    Data, DeriveInput, Expr, ExprClosure, ExprPath, Ident, Index, Lit, LitStr, Member, Meta, Path,
};

use crate::args::{Arguments, Place};
use crate::diag::Diagnostics;
use crate::grammar::proposed_event_type;

/// The advice for a `priority` that is neither a field nor a function.
pub(crate) const FIXED_PRIORITY: &str =
    r#"for a fixed priority, write `priority = "high"`, `"normal"` or `"low"`"#;
const PRIORITIES: [&str; 3] = ["High", "Normal", "Low"];
use crate::krate;
use crate::value::{literal, text_of, ungrouped};

/// The parsed input of `#[derive(Event)]`.
pub(crate) struct Model {
    pub(crate) input: DeriveInput,
    pub(crate) event_type: Option<LitStr>,
    /// The previous names of the event type.
    pub(crate) formerly: Vec<LitStr>,
    pub(crate) key: Option<Key>,
    pub(crate) priority: Option<Priority>,
    pub(crate) tenant: Option<Key>,
    pub(crate) validate: Option<Path>,
    pub(crate) krate: TokenStream,
}

/// Where the priority comes from.
pub(crate) enum Priority {
    /// A variant of `relaybus::event::Priority`.
    Fixed(Ident),
    Computed(Key),
}

/// Where the ordering key, the tenant or the priority comes from.
pub(crate) enum Key {
    /// A field, or a field of a field.
    Field(Vec<Member>),
    /// The path of a function that takes the event.
    Function(ExprPath),
    /// A closure that takes the event.
    Closure(ExprClosure),
}

pub(crate) fn model(input: TokenStream, diag: &mut Diagnostics) -> Option<Model> {
    let input: DeriveInput = diag.ok(syn::parse2(input))?;
    let mut arguments = Arguments::default();
    for attr in input
        .attrs
        .iter()
        .filter(|attr| attr.path().is_ident("event"))
    {
        match &attr.meta {
            Meta::List(list) => arguments.read_more(list.tokens.clone(), Place::Event, diag),
            Meta::Path(_) | Meta::NameValue(_) => {
                diag.over(
                    attr,
                    format!("`event` takes arguments: write `{}`", proposal(&input)),
                );
                arguments.faulty = true;
            }
        }
    }
    let event_type = event_type(&input, &arguments, diag);
    let formerly = arguments.texts("formerly", diag);
    let tenant = arguments
        .expr("tenant")
        .and_then(|expr| key("tenant", expr, diag));
    let key = arguments
        .expr("key")
        .and_then(|expr| key("key", expr, diag));
    let priority = arguments
        .expr("priority")
        .and_then(|expr| priority(expr, diag));
    let mut scheduling = ["priority", "tenant"]
        .into_iter()
        .filter_map(|name| Some((name, arguments.expr(name)?)));
    if let (Some(_), Some((name, expr))) = (&key, scheduling.next()) {
        diag.over(
            expr,
            format!("`{name}` cannot be combined with `key`, because events with an ordering key run in commit order: remove one of the two"),
        );
    }
    let validate = arguments.path("validate", diag);
    let krate = krate::path(&arguments, diag);
    Some(Model {
        input,
        event_type,
        formerly,
        key,
        priority,
        tenant,
        validate,
        krate,
    })
}

fn event_type(
    input: &DeriveInput,
    arguments: &Arguments,
    diag: &mut Diagnostics,
) -> Option<LitStr> {
    for extra in arguments.positional.iter().skip(1) {
        diag.over(
            extra,
            "`#[event(..)]` accepts only one event type string: remove the others",
        );
    }
    let Some(first) = arguments.positional.first() else {
        if !arguments.faulty {
            let message = format!(
                "the event `{}` has no event type: add `{}`",
                input.ident,
                proposal(input)
            );
            diag.over(&input.ident, message);
        }
        return None;
    };
    let text = syn::parse2::<Expr>(first.clone())
        .ok()
        .and_then(|expr| text_of(&expr).cloned());
    if text.is_none() {
        diag.over(
            first,
            format!(
                "expected the event type as a string: write `{}`",
                proposal(input)
            ),
        );
    }
    text
}

fn proposal(input: &DeriveInput) -> String {
    format!(
        "#[event(\"{}\")]",
        proposed_event_type(&input.ident.to_string())
    )
}

fn priority(expr: &Expr, diag: &mut Diagnostics) -> Option<Priority> {
    if is_constant_priority(expr) {
        diag.over(
            expr,
            format!("this is not a valid `priority`: {FIXED_PRIORITY}"),
        );
        return None;
    }
    let Some(text) = text_of(expr) else {
        return key("priority", expr, diag).map(Priority::Computed);
    };
    let written = text.value();
    let variant = PRIORITIES
        .into_iter()
        .find(|name| name.eq_ignore_ascii_case(&written));
    if variant.is_none() {
        diag.over(
            expr,
            format!("`{written}` is not a priority: write `\"high\"`, `\"normal\"`, `\"low\"`, or a field's name without quotes"),
        );
    }
    variant.map(|name| Priority::Fixed(Ident::new(name, text.span())))
}

/// Whether the user meant `expr` as a constant, such as `Priority::High` or `-1`. `100` could name a tuple field.
fn is_constant_priority(expr: &Expr) -> bool {
    match ungrouped(expr) {
        Expr::Path(path) => {
            let last = path.path.segments.iter().skip(1).next_back();
            last.is_some_and(|last| PRIORITIES.iter().any(|name| last.ident == name))
        }
        Expr::Lit(_) => text_of(expr).is_none() && field_path(expr).is_none(),
        Expr::Unary(_) => true,
        _ => false,
    }
}

fn key(argument: &str, expr: &Expr, diag: &mut Diagnostics) -> Option<Key> {
    if let Some(fields) = field_path(expr) {
        return Some(Key::Field(fields));
    }
    match expr {
        Expr::Closure(closure) => return Some(Key::Closure(closure.clone())),
        Expr::Path(function) if !function.path.is_ident("self") => return Some(Key::Function(function.clone())),
        Expr::Field(_) if is_field_of_self(expr) => {
            let written = expr.to_token_stream().to_string().replace(' ', "");
            let field = written.trim_start_matches("self.");
            diag.over(expr, format!("the field name in `{argument}` must not start with `self.`: write `{argument} = {field}`"));
        }
        expr if text_of(expr).is_some() => {
            let name = text_of(expr).map(LitStr::value).unwrap_or_default();
            diag.over(expr, format!("the field name in `{argument}` must not be in quotes: write `{argument} = {name}`"));
        }
        expr => diag.over(
            expr,
            format!("`{argument}` must be a field (`order_id`, `customer.id`, `0`), a function (`Self::{argument}`) or a closure \
             (`|event| ..`)"),
        ),
    }
    None
}

fn is_field_of_self(expr: &Expr) -> bool {
    match ungrouped(expr) {
        Expr::Field(field) => is_field_of_self(&field.base),
        Expr::Path(path) => path.path.is_ident("self"),
        _ => false,
    }
}

/// Splits a field path such as `order_id`, `customer.id` or `0.1` into its fields. Returns `None` for other
/// expressions.
fn field_path(expr: &Expr) -> Option<Vec<Member>> {
    match ungrouped(expr) {
        Expr::Path(path)
            if path.qself.is_none()
                && !path.path.is_ident("self")
                && !path.path.is_ident("Self") =>
        {
            path.path
                .get_ident()
                .map(|ident| vec![Member::Named(ident.clone())])
        }
        Expr::Field(field) => {
            let mut members = field_path(&field.base)?;
            members.push(field.member.clone());
            Some(members)
        }
        expr => match literal(expr)? {
            Lit::Int(number) if number.suffix().is_empty() => {
                Some(vec![index(number.base10_digits(), number.span())?])
            }
            // The lexer reads the nested tuple field `0.1` as one float literal.
            Lit::Float(number) if number.suffix().is_empty() => number
                .to_string()
                .split('.')
                .map(|digits| index(digits, number.span()))
                .collect(),
            _ => None,
        },
    }
}

fn index(digits: &str, span: proc_macro2::Span) -> Option<Member> {
    digits
        .parse()
        .ok()
        .map(|index| Member::Unnamed(Index { index, span }))
}

pub(crate) fn is_enum(input: &DeriveInput) -> bool {
    matches!(input.data, Data::Enum(_))
}
