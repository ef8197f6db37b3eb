//! Counts the buses that use a store, so that only the last one closes it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// A reference count of the buses that use a store or its clones. The last bus to stop closes the store.
///
/// If your store can be cloned, create its parts with [`Parts::shared`](super::Parts::shared).
#[derive(Clone, Debug, Default)]
pub struct Share(Arc<AtomicUsize>);

/// A bus among those that work with its store.
#[derive(Debug)]
pub(crate) struct Sharer {
    share: Share,
    /// Whether nobody else was left when it left.
    left: OnceLock<bool>,
}

impl Sharer {
    /// One more. Who has no share works alone.
    pub(crate) fn join(share: Option<&Share>) -> Self {
        let share = share.cloned().unwrap_or_default();
        share.0.fetch_add(1, Ordering::AcqRel);
        Self {
            share,
            left: OnceLock::new(),
        }
    }

    /// It works with the store no more. Whether it was the last one, however often it is asked.
    pub(crate) fn leave(&self) -> bool {
        *self
            .left
            .get_or_init(|| self.share.0.fetch_sub(1, Ordering::AcqRel) == 1)
    }
}

impl Drop for Sharer {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_user_of_a_shared_store_closes_it() {
        let share = Share::default();
        let [one, other, dropped] = [(); 3].map(|()| Sharer::join(Some(&share)));
        drop(dropped);
        assert!(!one.leave() && other.leave());
        assert!(!one.leave(), "it was not the last");
        assert!(Sharer::join(Some(&share)).leave() && Sharer::join(None).leave());
    }
}
