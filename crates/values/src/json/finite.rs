//! JSON has no NaN and no infinity. serde_json writes `null` for them, which a reader takes for `None` or zero.

use serde::Serialize;
use serde::ser::Error as _;
use serde_json::{Error, Result};

use super::Tree;
use crate::cbor::parts::{self, Part};
use crate::cbor::{self, Form};

/// Like [`serde_json::to_string`], but no float becomes `null`.
///
/// # Errors
///
/// JSON cannot represent the value.
pub fn to_string<T: Serialize + ?Sized>(value: &T) -> Result<String> {
    let json = serde_json::to_string(value)?;
    if json.contains("null") {
        check_finite(value)?;
    }
    Ok(json)
}

/// Like [`to_string`], for a person, who sees such a float as the string `"NaN"`, `"Infinity"` or `"-Infinity"`.
///
/// # Errors
///
/// JSON cannot represent the value.
pub fn shown<T: Serialize + ?Sized>(value: &T) -> Result<String> {
    name_floats(serde_json::to_string(value)?, &|| cbor::encode_as(value, Form::Readable))
}

fn name_floats(
    json: String,
    encode: &dyn Fn() -> std::result::Result<Vec<u8>, cbor::Error>,
) -> Result<String> {
    if !json.contains("null") {
        return Ok(json);
    }
    let cbor = encode().map_err(Error::custom)?;
    if !has_non_finite(&cbor) {
        return Ok(json);
    }
    Ok(cbor::decode::<Tree>(&cbor).map_err(Error::custom)?.0.to_string())
}

/// It also searches a value that is too deep for a [`Tree`].
fn has_non_finite(mut cbor: &[u8]) -> bool {
    while let Some(&head) = cbor.first()
        && let Some((major, argument)) = cbor::take_head(&mut cbor)
    {
        match (head, major, argument) {
            (F32, _, Some(bits)) if !f32::from_bits(bits as u32).is_finite() => return true,
            (F64, _, Some(bits)) if !f64::from_bits(bits).is_finite() => return true,
            (_, BYTES | TEXT, Some(length)) => cbor = cbor.get(length as usize..).unwrap_or_default(),
            _ => {}
        }
    }
    false
}

/// Checks a value whose JSON is written in another way.
///
/// # Errors
///
/// It has a float that is NaN or infinite.
pub fn check_finite<T: Serialize + ?Sized>(value: &T) -> Result<()> {
    find_in(&|visit| parts::each_readable(value, visit))
}

type Walk<'a> = dyn Fn(&mut dyn FnMut(Part)) -> std::result::Result<(), cbor::Error> + 'a;

fn find_in(walk: &Walk<'_>) -> Result<()> {
    let mut is_finite = true;
    walk(&mut |part| is_finite &= part.number.is_none_or(|(_, number)| number.is_finite()))
        .map_err(Error::custom)?;
    if is_finite { Ok(()) } else { Err(Error::custom("it has a float that is NaN or infinite")) }
}

/// Two major types of CBOR, and the first bytes of its floats.
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const F32: u8 = 0xFA;
const F64: u8 = 0xFB;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Serialize)]
    #[serde(tag = "type")]
    enum Reading {
        Mean { values: BTreeMap<u8, Option<f32>> },
    }

    #[test]
    fn a_person_sees_the_name_of_such_a_float() {
        assert_eq!(shown(&("\u{fa}", None::<u8>, 0.5)).unwrap(), r#"["ú",null,0.5]"#);
        assert_eq!(shown(&("a", f32::NAN)).unwrap(), r#"["a","NaN"]"#);
        assert_eq!(shown(&[None, Some(f64::NEG_INFINITY)]).unwrap(), r#"[null,"-Infinity"]"#);
    }

    #[test]
    fn only_a_missing_value_is_null() {
        let mean = |value| to_string(&[Reading::Mean { values: [(1, None), (2, Some(value))].into() }]);
        assert_eq!(mean(0.5).unwrap(), r#"[{"type":"Mean","values":{"1":null,"2":0.5}}]"#);
        for value in [f32::NAN, f32::INFINITY, f32::NEG_INFINITY] {
            assert!(mean(value).is_err());
            assert!(to_string(&f64::from(value)).is_err());
        }
    }
}
