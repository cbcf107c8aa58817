//! A JSON form with named fields and string ids, which survives `JSON.parse` and `JSON.stringify` (feature `json`).
//!
//! ```
//! use vclock::{VClock, json};
//!
//! let clock = VClock::from_iter([(7_u64, 2), (u64::MAX, 1)]);
//! let text = json::to_string(&clock)?;
//! assert_eq!(text, r#"{"7":2,"18446744073709551615":1}"#);
//! assert_eq!(json::from_str(&text), Ok(clock));
//! # Ok::<(), json::Error>(())
//! ```
//!
//! Inside your own types, mark a field or wrap it in [`Named`]:
//!
//! ```
//! use vclock::json::Named;
//! use vclock::{DvvSet, VClock};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Reply {
//!     #[serde(with = "vclock::json")]
//!     price: DvvSet<String, f64>,
//!     since: Option<Named<VClock<String>>>,
//! }
//! ```
//!
//! # The form
//!
//! | type | JSON |
//! |---|---|
//! | [`VClock`](crate::VClock) | `{"ash":7,"birch":2}` |
//! | [`Dot`](crate::Dot) | `{"actor":"ash","counter":7}` |
//! | [`DotRange`](crate::DotRange) | `{"actor":"ash","first":3,"last":5}` |
//! | [`CausalContext`](crate::CausalContext) | `{"clock":{"ash":1},"ahead":[{"actor":"ash","first":3,"last":5}]}` |
//! | [`DvvSet`](crate::DvvSet) | `{"context":{"ash":1},"siblings":[{"actor":"ash","counter":1,"value":"bread"}]}` |
//! | [`Seen`](crate::Seen) | `{"first_us":10,"last_us":20}` |
//! | [`StampedVClock`](crate::StampedVClock) | `{"ash":{"count":7,"first_us":10,"last_us":20}}` |
//! | [`Hlc`](crate::Hlc) | `{"wall_us":10,"logical":0}` |
//!
//! - An actor is always a string. If serde writes it as anything else, such as a number, the string holds that JSON.
//! - A counter or a time is a number up to 2⁵³ − 1, and a decimal string above. A string is always accepted. A larger number
//!   is rejected, because JavaScript may have rounded it.
//! - Fields, actors, runs and siblings may come in any order. Unknown fields are ignored.
//! - A duplicate actor or sibling, a counter of zero, and a sibling that its context has not seen are rejected.
//!
//! # Numbers in values
//!
//! JavaScript turns `10.0` into `10` and rounds large integers, and JSON writes NaN and the infinities as `null`. A sibling
//! with such numbers repeats them as strings in the field `exact`, which has the shape of `value`:
//!
//! ```json
//! {"actor":"ash","counter":1,"value":{"price":10,"sizes":[0.5,null]},"exact":{"price":"1e1","sizes":{"1":"NaN"}}}
//! ```
//!
//! Reading restores them, so a set [syncs](crate::DvvSet::sync) with its own copy. JavaScript reads `value`, passes `exact` on,
//! and omits it from new siblings. If a number in `value` has been edited, its entry in `exact` is ignored.
//! NaN never equals itself, so sync such values with [`same`].
//!
//! This feature enables `float_roundtrip` of `serde_json`. Without it, that crate misreads the last digit of many floats.

mod forms;
mod parts;
mod record;
mod restore;

use alloc::string::{String, ToString};
use core::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Number, Value};

/// Writes `value` in the named form.
///
/// # Errors
/// [`Error::Unwritable`] if an actor or a sibling's value has no JSON form.
pub fn to_string<T: ToNamed>(value: &T) -> Result<String, Error> {
    serde_json::to_string(&Named(value)).map_err(|error| Error::Unwritable { reason: error.to_string() })
}

/// Reads the named form.
///
/// # Errors
/// [`Error::Syntax`] if the text is not JSON, and [`Error::Invalid`] if it is not a valid `T`.
pub fn from_str<T: FromNamed>(text: &str) -> Result<T, Error> {
    match serde_json::from_str(text) {
        Ok(Named(value)) => Ok(value),
        Err(error) if error.is_data() => Err(Error::Invalid { reason: error.to_string() }),
        Err(error) => Err(Error::Syntax { reason: error.to_string() }),
    }
}

/// Writes a field that is marked `#[serde(with = "vclock::json")]`.
///
/// # Errors
/// Fails like [`to_string`], or if the serializer does.
pub fn serialize<T: ToNamed, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_named(serializer)
}

/// Reads a field that is marked `#[serde(with = "vclock::json")]`.
///
/// # Errors
/// Fails like [`from_str`].
pub fn deserialize<'de, T: FromNamed, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::from_named(deserializer)
}

/// Returns whether two values are equal, or their JSON differs only as JavaScript changes it: `10.0` becomes `10`, and a large
/// integer is rounded. NaN, the infinities and `None` are all `null` in JSON, so they count as the same.
///
/// Pass it to [`sync_by`](crate::DvvSet::sync_by) for values with NaN, and for sets that travel in the positional form of the
/// feature `serde`.
pub fn same<V: Serialize + PartialEq>(left: &V, right: &V) -> bool {
    // Equal values can have different JSON, as two `HashSet`s do.
    if left == right {
        return true;
    }
    match (serde_json::to_value(left), serde_json::to_value(right)) {
        (Ok(left), Ok(right)) => same_tree(&left, &right),
        _ => false,
    }
}

/// Gives its content the named form wherever serde is used, such as in an `Option` or a map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Named<T>(pub T);

impl<T: ToNamed> Serialize for Named<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.to_named(serializer)
    }
}

impl<'de, T: FromNamed> Deserialize<'de> for Named<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::from_named(deserializer).map(Self)
    }
}

/// A type that can be written in the named form.
pub trait ToNamed {
    /// Writes the named form.
    ///
    /// # Errors
    /// Fails like [`serialize`].
    fn to_named<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error>;
}

impl<T: ToNamed> ToNamed for &T {
    fn to_named<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        T::to_named(self, serializer)
    }
}

/// A type that can be read from the named form.
pub trait FromNamed: Sized {
    /// Reads and validates the named form.
    ///
    /// # Errors
    /// Fails like [`deserialize`].
    fn from_named<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error>;
}

/// The reason why the named form could not be read or written. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The text is not JSON, is truncated, or is nested too deeply.
    Syntax {
        /// The fault, with its line and column.
        reason: String,
    },
    /// The JSON does not describe a valid value of this type.
    Invalid {
        /// The rule that it breaks.
        reason: String,
    },
    /// An actor or a sibling's value has no JSON form, such as a map with tuples as keys.
    Unwritable {
        /// The serializer's message.
        reason: String,
    },
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax { reason } => write!(f, "the text is not JSON: {reason}"),
            Self::Invalid { reason } => write!(f, "the JSON is not a valid named form: {reason}"),
            Self::Unwritable { reason } => write!(f, "the value has no JSON form: {reason}"),
        }
    }
}

impl core::error::Error for Error {}

fn same_tree(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Number(left), Value::Number(right)) => {
            left == right
                || left.as_f64() == right.as_f64() && (may_be_rounded(left) || may_be_rounded(right))
        }
        (Value::Array(left), Value::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(left, right)| same_tree(left, right))
        }
        (Value::Object(left), Value::Object(right)) => {
            left.len() == right.len()
                && left.iter().all(|(key, left)| right.get(key).is_some_and(|right| same_tree(left, right)))
        }
        _ => left == right,
    }
}

/// Whether the number is a float, or has the digits that JavaScript prints for one.
fn may_be_rounded(number: &Number) -> bool {
    number.is_f64() || number.as_f64().is_some_and(|float| float.to_string() == number.to_string())
}

/// JavaScript's `Number.MAX_SAFE_INTEGER`. Above it, several integers share one float.
const SAFE_INTEGER_MAX: u64 = (1 << 53) - 1;
