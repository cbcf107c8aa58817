//! Environment variables, read by the same rules as in Rust and on the command line.

use std::ffi::OsString;

use clusterluck::netkernel::input::variable::value;
use pyo3::prelude::*;

use crate::errors::Error;

/// The value of the variable `name`. It is empty if the variable counts as unset.
#[pyfunction]
pub(crate) fn variable(name: &str, raw: OsString) -> PyResult<String> {
    let text = value(name, &raw).map_err(|mistake| Error::new_err(format!("{name}: {mistake}")))?;
    Ok(text.unwrap_or_default().to_owned())
}
