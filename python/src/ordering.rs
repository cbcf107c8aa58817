//! Decimals and times as keys of maps and indexes. They are stored as Rust's `ByNumber` and `ByTime` store them.

use clusterluck::durable::seams::tools::stored_key;
use clusterluck::durable::{ByNumber, ByTime};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// The type of an element of a key, where its JSON does not tell.
#[derive(Debug, Clone, Copy)]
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
        Form::Decimal => stored_key(&ByNumber(text)),
        Form::Datetime if is_naive(text) => Some(json.to_owned()),
        Form::Datetime => stored_key(&ByTime(text)),
    }
}

/// A time without an offset sorts correctly as it is.
fn is_naive(datetime: &str) -> bool {
    datetime.split_once('T').is_some_and(|(_, time)| !time.contains(['Z', '+', '-']))
}
