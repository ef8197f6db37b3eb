//! Traits that let the compiler check whether an event belongs to a catalog or to a subset of one.

use crate::event::{Event, HashedType};

/// An event of the catalog `C`. `#[catalog]` implements it for each event of the enum.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an event of the catalog `{C}`",
    label = "not in `{C}`",
    note = "to publish a value of the catalog's enum itself, use `publish_all(tx, [value])` or `publish_all_detached([value])`",
    note = "otherwise, name a `#[catalog]` enum that contains the event, add the event to your catalog, or publish it with `bus.publish(..)`"
)]
pub trait MemberOf<C>: Event {}

/// A list of events of the catalog `C`: a tuple of event types such as `(OrderPlaced,
/// OrderShipped)`, or a catalog with `#[catalog(of = C)]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a list of events of the catalog `{C}`",
    label = "expected a tuple of events of `{C}`",
    note = "write a tuple of at most 16 events (a single event needs a trailing comma: `(OrderPlaced,)`), or an enum \
         with `#[catalog(of = ..)]`"
)]
pub trait SubsetOf<C> {
    /// The event types in the list.
    const TYPES: &'static [HashedType];
}

/// A list of events that contains `E`. `I` is the position of `E` in the list, and is inferred by the compiler.
#[diagnostic::on_unimplemented(
    message = "`{E}` cannot be published through this view of the bus, which is restricted to `{Self}`",
    label = "not in `{Self}`",
    note = "add the event to the list in `.only::<(..)>()`, or publish the event directly with `bus.publish(..)`"
)]
pub trait Includes<E, I> {}

/// A marker type that you never need to write, because the compiler infers it. The [`Includes`] trait checks that an
/// event belongs to a list of events, which is either a catalog enum or a tuple. This marker is the trait's `I`
/// parameter when the list is a catalog enum.
#[derive(Debug)]
pub enum ByCatalog {}

/// A marker type that you never need to write, because the compiler infers it. The [`Includes`] trait checks that an
/// event belongs to a list of events. This marker is the trait's `I` parameter when the list is a tuple and the event
/// is at index `N`.
#[derive(Debug)]
pub enum At<const N: usize> {}

macro_rules! tuple {
    ($($event:ident $index:literal),+) => {
        impl<C, $($event: MemberOf<C>),+> SubsetOf<C> for ($($event,)+) {
            const TYPES: &'static [HashedType] = &[$(HashedType::of::<$event>()),+];
        }
        tuple!(@includes ($($event)+) $($event $index),+);
    };
    (@includes $all:tt $($event:ident $index:literal),+) => {
        $(tuple!(@one $all $event $index);)+
    };
    (@one ($($all:ident)+) $event:ident $index:literal) => {
        impl<$($all),+> Includes<$event, At<$index>> for ($($all,)+) {}
    };
}

tuple!(A 0);
tuple!(A 0, B 1);
tuple!(A 0, B 1, D 2);
tuple!(A 0, B 1, D 2, E 3);
tuple!(A 0, B 1, D 2, E 3, F 4);
tuple!(A 0, B 1, D 2, E 3, F 4, G 5);
tuple!(A 0, B 1, D 2, E 3, F 4, G 5, H 6);
tuple!(A 0, B 1, D 2, E 3, F 4, G 5, H 6, I 7);
tuple!(A 0, B 1, D 2, E 3, F 4, G 5, H 6, I 7, J 8);
tuple!(A 0, B 1, D 2, E 3, F 4, G 5, H 6, I 7, J 8, K 9);
tuple!(A 0, B 1, D 2, E 3, F 4, G 5, H 6, I 7, J 8, K 9, L 10);
tuple!(A 0, B 1, D 2, E 3, F 4, G 5, H 6, I 7, J 8, K 9, L 10, M 11);
tuple!(A 0, B 1, D 2, E 3, F 4, G 5, H 6, I 7, J 8, K 9, L 10, M 11, N 12);
tuple!(A 0, B 1, D 2, E 3, F 4, G 5, H 6, I 7, J 8, K 9, L 10, M 11, N 12, O 13);
tuple!(A 0, B 1, D 2, E 3, F 4, G 5, H 6, I 7, J 8, K 9, L 10, M 11, N 12, O 13, P 14);
tuple!(A 0, B 1, D 2, E 3, F 4, G 5, H 6, I 7, J 8, K 9, L 10, M 11, N 12, O 13, P 14, Q 15);
