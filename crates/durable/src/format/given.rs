//! Reads a value that a tool has written in CBOR. Unlike a stored one, it may lose no field and no digit.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::cbor::{Form, Ignored};
use values::stored;
use values::stored::forms::{self, Rewrite};
use values::stored::unknown::Unknown;

/// The value, and its stored form. Call it in the scope of a system.
pub(crate) fn read<V: Serialize + DeserializeOwned>(given: &[u8]) -> Result<(V, Bytes), String> {
    let (value, ignored) = stored::decode_noting::<V>(given)?;
    if let Err(rounded) = ignored.check_numbers(&value) {
        return Err(rounded.to_string());
    }
    nothing_dropped(&ignored, given, &forms::rewrite::<V>)?;
    let written = forms::write(&value, Form::Readable)?;
    Ok((value, written))
}

/// Fails if a type has dropped a field that is not null, or an entry of a map.
///
/// serde reports no field in a flattened or tagged part, so there the type is asked.
pub(crate) fn nothing_dropped(ignored: &Ignored, given: &[u8], rewrite: &Rewrite<'_>) -> Result<(), String> {
    let unknown = match &ignored.with_value {
        Some(name) => Some(name.clone()),
        None if ignored.is_partial && !ignored.candidates().is_empty() => {
            Unknown::of(given, ignored, rewrite)?.and_then(|unknown| unknown.field_with_value())
        }
        None => None,
    };
    match unknown {
        Some(name) => Err(format!("unknown field `{name}`")),
        None => forms::check_spellings(given, ignored, rewrite),
    }
}
