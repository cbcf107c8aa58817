//! Decimals and times as keys of maps and indexes. The store sorts strings by their bytes, which is wrong for their JSON.

use jiff::SignedDuration;
use jiff::fmt::temporal::Pieces;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use serde_json::json;

/// The type of an element of a key, where its JSON does not tell.
#[derive(Clone, Copy)]
pub(crate) enum Form {
    Plain,
    Float,
    Decimal,
    Datetime,
}

impl FromPyObject<'_, '_> for Form {
    type Error = PyErr;

    fn extract(name: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        match name.extract::<&str>()? {
            "plain" => Ok(Self::Plain),
            "float" => Ok(Self::Float),
            "decimal" => Ok(Self::Decimal),
            "datetime" => Ok(Self::Datetime),
            name => Err(PyValueError::new_err(format!("a key has no form `{name}`"))),
        }
    }
}

/// The JSON of a key that sorts as its value does. Equal values have the same key.
///
/// `None` if the value does not have that form, or is out of range.
#[pyfunction]
pub(crate) fn sortable(form: Form, json: &str) -> Option<String> {
    let text = json.trim_matches('"');
    match form {
        Form::Plain => Some(json.to_owned()),
        // Python writes the 1 of a `float` as an integer, which would sort before all floats.
        Form::Float => json.parse::<f64>().ok().map(|float| format!("{float:?}")),
        Form::Decimal => Some(json!({ "$decimal": decimal(text)? }).to_string()),
        Form::Datetime => Some(json!(datetime(text)?).to_string()),
    }
}

/// A text that sorts as the number does, and the number without trailing zeros.
///
/// The text has the sign, the position of the decimal point and the digits. Below zero the last two are inverted, and a `~` puts
/// -9.9 after -9.99.
fn decimal(text: &str) -> Option<[String; 2]> {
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

/// A time with an offset becomes UTC with six digits of a second. One without an offset sorts correctly as it is.
fn datetime(text: &str) -> Option<String> {
    let pieces = Pieces::parse(text).ok()?;
    let Some(offset) = pieces.to_numeric_offset() else { return Some(text.to_owned()) };
    // A `Timestamp` ends a day before `datetime.max`, which programs use for "never".
    let local = pieces.date().to_datetime(pieces.time()?);
    let utc = local.checked_sub(SignedDuration::from_secs(offset.seconds().into())).ok()?;
    (utc.year() >= 1).then(|| format!("{utc:.6}Z"))
}

/// A key has at most 1,024 bytes, and holds the digits twice.
const DIGITS_MAX: usize = 200;
/// Gives each position of the decimal point three digits and no sign.
const POINT_BIAS: isize = 500;
