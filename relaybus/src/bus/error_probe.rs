//! Selects how a `#[transaction]` function recognizes a serialization failure in its error type.
//!
//! A blanket implementation of [`IsSerializationFailure`] would conflict with applications' own implementations.
//! Instead, each probe dereferences to the next, and the compiler calls the first `classifier` whose bounds hold.

use std::error::Error;
use std::marker::PhantomData;
use std::ops::Deref;

use super::transaction::{IsSerializationFailure, caused_by_conflict, is_conflict};
use crate::store::AnyStore;

/// Returns whether an error is a serialization failure.
pub(super) type Classifier<E> = fn(&E, &AnyStore) -> bool;

/// Finds the classifier for the return type `R`. Used by generated code.
#[derive(Debug)]
pub struct ErrorProbe<R, const STEP: u8 = 0>(PhantomData<fn() -> R>);

impl<R> ErrorProbe<R> {
    /// The first probe.
    pub const FIRST: Self = Self(PhantomData);
}

impl<T, E: IsSerializationFailure> ErrorProbe<Result<T, E>, 0> {
    /// Uses the type's own implementation.
    pub fn classifier(&self) -> Classifier<E> {
        is_conflict
    }
}

impl<T, E: Error + 'static> ErrorProbe<Result<T, E>, 1> {
    /// Searches a standard error.
    pub fn classifier(&self) -> Classifier<E> {
        |error, store| caused_by_conflict(error, store)
    }
}

impl<T, E: AsRef<dyn Error + Send + Sync>> ErrorProbe<Result<T, E>, 2> {
    /// Searches the error inside a wrapper such as `anyhow::Error`.
    pub fn classifier(&self) -> Classifier<E> {
        |error, store| caused_by_conflict(error.as_ref(), store)
    }
}

impl<R> ErrorProbe<R, 3> {
    /// Makes the compiler report the missing implementation.
    pub fn classifier<E: IsSerializationFailure>(&self) -> Classifier<E> {
        is_conflict
    }
}

macro_rules! fall_back {
    ($($step:literal => $next:literal),*) => {$(
        impl<R> Deref for ErrorProbe<R, $step> {
            type Target = ErrorProbe<R, $next>;

            fn deref(&self) -> &Self::Target {
                &ErrorProbe(PhantomData)
            }
        }
    )*};
}
fall_back!(0 => 1, 1 => 2, 2 => 3);
