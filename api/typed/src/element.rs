//! Conversions between field values and the object tree.

use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_api::object::{Map, Value};
use fairlead_api::quantity::Quantity;
use fairlead_api::time::{Instant, Precision};

use crate::collections::List;

/// A type that a field, a list or a map can hold.
pub trait Element: 'static {
    /// What reading gives: a reference where the tree holds the value in that form.
    type Ref<'a>;

    /// Reads a value; `None` if it is of another type.
    fn read(value: &Value) -> Option<Self::Ref<'_>>;

    /// The value for the tree.
    fn into_value(self) -> Value;
}

/// A generated type below the top level of an object.
pub trait Struct: Clone + Default + 'static {
    /// Views a map as this type.
    fn from_map(map: &Map) -> &Self;

    /// Views a map as this type, mutably.
    fn from_map_mut(map: &mut Map) -> &mut Self;

    /// The underlying map.
    fn as_map(&self) -> &Map;
}

/// An element of a map of binary data; base64 in the tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bytes(pub Vec<u8>);

/// A time that is written with microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MicroTime(pub Instant);

/// A number, a port name or a percentage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IntOrString {
    /// A number.
    Int(i64),
    /// A name, or a percentage such as `25%`.
    String(String),
}

impl IntOrString {
    /// The number itself, or the percentage of `total`; `None` for any other string.
    pub fn scaled(&self, total: i64, round_up: bool) -> Option<i64> {
        match self {
            IntOrString::Int(number) => Some(*number),
            IntOrString::String(text) => {
                let hundredths = text.strip_suffix('%')?.parse::<i64>().ok()?.checked_mul(total)?;
                Some(hundredths.div_euclid(100) + i64::from(round_up && hundredths % 100 != 0))
            }
        }
    }
}

impl fmt::Display for IntOrString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IntOrString::Int(number) => number.fmt(f),
            IntOrString::String(text) => text.fmt(f),
        }
    }
}

macro_rules! element {
    ($ty:ty, $reference:ty, $read:expr, $write:expr) => {
        impl Element for $ty {
            type Ref<'a> = $reference;

            #[inline]
            fn read(value: &Value) -> Option<Self::Ref<'_>> {
                let read: for<'a> fn(&'a Value) -> Option<$reference> = $read;
                read(value)
            }

            #[inline]
            fn into_value(self) -> Value {
                let write: fn(Self) -> Value = $write;
                write(self)
            }
        }
    };
}

element!(String, &'a str, |value| value.as_str(), Value::String);
element!(i64, i64, |value| value.as_int(), Value::Int);
element!(bool, bool, |value| value.as_bool(), Value::Bool);
element!(Value, &'a Value, |value| Some(value), |value| value);
element!(Quantity, Quantity, |value| Quantity::parse(value.as_str()?).ok(), |amount| amount.to_string().into());
element!(Bytes, Vec<u8>, |value| BASE64_STANDARD.decode(value.as_str()?).ok(), |bytes| {
    BASE64_STANDARD.encode(bytes.0).into()
});
element!(Instant, Instant, |value| Instant::parse(value.as_str()?, Precision::Seconds).ok(), |time| {
    time.format(Precision::Seconds).into()
});
element!(MicroTime, Instant, |value| Instant::parse(value.as_str()?, Precision::Micros).ok(), |time| {
    time.0.format(Precision::Micros).into()
});
element!(
    IntOrString,
    IntOrString,
    |value| value.as_int().map(IntOrString::Int).or_else(|| Some(IntOrString::String(value.as_str()?.to_owned()))),
    |value| match value {
        IntOrString::Int(number) => number.into(),
        IntOrString::String(text) => text.into(),
    }
);

impl<T: Element> Element for Vec<T> {
    type Ref<'a> = List<'a, T>;

    fn read(value: &Value) -> Option<List<'_, T>> {
        Some(List::new(Some(value)))
    }

    fn into_value(self) -> Value {
        crate::generated::list(self)
    }
}
