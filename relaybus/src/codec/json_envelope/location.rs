//! Where a value is: at a path of the body, or in a header.

/// The location of an event field in a broker message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A dot-separated path in the JSON body.
    Body(String),
    /// The name of a message header.
    Header(String),
}

/// Returns a location in the JSON body. `path` is a dot-separated list of field names, such as `meta.correlationId`. A
/// number selects an array element, as in `messageType.0`.
pub fn body(path: impl Into<String>) -> Location {
    Location::Body(path.into())
}

/// Returns the location of the message header `name`.
pub fn header(name: impl Into<String>) -> Location {
    Location::Header(name.into())
}
