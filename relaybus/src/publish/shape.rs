//! Walks a value without producing output, to find what its JSON would not preserve.
//!
//! `serde_json` writes NaN and infinity as `null`, so the handler would receive `None`, or fail to decode the event long
//! after it was published. It also writes different values, such as `None` and `Some(None)`, in the same way.

use std::cell::Cell;
use std::fmt;

use serde::ser::{self, Serialize, Serializer};

use crate::event::fnv1a;

/// Whether every float in `value` is finite.
pub(super) fn is_finite<T: Serialize>(value: &T) -> bool {
    !matches!(
        value.serialize(Finder(&Cell::new(0))),
        Err(Found::NotFinite)
    )
}

/// Returns a hash of the kinds of values that `value` consists of, in any order.
pub(super) fn shape_of<T: Serialize>(value: &T) -> Option<u64> {
    let shape = Cell::new(0);
    value.serialize(Finder(&shape)).ok().map(|()| shape.get())
}

#[derive(Clone, Copy)]
struct Finder<'a>(&'a Cell<u64>);

impl Finder<'_> {
    /// Adds a kind of value to the shape, which only debug builds compare.
    fn meets(self, kind: &str) -> Self {
        if cfg!(debug_assertions) {
            self.0.set(self.0.get().wrapping_add(fnv1a(kind)));
        }
        self
    }
}

/// Why the search ended early.
#[derive(Debug)]
enum Found {
    NotFinite,
    /// The value's own error, which says nothing of its floats.
    Other,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a float is not finite")
    }
}

impl std::error::Error for Found {}

impl ser::Error for Found {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Other
    }
}

type Answer<T = ()> = Result<T, Found>;

fn check(float: f64) -> Answer {
    if float.is_finite() {
        Ok(())
    } else {
        Err(Found::NotFinite)
    }
}

/// Implements the methods for values that cannot contain a float.
macro_rules! nothing_in {
    ($($name:ident($($type:ty),*))*) => {
        $(fn $name(self $(, _: $type)*) -> Answer {
            self.meets(stringify!($name));
            Ok(())
        })*
    };
}

/// Implements the methods that begin a value with parts.
macro_rules! look_into {
    ($($name:ident($($type:ty),*))*) => {
        $(fn $name(self $(, _: $type)*) -> Answer<Self> {
            Ok(self.meets(stringify!($name)))
        })*
    };
}

impl Serializer for Finder<'_> {
    type Ok = ();
    type Error = Found;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    nothing_in! {
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8]) serialize_unit_struct(&'static str)
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_none() serialize_unit() serialize_unit_variant(&'static str, u32, &'static str)
    }

    look_into! {
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
        serialize_tuple_struct(&'static str, usize) serialize_tuple_variant(&'static str, u32, &'static str, usize)
        serialize_struct(&'static str, usize) serialize_struct_variant(&'static str, u32, &'static str, usize)
    }

    fn serialize_f32(self, value: f32) -> Answer {
        self.meets("f32");
        check(value.into())
    }

    fn serialize_f64(self, value: f64) -> Answer {
        self.meets("f64");
        check(value)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Answer {
        value.serialize(self.meets("some"))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Answer {
        value.serialize(self.meets(name))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Answer {
        value.serialize(self)
    }

    fn collect_str<T: fmt::Display + ?Sized>(self, _: &T) -> Answer {
        self.serialize_str("")
    }
}

macro_rules! elements {
    ($($kind:ident $element:ident $(($field_name:ty))?)*) => {
        $(impl ser::$kind for Finder<'_> {
            type Ok = ();
            type Error = Found;

            fn $element<T: Serialize + ?Sized>(&mut self, $(_: $field_name,)? value: &T) -> Answer {
                value.serialize(*self)
            }

            fn end(self) -> Answer {
                Ok(())
            }
        })*
    };
}

elements! {
    SerializeSeq serialize_element
    SerializeTuple serialize_element
    SerializeTupleStruct serialize_field
    SerializeTupleVariant serialize_field
    SerializeStruct serialize_field(&'static str)
    SerializeStructVariant serialize_field(&'static str)
}

impl ser::SerializeMap for Finder<'_> {
    type Ok = ();
    type Error = Found;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, _: &T) -> Answer {
        // `serde_json` has already rejected a non-finite float that is used as a map key.
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Answer {
        value.serialize(*self)
    }

    fn end(self) -> Answer {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(serde::Serialize)]
    enum Shape {
        Unit,
        One(f32),
        Two(u8, f64),
        Named { a: Option<f64> },
    }

    #[test]
    fn non_finite_floats_are_found_at_any_depth() {
        for good in [
            Shape::Unit,
            Shape::One(1.0),
            Shape::Two(1, f64::MAX),
            Shape::Named { a: None },
        ] {
            assert!(is_finite(&good));
        }
        for bad in [
            Shape::One(f32::NAN),
            Shape::Two(1, f64::INFINITY),
            Shape::Named {
                a: Some(f64::NEG_INFINITY),
            },
        ] {
            assert!(!is_finite(&bad));
        }
        assert!(is_finite(&(
            1_u8,
            "a",
            vec![None::<f64>],
            BTreeMap::from([(1, 0.5)])
        )));
        assert!(
            !is_finite(&(1_u8, vec![Some(0.5), Some(f64::NAN)]))
                && !is_finite(&BTreeMap::from([(1, f32::NAN)]))
        );
    }
}
