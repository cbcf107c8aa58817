//! Has a type read values and write them again. Nothing is stored.
//!
//! An export gets the current form of a stored value so. An import finds out what a cell means where no description tells.

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use values::cbor::Form;
use values::stored;

use super::{ImportRow, Rejection, Shard, Subject, describe, reading, registers};
use crate::collections::row_type::UNKNOWN_ROWS;
use crate::error::Error;
use crate::foreign::{self, Foreign};
use crate::format::registers::KIND_PREFIX;
use crate::server::contain;

type Tried = Vec<Result<Bytes, Rejection>>;

impl Shard<'_> {
    pub(super) async fn try_all(
        &self,
        keys: &[Key],
        rows: &[ImportRow],
        subject: &Subject,
        is_stored: bool,
    ) -> Result<Tried, Error> {
        let Some(key) = keys.first() else { return Ok(Vec::new()) };
        let mut tried = self.try_with_types((key, keys), rows, subject, is_stored).await?;
        let later_names = self.leader.state().schemas.later_names(&self.leader.node, key.kind());
        if let Some(names) = later_names.filter(|_| is_stored) {
            for (row, tried) in rows.iter().zip(&mut tried) {
                let checked = match subject {
                    Subject::Value { .. } => decode(&row.value).and_then(|state| names.check_state(&state)),
                    Subject::Row { field, .. } => names.check_row_of(field, &row.value),
                    Subject::Collections | Subject::Call { .. } => Ok(()),
                };
                if let Err(reason) = checked {
                    *tried = Err(reason.into());
                }
            }
        }
        Ok(tried)
    }

    async fn try_with_types(
        &self,
        (key, keys): (&Key, &[Key]),
        rows: &[ImportRow],
        subject: &Subject,
        is_stored: bool,
    ) -> Result<Tried, Error> {
        let node = &self.leader.node;
        match (subject, Foreign::of(self.kind)) {
            (Subject::Value { value_type }, _) if key.kind().starts_with(KIND_PREFIX) => {
                let of = registers::required_type(node, key.kind(), value_type.as_deref())?;
                let read = |row: &ImportRow| match is_stored {
                    true => of.current(&node.system, &decode(&row.value)?),
                    false => of.put(&node.system, row).map(|(_, written)| written),
                };
                Ok(each(rows, read).await)
            }
            (Subject::Value { .. }, Some(foreign)) if is_stored => {
                let plain = each(rows, |row| self.current(&decode(&row.value)?)).await;
                let plain = plain.into_iter().map(|state| foreign::unwrapped(&state?));
                foreign.try_states(plain.collect(), true).await
            }
            (Subject::Value { .. }, Some(foreign)) => {
                let given = rows.iter().map(|row| Ok((row.version, stored::decode(&row.value)?)));
                foreign.try_states(given.collect(), false).await
            }
            (Subject::Value { .. }, None) if is_stored => {
                Ok(each(rows, |row| self.current(&decode(&row.value)?)).await)
            }
            (Subject::Value { .. }, None) => {
                Ok(each(rows, |row| Ok(reading::given_state(&node.system, self.kind, row)?.1)).await)
            }
            (Subject::Row { field, .. }, Some(foreign)) => {
                foreign
                    .try_rows(field, &Vec::from_iter(rows.iter().map(|row| row.value.clone())), is_stored)
                    .await
            }
            (Subject::Row { field, owner }, None) => {
                self.try_rows((key, field), owner, rows, is_stored).await
            }
            // It declares all its collections.
            (Subject::Collections, Some(_)) => Ok(each(rows, |_| Ok(Bytes::from_static(b"[]"))).await),
            (Subject::Collections, None) => {
                let json = |row: &ImportRow| {
                    let collections = describe::collections(&node.system, self.kind, &row.value)?;
                    serde_json::to_vec(&collections).map(Bytes::from).map_err(|error| error.to_string())
                };
                Ok(each(rows, json).await)
            }
            (Subject::Call { method, is_cast }, _) => {
                let messages = rows.iter().map(|row| reading::message(method, row)).collect();
                let checked = reading::check_calls(self.leader, self.kind, keys, messages, *is_cast).await?;
                Ok(checked.into_iter().map(|checked| checked.map(|()| Bytes::new())).collect())
            }
        }
    }

    /// A stored state as this build writes it.
    pub(super) fn current(&self, stored: &Tagged) -> Result<Bytes, String> {
        Ok(self.kind.rewrite(&self.leader.node.system, stored, Form::Readable)?.0)
    }

    async fn try_rows(
        &self,
        (key, field): (&Key, &str),
        owner: &Option<Bytes>,
        rows: &[ImportRow],
        is_stored: bool,
    ) -> Result<Tried, Error> {
        let system = &self.leader.node.system;
        let of = describe::row_type(self.leader, self.kind, (key, field), owner.clone())?;
        let of = of.ok_or_else(|| Error::invalid(format_args!("`{field}`: {UNKNOWN_ROWS}")))?;
        let read = |value: &[u8]| {
            if is_stored { Ok((of.rewrite)(value, Form::Readable)?.0) } else { (of.value)(value) }
        };
        Ok(each(rows, |row| {
            contain(|| system.scope(|| read(&row.value))).map_err(|_| "decoding it panicked")?
        })
        .await)
    }
}

async fn each(rows: &[ImportRow], read: impl Fn(&ImportRow) -> Result<Bytes, String>) -> Tried {
    let mut tried = Vec::with_capacity(rows.len());
    for row in rows {
        tokio::task::coop::consume_budget().await;
        tried.push(read(row).map_err(Rejection::from));
    }
    tried
}

fn decode(stored: &[u8]) -> Result<Tagged, String> {
    postcard::from_bytes(stored).map_err(|_| "the stored row is malformed".to_owned())
}
