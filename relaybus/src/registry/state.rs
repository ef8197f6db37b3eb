//! Shared application state, which handlers request by type.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use crate::error::{Error, Result};

/// A handler argument that gives access to shared application state, as in `mailer: State<Mailer>`.
///
/// Register the value with the builder's `provide` method. The bus itself is always available as `State<RelayBus>`.
///
/// For a trait object, as in `State<dyn Mailer>`, call `.provide_shared::<dyn Mailer>(Arc::new(smtp))`. The trait needs
/// `Send` and `Sync` as supertraits.
#[derive(Debug)]
pub struct State<T: ?Sized>(pub Arc<T>);

impl<T: ?Sized> Clone for State<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: ?Sized> Deref for State<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// The values that were registered with the builder's `provide` method, one per type.
#[derive(Clone, Default)]
pub struct States(HashMap<TypeId, Arc<dyn Any + Send + Sync>>);

impl States {
    pub(crate) fn insert<T: ?Sized + Send + Sync + 'static>(&mut self, value: Arc<T>) -> bool {
        self.0.insert(TypeId::of::<T>(), Arc::new(value)).is_none()
    }

    /// Counts `T` as provided: it will be when handlers run.
    pub(crate) fn promise<T: ?Sized + Send + Sync + 'static>(&mut self) {
        self.0.insert(TypeId::of::<T>(), Arc::new(()));
    }

    pub(crate) fn has(&self, id: TypeId) -> bool {
        self.0.contains_key(&id)
    }

    pub(crate) fn required<T: ?Sized + 'static>(&self) -> Result<&Arc<T>> {
        self.shared().ok_or_else(|| {
            Error::configuration(format!(
                "no value of type `{}` was provided: call `.provide(..)` on the bus's builder",
                std::any::type_name::<T>()
            ))
        })
    }

    /// Each entry holds an `Arc<T>`, because `Any` cannot be downcast to a trait object.
    pub(crate) fn shared<T: ?Sized + 'static>(&self) -> Option<&Arc<T>> {
        self.0.get(&TypeId::of::<T>())?.downcast_ref()
    }
}

impl fmt::Debug for States {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "States({})", self.0.len())
    }
}
