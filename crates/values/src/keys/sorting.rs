//! Wrappers for the keys of maps and indexes whose serde form does not sort as their values do.

use std::str::FromStr;

use bytes::Bytes;
use jiff::SignedDuration;
use jiff::fmt::temporal::Pieces;
use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ordered;
use crate::cbor::Form;
use crate::stored::{Tree, decode, encode_as};

/// A key that sorts as a number, for a type that serde writes as decimal text, such as `Decimal`.
///
/// ```
/// # use values::keys::{ordered::encode as stored, sorting::ByNumber};
/// use rust_decimal::Decimal;
///
/// let (tea, samovar) = (Decimal::new(999, 2), Decimal::new(1_000, 0));
/// assert!(stored(&tea)? > stored(&samovar)?); // "9.99" and "1000"
/// assert!(stored(&ByNumber(tea))? < stored(&ByNumber(samovar))?);
/// # Ok::<(), String>(())
/// ```
///
/// Equal numbers are one key, so 1.50 is read back as 1.5. In JSON it is its contents.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByNumber<T>(pub T);

/// A key that sorts as an instant, for a type that serde writes as RFC 3339 text, such as chrono's `DateTime` or jiff's `Timestamp`.
///
/// As text, `10:00:00.250Z` sorts before `10:00:00Z`. The key is read back in UTC. In JSON it is its contents.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByTime<T>(pub T);

/// A key, or a part of one, that sorts from the highest value down. serde does not see `std::cmp::Reverse`. In JSON it is its contents.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Descending<T>(pub T);

/// A key of any type, which is compared by its stored bytes. A `Map<AsStored<K>, V>` has the rows of a `Map<K, V>`.
///
/// ```
/// # use values::keys::{ordered::encode as stored, sorting::AsStored};
/// use rust_decimal::Decimal;
///
/// let (short, long) = (Decimal::new(20, 0), Decimal::new(2_000, 2));
/// assert_eq!(stored(&AsStored(short))?, stored(&short)?);
/// assert_ne!(AsStored(short), AsStored(long)); // "20" and "20.00"
/// # Ok::<(), String>(())
/// ```
///
/// It wraps the whole key, and not an element of a tuple. A range of such keys needs `in_stored_order`. In JSON it is its contents.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AsStored<T>(pub T);

impl<T: Serialize> PartialEq for AsStored<T> {
    fn eq(&self, other: &Self) -> bool {
        encode_as(self, Form::Compact) == encode_as(other, Form::Compact)
    }
}

impl<T: Serialize> Eq for AsStored<T> {}

/// A wrapper in a stored key. The names let a tool show it without its type, and Python can write the first two as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) enum Wrapped {
    /// See [`decimal`].
    #[serde(rename = "$decimal")]
    Number([String; 2]),
    /// See [`instant`].
    #[serde(rename = "$time")]
    Time(String),
    /// The inverted key of the contents.
    #[serde(rename = "$descending")]
    Descending(Bytes),
}

impl Wrapped {
    pub(crate) fn number(value: &impl Serialize) -> Option<Self> {
        decimal(&text_of(value)?).map(Self::Number)
    }

    pub(crate) fn time(value: &impl Serialize) -> Option<Self> {
        instant(&text_of(value)?).map(Self::Time)
    }

    pub(crate) fn descending(value: &impl Serialize) -> Option<Self> {
        Some(Self::Descending(inverted(&ordered::encode(&(value,)).ok()?)))
    }

    pub(crate) fn contents<T: DeserializeOwned>(&self) -> Option<T> {
        match self {
            Self::Descending(bytes) => ordered::decode::<(T,)>(&inverted(bytes)).ok().map(|((key,), _)| key),
            // An integer or a float reads no text.
            Self::Number([_, text]) | Self::Time(text) => {
                decode(&Tree::Text(text.clone()).encode()).ok().or_else(|| exact_number(text))
            }
        }
    }
}

/// A key as JSON in its stored form, for another language. `None` if it is no key.
pub fn stored_key(key: &impl Serialize) -> Option<String> {
    Some(decode::<Tree>(&encode_as(key, Form::Compact).ok()?).ok()?.to_string())
}

macro_rules! wrappers {
    ($($wrapper:ident by $write:ident, $expected:literal;)*) => {$(
        impl<T: Serialize> Serialize for $wrapper<T> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    return self.0.serialize(serializer);
                }
                let unfit = || S::Error::custom(concat!("`", stringify!($wrapper), "` needs ", $expected));
                Wrapped::$write(&self.0).ok_or_else(unfit)?.serialize(serializer)
            }
        }

        impl<'de, T: DeserializeOwned> Deserialize<'de> for $wrapper<T> {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if deserializer.is_human_readable() {
                    return T::deserialize(deserializer).map(Self);
                }
                let unfit = || D::Error::custom(concat!("a stored `", stringify!($wrapper), "` does not fit its type"));
                Wrapped::deserialize(deserializer)?.contents().map(Self).ok_or_else(unfit)
            }
        }
    )*};
}

wrappers! {
    ByNumber by number, "a decimal number of at most 200 digits";
    ByTime by time, "a time in RFC 3339, with an offset and without the name of a zone, in the years 1 to 9999";
    Descending by descending, "a value that can be a key";
}

#[cfg(feature = "schema")]
mod schemas {
    use std::borrow::Cow;

    use schemars::{JsonSchema, Schema, SchemaGenerator};

    use super::{AsStored, ByNumber, ByTime, Descending};

    macro_rules! as_contents {
        ($($wrapper:ident),*) => {$(
            impl<T: JsonSchema> JsonSchema for $wrapper<T> {
                fn inline_schema() -> bool {
                    true
                }

                fn schema_name() -> Cow<'static, str> {
                    T::schema_name()
                }

                fn json_schema(generator: &mut SchemaGenerator) -> Schema {
                    generator.subschema_for::<T>()
                }
            }
        )*};
    }

    as_contents!(AsStored, ByNumber, ByTime, Descending);
}

/// `None` if a `T` would round it.
fn exact_number<T: DeserializeOwned>(text: &str) -> Option<T> {
    let numbers = [
        text.parse().map(Tree::Unsigned).or_else(|_| text.parse().map(Tree::Negative)).ok(),
        exact_float(text).map(f64::to_bits).map(Tree::F64),
        exact_float(text).map(f32::to_bits).map(Tree::F32),
    ];
    numbers.into_iter().flatten().find_map(|number| decode(&number.encode()).ok())
}

/// The float that is stored as this text.
fn exact_float<F: FromStr + Serialize>(text: &str) -> Option<F> {
    let float = text.parse().ok()?;
    let [_, stored] = decimal(&text_of(&float)?)?;
    (stored == text).then_some(float)
}

fn text_of(value: &impl Serialize) -> Option<String> {
    Some(decode::<Tree>(&encode_as(value, Form::Readable).ok()?).ok()?.name())
}

pub(crate) fn inverted(bytes: &[u8]) -> Bytes {
    bytes.iter().map(|byte| !byte).collect()
}

/// A text that sorts as the number does, and the number without trailing zeros.
///
/// The text has the sign, the position of the decimal point and the digits. Below zero the last two are inverted, and a `~` puts
/// -9.9 after -9.99.
pub(crate) fn decimal(text: &str) -> Option<[String; 2]> {
    let magnitude = text.strip_prefix('-').unwrap_or(text);
    let (mantissa, exponent) = magnitude.split_once(['e', 'E']).unwrap_or((magnitude, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let digits = digits.trim_start_matches('0');
    let point =
        (digits.len().cast_signed() - fraction.len().cast_signed()).checked_add(exponent.parse().ok()?)?;
    let digits = digits.trim_end_matches('0');
    if digits.is_empty() {
        return Some(["1".to_owned(), "0".to_owned()]);
    }
    let places = point.unsigned_abs();
    if places.max(digits.len()) > DIGITS_MAX {
        return None;
    }
    let number = if point <= 0 {
        format!("0.{}{digits}", "0".repeat(places))
    } else if places < digits.len() {
        format!("{}.{}", &digits[..places], &digits[places..])
    } else {
        format!("{digits:0<places$}")
    };
    let order = format!("{:03}{digits}", point + POINT_BIAS);
    if text.starts_with('-') {
        let inverted: String = order.bytes().map(|digit| char::from(b'9' - digit + b'0')).collect();
        Some([format!("0{inverted}~"), format!("-{number}")])
    } else {
        Some([format!("2{order}"), number])
    }
}

/// UTC with all nine digits of a second. `None` without an offset.
pub(crate) fn instant(text: &str) -> Option<String> {
    // A type with the name of a zone could not be read back without it.
    let pieces = Pieces::parse(text).ok().filter(|pieces| pieces.time_zone_annotation().is_none())?;
    let offset = pieces.to_numeric_offset()?;
    // A `Timestamp` ends a day before Python's `datetime.max`, which programs use for "never".
    let local = pieces.date().to_datetime(pieces.time()?);
    let utc = local.checked_sub(SignedDuration::from_secs(offset.seconds().into())).ok()?;
    (utc.year() >= 1).then(|| format!("{utc:.9}Z"))
}

/// A key has at most 1,024 bytes, and holds the digits twice.
const DIGITS_MAX: usize = 200;
/// Gives each position of the decimal point three digits and no sign.
const POINT_BIAS: isize = 500;

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use proptest::prelude::*;
    use rust_decimal::Decimal;

    use super::*;

    fn order<K: Serialize + DeserializeOwned + PartialEq + Debug>(keys: [K; 2]) -> std::cmp::Ordering {
        let [one, other] = keys.map(|key| {
            let bytes = ordered::encode(&key).unwrap();
            assert_eq!(ordered::decode::<K>(&bytes).unwrap().0, key);
            bytes
        });
        one.cmp(&other)
    }

    fn decimals() -> impl Strategy<Value = Decimal> {
        (any::<i64>(), 0..64, 0..6_u32)
            .prop_map(|(digits, shift, scale)| Decimal::new(digits >> shift, scale))
    }

    proptest! {
        #[test]
        fn numbers_sort_as_their_values(one in decimals(), other in decimals()) {
            prop_assert_eq!(order([one, other].map(ByNumber)), one.cmp(&other));
            prop_assert_eq!(order([one, other].map(|number| (Descending(ByNumber(number)), 7))), other.cmp(&one));
        }

        #[test]
        fn times_sort_as_instants(one in -2_000..2_000_i64, other in -2_000..2_000_i64) {
            let time = |ms| ByTime(jiff::Timestamp::from_millisecond(ms * 50).unwrap());
            prop_assert_eq!(order([one, other].map(time)), one.cmp(&other));
        }

        #[test]
        fn descending_texts_sort_from_the_highest(one in "[\0ab]{0,3}", other in "[\0ab]{0,3}") {
            prop_assert_eq!(order([one.clone(), other.clone()].map(Descending)), other.cmp(&one));
        }
    }

    #[test]
    fn wrapped_keys_have_this_form() {
        let key = (
            ByNumber(Decimal::new(-1_990, 2)),
            ByNumber("1e3"),
            ByTime("2026-03-01T12:00:00.25+02:00"),
            Descending(true),
        );
        let form = r#"[{"$decimal":["0497800~","-19.9"]},{"$decimal":["25041","1000"]},{"$time":"2026-03-01T10:00:00.250000000Z"},{"$descending":[252,255]}]"#;
        assert_eq!(stored_key(&key).unwrap(), form);
        assert_eq!((stored_key(&ByNumber("one")), stored_key(&ByTime("2026-03-01T12:00:00"))), (None, None));
    }
}
