//! Generates the implementation of `Event`.

use proc_macro2::{Delimiter, Group, Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Data, Generics, Member, parse_quote};

use super::parse::{Key, Model, Priority};
use crate::krate;

/// ```text
/// impl Event for OrderPlaced {
///     const TYPE: EventType = EventType::from_static("order.placed.v1");
///     const KEY: Option<&'static str> = Some("order_id");
///     fn ordering_key(&self) -> Result<Option<OrderingKey>> { key_of(&self.order_id) }
///     fn validate(&self) -> Result<(), BoxError> { validated(check_order(self)) }
/// }
/// ```
pub(crate) fn implementation(model: &Model) -> TokenStream {
    let event_type = &model.event_type;
    let formerly = (!model.formerly.is_empty()).then(|| {
        let names = &model.formerly;
        quote! {
            const FORMERLY: &'static [__relaybus::EventType] = &[#(__relaybus::EventType::from_static(#names)),*];
        }
    });
    let key = model.key.as_ref().map(ordering_key);
    let scheduling = scheduling(model);
    let validate = model.validate.as_ref().map(|function| {
        let (applied, _) = applied(function);
        let call = quote!(__relaybus::validated(#applied));
        quote! {
            fn validate(&self) -> __relaybus::Outcome<(), __relaybus::BoxError> {
                #call
            }
        }
    });
    implement(
        model,
        &quote! {
            const TYPE: __relaybus::EventType = __relaybus::EventType::from_static(#event_type);
            #formerly
            #key
            #scheduling
            #validate
        },
    )
}

/// Generates a stub implementation after an error, to avoid follow-up errors.
pub(crate) fn inert(model: &Model) -> TokenStream {
    // A union or a borrowing type cannot be deserialized, so the stub would cause another error.
    let union = matches!(model.input.data, Data::Union(_));
    if union || model.input.generics.lifetimes().next().is_some() {
        return TokenStream::new();
    }
    implement(
        model,
        &quote! {
            const TYPE: __relaybus::EventType = __relaybus::EventType::from_static("invalid");
        },
    )
}

fn implement(model: &Model, items: &TokenStream) -> TokenStream {
    let name = &model.input.ident;
    let generics = bounded(&model.input.generics);
    let (impl_generics, type_generics, where_clause) = generics.split_for_impl();
    krate::in_const(
        &model.krate,
        &[],
        &quote! {
            #[automatically_derived]
            impl #impl_generics __relaybus::Event for #name #type_generics #where_clause {
                #items
            }
        },
    )
}

/// Adds the serde and thread-safety bounds that `Event` requires to each type parameter.
fn bounded(generics: &Generics) -> Generics {
    let mut generics = generics.clone();
    let parameters: Vec<_> = generics
        .type_params()
        .map(|parameter| parameter.ident.clone())
        .collect();
    if !parameters.is_empty() {
        let clause = generics.make_where_clause();
        for parameter in parameters {
            clause.predicates.push(parse_quote! {
                #parameter: __relaybus::serde::Serialize + __relaybus::serde::de::DeserializeOwned
                    + __relaybus::Send + __relaybus::Sync + 'static
            });
        }
    }
    generics
}

fn scheduling(model: &Model) -> Option<TokenStream> {
    let priority = match (&model.priority, &model.tenant) {
        (None, None) => return None,
        (None, Some(_)) => quote!(__relaybus::Priority::Normal),
        (Some(Priority::Fixed(variant)), _) => quote!(__relaybus::Priority::#variant),
        (Some(Priority::Computed(source)), _) => value_of(source).0,
    };
    let tenant = model.tenant.as_ref().map(|source| {
        let (value, at) = value_of(source);
        let value = quote_spanned!(at=> &#value);
        quote!(.tenant(#value))
    });
    Some(quote! {
        const SCHEDULED: __relaybus::bool = true;
        fn scheduling(&self) -> __relaybus::Scheduling {
            __relaybus::Scheduling::new(#priority) #tenant
        }
    })
}

fn value_of(source: &Key) -> (TokenStream, Span) {
    match source {
        Key::Field(fields) => field(fields),
        Key::Function(function) => applied(function),
        Key::Closure(closure) => applied(closure),
    }
}

fn ordering_key(key: &Key) -> TokenStream {
    let (value, at) = value_of(key);
    let call = {
        let value = quote_spanned!(at=> &#value);
        quote!(__relaybus::key_of(#value))
    };
    let written = written(key);
    quote! {
        const KEY: __relaybus::Option<&'static __relaybus::str> = __relaybus::Option::Some(#written);
        fn ordering_key(&self) -> __relaybus::Result<__relaybus::Option<__relaybus::OrderingKey>> {
            #call
        }
    }
}

/// Returns the key expression as a string. Optional spaces are removed, because they vary between compiler versions.
fn written(key: &Key) -> String {
    let tokens = match key {
        Key::Field(fields) => quote!(#(#fields).*),
        Key::Function(function) => function.to_token_stream(),
        Key::Closure(closure) => closure.to_token_stream(),
    };
    let mut written = String::new();
    for part in tokens.to_string().split_whitespace() {
        let is_word = |letter: char| letter.is_alphanumeric() || letter == '_';
        if written.ends_with(is_word) && part.starts_with(is_word) {
            written.push(' ');
        }
        written.push_str(part);
    }
    written
}

/// Generates `self.customer.id` from `customer.id`, with spans that make type errors point at the user's argument.
fn field(fields: &[Member]) -> (TokenStream, Span) {
    let at = located(fields.first().map_or_else(Span::call_site, Spanned::span));
    let fields = fields.iter().cloned().map(|mut field| {
        match &mut field {
            Member::Named(name) => name.set_span(located(name.span())),
            Member::Unnamed(index) => index.span = located(index.span),
        }
        field
    });
    (quote_spanned!(at=> self #(.#fields)*), at)
}

/// Generates `apply(self, function)`, with spans that make a wrong signature's error point at the user's argument.
fn applied(function: &impl ToTokens) -> (TokenStream, Span) {
    let function = function.to_token_stream();
    let mut spans = function
        .clone()
        .into_iter()
        .map(|tree| located(tree.span()));
    let first = spans.next().unwrap_or_else(Span::call_site);
    let this = quote_spanned!(first=> self);
    let mut arguments = Group::new(Delimiter::Parenthesis, quote!(#this, #function));
    arguments.set_span(spans.last().unwrap_or(first));
    (quote_spanned!(first=> __relaybus::apply #arguments), first)
}

/// Returns a span that points at the user's code but resolves names at the call site. If the user's tokens come from
/// `macro_rules!`, hygiene would otherwise keep the generated `self` from resolving.
fn located(span: Span) -> Span {
    Span::call_site().located_at(span)
}
