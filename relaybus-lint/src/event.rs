//! The findings of a scan.

use proc_macro2::TokenStream;

use crate::Path;
use crate::services::Service;

/// A function or method call that the lint found while scanning a function body.
#[derive(Clone, Debug)]
pub struct Event {
    /// The kind of call.
    pub what: What,
    /// The callee's name, as written in the source.
    pub name: String,
    /// The callee's full path, if it differs from `name`.
    pub full: Option<String>,
    /// The tokens that a diagnostic should point at.
    pub tokens: TokenStream,
    /// The transaction that contains the call, as an index into `Scan::regions`. `None` if the call is outside any
    /// transaction.
    pub region: Option<usize>,
}

impl Event {
    /// Formats the callee's name for a diagnostic: in backticks, followed by the full path if that differs.
    #[must_use]
    pub fn shown(&self) -> String {
        match &self.full {
            Some(full) => format!("`{}` (`{full}`)", self.name),
            None => format!("`{}`", self.name),
        }
    }
}

/// The kind of call that a scan found.
#[derive(Clone, Debug, PartialEq)]
pub enum What {
    /// A call to an external service.
    External(&'static Service),
    /// A call that publishes an event in its own transaction, such as `publish_detached`.
    Detached,
    /// A call to a function that may be defined in the same crate.
    Call(Call),
}

/// The target of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// A function, identified by its full path.
    Function(Path),
    /// A method: the full paths of the types that it may belong to, and the method's name.
    Method(Vec<Path>, String),
}

/// A part of a function body that runs inside a transaction.
#[derive(Clone, Debug)]
pub struct Region {
    /// How the transaction is opened.
    pub kind: RegionKind,
    /// The tokens that a diagnostic should point at.
    pub tokens: TokenStream,
}

/// How a function body opens a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegionKind {
    /// The closure passed to `.transaction(..)`.
    Closure,
    /// The code between `begin()` and the commit or rollback.
    ByHand,
    /// The whole function body runs in a transaction.
    Whole,
}
