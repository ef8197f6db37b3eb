//! Placeholders that make `#[catalog(schema)]` fail with a helpful error when the `schema` feature is disabled.

use super::{Catalog, MemberOf};

/// A trait that no type implements. It makes `#[catalog(schema)]` fail to compile with an error that names the missing
/// `schema` feature.
#[diagnostic::on_unimplemented(
    message = "`#[catalog(schema)]` needs the feature `schema` of relaybus",
    label = "asks for JSON schemas",
    note = "enable it with `features = [\"schema\"]` on the relaybus dependency, or remove `schema` from \
         `#[catalog(..)]`"
)]
pub trait NeedsFeature {}

/// A placeholder for the real `DescribedCatalog` trait, which needs the `schema` Cargo feature. Implementing the
/// placeholder causes a compile error that says to enable the feature.
pub trait DescribedCatalog: Catalog + NeedsFeature {
    /// A placeholder for the JSON schemas of the catalog's events.
    const SCHEMAS: &'static [EventSchema];
}

/// An empty placeholder for an event's JSON schema, used when the `schema` Cargo feature is disabled.
#[derive(Clone, Copy, Debug)]
pub struct EventSchema(());

impl EventSchema {
    /// Returns an empty placeholder for the JSON schema of `E`, because the `schema` Cargo feature is disabled. Used by
    /// generated code.
    #[must_use]
    pub const fn of<C, E: MemberOf<C>>() -> Self {
        Self(())
    }
}
