//! JSON has no NaN and no infinity. serde_json writes `null` for them, which a reader takes for `None` or zero.

use serde::Serialize;
use serde::ser::Error as _;
use serde_json::{Error, Result};

use crate::cbor::parts::{self, Part};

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

/// Checks a value whose JSON is written in another way.
///
/// # Errors
///
/// It has a float that is NaN or infinite.
pub fn check_finite<T: Serialize + ?Sized>(value: &T) -> Result<()> {
    find_in(&|visit| parts::each_readable(value, visit))
}

type Walk<'a> = dyn Fn(&mut dyn FnMut(Part)) -> std::result::Result<(), crate::cbor::Error> + 'a;

fn find_in(walk: &Walk<'_>) -> Result<()> {
    let mut is_finite = true;
    walk(&mut |part| is_finite &= part.number.is_none_or(|(_, number)| number.is_finite()))
        .map_err(Error::custom)?;
    if is_finite { Ok(()) } else { Err(Error::custom("it has a float that is NaN or infinite")) }
}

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
    fn only_a_missing_value_is_null() {
        let mean = |value| to_string(&[Reading::Mean { values: [(1, None), (2, Some(value))].into() }]);
        assert_eq!(mean(0.5).unwrap(), r#"[{"type":"Mean","values":{"1":null,"2":0.5}}]"#);
        for value in [f32::NAN, f32::INFINITY, f32::NEG_INFINITY] {
            assert!(mean(value).is_err());
            assert!(to_string(&f64::from(value)).is_err());
        }
    }
}
