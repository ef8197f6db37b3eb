//! The return types that handlers can have.

use std::future::Future;

use futures_util::future::BoxFuture;

use crate::error::{BoxError, Error, Result};

/// A type that a handler can return: `()`, or `Result<(), E>` with any error type.
#[diagnostic::on_unimplemented(
    message = "a consumer cannot return `{Self}`",
    label = "a consumer must return `()` or `Result<(), E>`",
    note = "the `E` in `Result<(), E>` can be your own error type, `relaybus::Error`, `anyhow::Error`, `relaybus::BoxError` or a string"
)]
pub trait HandlerOutput {
    /// Converts the handler's return value to the result of the attempt.
    ///
    /// # Errors
    /// Returns the handler's error.
    fn into_result(self) -> Result<()>;
}

impl HandlerOutput for () {
    fn into_result(self) -> Result<()> {
        Ok(())
    }
}

impl<E: HandlerError> HandlerOutput for std::result::Result<(), E> {
    fn into_result(self) -> Result<()> {
        self.map_err(|error| Error::of_handler(error.into_box()))
    }
}

/// An error type that a handler can return. It is implemented for every type that converts into a [`BoxError`].
#[diagnostic::on_unimplemented(
    message = "a consumer cannot use `{Self}` as its error type",
    label = "unsupported error type",
    note = "a consumer's error type must implement `std::error::Error`, `Send` and `Sync`, or be a string, a `relaybus::BoxError` or an `anyhow::Error`",
    note = "`Box<dyn Error>` is not `Send` or `Sync`: replace it with `relaybus::BoxError`",
    note = "if the type belongs to another crate, return a `String`, as in `.map_err(|error| format!(\"{{error:?}}\"))`"
)]
pub trait HandlerError {
    /// Converts the error into a [`BoxError`].
    fn into_box(self) -> BoxError;
}

#[diagnostic::do_not_recommend]
impl<E: Into<BoxError>> HandlerError for E {
    fn into_box(self) -> BoxError {
        self.into()
    }
}

/// Boxes a handler's future. Generated code passes the handler's return type as `R`, so that the compiler reports an
/// unsupported type at the handler's signature.
pub fn boxed<'p, R, F>(future: F) -> BoxFuture<'p, Result<()>>
where
    R: HandlerOutput,
    F: Future<Output = R> + Send + 'p,
{
    Box::pin(async move { future.await.into_result() })
}
