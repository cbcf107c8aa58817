//! The queries whose values a leader converts to the current type: states, and the rows of all keys.

use genserver::System;
use serde::de::DeserializeOwned;

use super::address::Durable;
use super::changes::{Decode, RowChange, decode_row};
use super::query::{DecodeRow, Query};
use crate::error::Error;
use crate::format::encoding::{self, ordered};
use crate::format::rows::changes::StoredChange;
use crate::format::wire::Table;

impl<S> Durable<S> {
    /// The rows of a [`Map`](crate::Map) or a [`Log`](crate::Log) in all keys, each with the name of its key. No handler runs.
    ///
    /// This is for a name that is known only at run time. Otherwise use a [`Field`](crate::names::Field), which has the types.
    pub fn scan_rows<K: DeserializeOwned, V: DeserializeOwned>(&self, field: &str) -> Query<String, (K, V)> {
        let table = Table::Rows { kind: self.kind.to_string(), field: field.to_owned() };
        Query::decoded_by(self.client.for_handle(), Ok(table), |system, key, value| {
            match of_key(system, key, value, decode_row)? {
                (name, RowChange::Set(key, value)) => Ok((name, (key, value))),
                _ => Err(Error::UnreadableReply),
            }
        })
    }

    pub(crate) fn scan_states<T>(&self, decode: DecodeRow<String, T>) -> Query<String, T> {
        Query::decoded_by(self.client.for_handle(), Ok(Table::States { kind: self.kind.to_string() }), decode)
    }
}

/// Decodes a row of a scan.
pub(crate) fn of_key<T>(
    system: &System,
    key: &[u8],
    value: &[u8],
    decode: Decode<T>,
) -> Result<(String, T), Error> {
    let name = ordered::text_key_from(key).and_then(|(name, _)| String::from_utf8(name).ok());
    named(system, name.ok_or(Error::UnreadableReply)?, value, decode)
}

/// Decodes an entry of an index with its state.
pub(crate) fn of_entry<K: DeserializeOwned, T>(
    system: &System,
    key: &[u8],
    value: &[u8],
    decode: Decode<T>,
) -> Result<(K, (String, T)), Error> {
    let (key, name) = ordered::decode(key).map_err(|_| encoding::unreadable::<K>())?;
    Ok((key, named(system, String::from_utf8_lossy(name).into_owned(), value, decode)?))
}

fn named<T>(system: &System, name: String, value: &[u8], decode: Decode<T>) -> Result<(String, T), Error> {
    match postcard::from_bytes(value).map_err(|_| Error::UnreadableReply)? {
        StoredChange::Unreadable(_) => Err(unreadable(&name, value, encoding::unreadable::<T>())),
        stored => match decode(system, stored) {
            Ok(value) => Ok((name, value)),
            Err(_) => Err(unreadable(&name, value, encoding::unreadable::<T>())),
        },
    }
}

/// The error has no place for the key, so the log names it. `of_row` is for a value that is no state.
fn unreadable(name: &str, value: &[u8], of_row: Error) -> Error {
    let state = postcard::from_bytes::<StoredChange>(value).ok().and_then(|stored| stored.into_state().ok());
    let error = state.map_or(of_row, |state| Error::UnreadableState {
        tag: encoding::tag_of(&state).to_owned(),
        version: state.version,
    });
    tracing::warn!(key = name, error = error.to_string(), "a list has a value that cannot be read");
    error
}
