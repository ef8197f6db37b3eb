//! The attributes of measurements. A list is made once a thread, so that what succeeds is recorded
//! without an allocation or a lock of ours.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use opentelemetry::KeyValue;
use relaybus::Error;
use relaybus::event::EventType;
use relaybus::observe::{AttemptInfo, ErrorInfo};

use crate::names::{self, OUTBOX, Operation};

/// Most lists that a thread keeps: strangers choose the routing keys of what is received.
const MAX_KEPT: usize = 10_000;

/// Which attributes a list has beside its destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Shape {
    /// A system.
    Place,
    /// A system and an operation.
    Operation(Operation),
    /// A system, the operation `receive` and this outcome.
    Received(&'static str),
    /// A handler.
    Delivery,
    /// A handler and this kind of delivery.
    Started(&'static str),
    /// A handler and the operation `process`.
    Processed,
}

/// The attributes of one measurement.
pub(crate) type List = Rc<[KeyValue]>;

impl Shape {
    /// The list of an attempt's handler and event type.
    pub(crate) fn of_attempt(self, attempt: AttemptInfo<'_>) -> List {
        self.of(attempt.handler.as_str(), attempt.event.event_type.as_str())
    }

    /// The list of `who`, the system or the handler. An empty destination is left out.
    pub(crate) fn of(self, who: &str, destination: &str) -> List {
        KEPT.try_with(|kept| kept.borrow_mut().list(self, who, destination))
            .unwrap_or_else(|_| self.make(who, destination))
    }

    fn make(self, who: &str, destination: &str) -> List {
        let mut list = match self {
            Self::Place | Self::Operation(_) | Self::Received(_) => vec![text(names::SYSTEM, who)],
            Self::Delivery | Self::Started(_) | Self::Processed => {
                vec![
                    KeyValue::new(names::SYSTEM, OUTBOX),
                    text(names::HANDLER, who),
                ]
            }
        };
        if !destination.is_empty() {
            list.push(text(names::DESTINATION, destination));
        }
        match self {
            Self::Place | Self::Delivery => {}
            Self::Operation(operation) => list.extend(of_operation(operation)),
            Self::Received(outcome) => {
                list.extend(of_operation(Operation::Receive));
                list.push(KeyValue::new(names::RECEIVE_OUTCOME, outcome));
            }
            Self::Started(kind) => list.push(KeyValue::new(names::DELIVERY_KIND, kind)),
            Self::Processed => list.extend(of_operation(Operation::Process)),
        }
        list.into()
    }
}

fn of_operation(operation: Operation) -> [KeyValue; 2] {
    [
        KeyValue::new(names::OPERATION_NAME, operation.name()),
        KeyValue::new(names::OPERATION_TYPE, operation.kind()),
    ]
}

pub(crate) fn text(name: &'static str, value: &str) -> KeyValue {
    KeyValue::new(name, value.to_owned())
}

/// `list`, with the type of the error if there is one.
pub(crate) fn ended(list: List, error: Option<&Error>) -> List {
    match error {
        None => list,
        Some(error) => failed(&list, error_type(&ErrorInfo::of(error))),
    }
}

pub(crate) fn failed(list: &[KeyValue], error_type: &str) -> List {
    let error = text(names::ERROR_TYPE, error_type);
    list.iter().cloned().chain([error]).collect()
}

/// Never the message, of which there are as many as events.
pub(crate) fn error_type(error: &ErrorInfo) -> &str {
    error.code.as_deref().unwrap_or(&error.name)
}

/// The destination of a publish: the type of its events, or none where they differ.
pub(crate) fn only_type(types: &[EventType]) -> &str {
    match types {
        [first, rest @ ..] if rest.iter().all(|other| other == first) => first.as_str(),
        _ => "",
    }
}

thread_local! {
    static KEPT: RefCell<Kept> = RefCell::default();
}

#[derive(Default)]
struct Kept {
    // Nested, so that it is searched with borrowed names.
    lists: BTreeMap<Shape, BTreeMap<String, BTreeMap<String, List>>>,
    count: usize,
}

impl Kept {
    fn list(&mut self, shape: Shape, who: &str, destination: &str) -> List {
        let of_shape = self.lists.get(&shape);
        if let Some(list) = of_shape.and_then(|lists| lists.get(who)?.get(destination)) {
            return list.clone();
        }
        if self.count == MAX_KEPT {
            *self = Self::default();
        }
        self.count += 1;
        let list = shape.make(who, destination);
        let of_shape = self.lists.entry(shape).or_default();
        let of_who = of_shape.entry(who.to_owned()).or_default();
        of_who.insert(destination.to_owned(), list.clone());
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successful_attempts_reuse_the_cached_attribute_list() {
        let list = |event_type| ended(Shape::Processed.of("ship", event_type), None);
        let first = list("a.v1");
        assert_ne!(first, list("b.v1"));
        assert!(Rc::ptr_eq(&first, &list("a.v1")));
    }

    #[test]
    fn the_attribute_cache_is_bounded_however_many_destinations_exist() {
        let first = Rc::downgrade(&Shape::Place.of("rabbitmq", "first"));
        assert!(first.upgrade().is_some());
        for number in 0..MAX_KEPT {
            Shape::Place.of("rabbitmq", &number.to_string());
        }
        assert!(first.upgrade().is_none());
    }
}
