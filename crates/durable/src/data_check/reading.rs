//! Has the types of one kind read its stored values.

use std::collections::BTreeMap;

use bytes::Bytes;
use genserver::signature::Signature;
use genserver::{System, Tagged};
use keyed::Key;
use values::cbor::{Form, Ignored};
use values::stored::forms::Rewrite;
use values::stored::unknown::Unknown;
use values::stored::{self, Tree, losses};

use super::report::{Finding, Loss};
use crate::collections::row_type::{RowType, UNKNOWN_ROWS};
use crate::error::Error;
use crate::foreign::{self, Foreign};
use crate::format::import::Rejection;
use crate::format::registers::{Put, Register};
use crate::format::rows::collections::Header;
use crate::format::value_type::ValueType;
use crate::format::wire::{Ask, Withdraw, untagged};
use crate::kind::AnyKind;
use crate::link::Link;
use crate::server::{Server, contain};
use crate::turns::naming;

pub(super) struct Reader<'a> {
    system: &'a System,
    of: Types<'a>,
    /// By the name of a collection's type.
    row_types: BTreeMap<&'static str, Option<RowType>>,
    /// It takes no turn, and only reads messages.
    server: Option<Box<dyn Server>>,
}

#[derive(Clone, Copy)]
enum Types<'a> {
    Kind(&'a dyn AnyKind),
    Registers(ValueType),
}

/// A collection with rows.
pub(super) struct Collection {
    pub(super) field: String,
    pub(super) header: Header,
    of: Option<RowType>,
}

impl<'a> Reader<'a> {
    pub(super) fn of_kind(system: &'a System, kind: &'a dyn AnyKind) -> Self {
        Self { system, of: Types::Kind(kind), row_types: BTreeMap::new(), server: None }
    }

    pub(super) fn of_registers(system: &'a System, of: ValueType) -> Self {
        Self { system, of: Types::Registers(of), row_types: BTreeMap::new(), server: None }
    }

    pub(super) async fn states(
        &mut self,
        states: &[Tagged],
    ) -> Result<Vec<(Finding, Vec<Collection>)>, Error> {
        if let Types::Kind(kind) = self.of
            && let Some(foreign) = Foreign::of(kind)
        {
            return foreign_states(self.system, (kind, foreign), states).await;
        }
        let mut read = Vec::with_capacity(states.len());
        for state in states {
            tokio::task::coop::consume_budget().await;
            let found = match self.of {
                Types::Kind(kind) => self.state(kind, state),
                Types::Registers(of) => postcard::from_bytes(&state.body)
                    .map_err(|_| "the stored register is malformed".to_owned())
                    .and_then(|register| Ok((self.register(of, &register)?, Vec::new()))),
            };
            read.push(split(found));
        }
        Ok(read)
    }

    fn state(&mut self, kind: &dyn AnyKind, state: &Tagged) -> Result<(Finding, Vec<Collection>), String> {
        let system = self.system;
        let (_, ignored) = kind.examine(system, state).map_err(|unsound| unsound.to_string())?;
        let rewrite = |body: &[u8], form| {
            kind.rewrite(system, &Tagged { body: Bytes::copy_from_slice(body), ..state.clone() }, form)
        };
        let finding = match kind.is_current(state) {
            true => compare(&state.body, &ignored, &rewrite)?,
            // An upgrade drops elements on purpose.
            false => Finding::Read(losses(&state.body, &ignored, &rewrite)?),
        };
        let stored = Header::all_of(state);
        if stored.iter().all(|(_, header)| header.len() == 0) {
            return Ok((finding, Vec::new()));
        }
        let (_, _, typed) = kind.rewrite_with_collections(system, state, Form::Compact)?;
        let collection = |(field, header): (String, Header)| {
            let (_, name) = typed.iter().find(|(typed, _)| typed.id() == header.id() && header.len() > 0)?;
            let of = *self.row_types.entry(name).or_insert_with(|| kind.row_type(name));
            Some(Collection { field, header, of })
        };
        Ok((finding, stored.into_iter().filter_map(collection).collect()))
    }

    fn register(&self, of: ValueType, register: &Register) -> Result<Finding, String> {
        let Some(value) = &register.value else { return Ok(WHOLE) };
        let rewrite = |body: &[u8], form| self.contained(|| (of.rewrite_as)(body, form));
        let read = register.named_by_signature().map(|named| (rewrite(&named, Form::Readable), named));
        if self.contained(|| Ok(of.current(self.system, register)))?.is_some() {
            let Some((Ok((_, ignored)), named)) = read else { return Ok(WHOLE) };
            return compare(&named, &ignored, &rewrite);
        }
        Err(match read {
            _ if (value.tag.as_str(), value.version) != (of.tag, of.version) => {
                format!(
                    "it is `{}` version {}, and not `{}` version {}",
                    value.tag, value.version, of.tag, of.version
                )
            }
            Some((Err(reason), _)) => reason,
            _ => format!("it does not fit `{}`", of.tag),
        })
    }

    /// The rows have only their ordered keys.
    pub(super) async fn rows(
        &mut self,
        collection: &Collection,
        rows: &[(Bytes, Bytes)],
    ) -> Result<Vec<Finding>, Error> {
        let is_map = matches!(collection.header, Header::Map { .. });
        if let Types::Kind(kind) = self.of
            && let Some(foreign) = Foreign::of(kind)
        {
            return foreign_rows(foreign, (&collection.field, is_map), rows).await;
        }
        let Some(of) = collection.of else {
            return Ok(rows.iter().map(|_| Finding::Unchecked(UNKNOWN_ROWS.to_owned())).collect());
        };
        let read = |(key, value): &(Bytes, Bytes)| {
            if is_map {
                (of.check_key)(key)?;
            }
            compare(value, &(of.read)(value)?, &of.rewrite)
        };
        Ok(rows.iter().map(|row| finding(self.contained(|| read(row)))).collect())
    }

    pub(super) async fn message(&mut self, key: &Key, message: &Tagged) -> Finding {
        // The call of a workflow is withdrawn by the next leader, and sent again.
        if message.is::<Ask>() || message.is::<Withdraw>() {
            return WHOLE;
        }
        match self.of {
            Types::Registers(of) => finding(match untagged::<Put>(message) {
                Some(Put { value, names, .. }) => {
                    self.register(of, &Register { value, names, ..Register::default() })
                }
                None => Err("it is no write of a register".to_owned()),
            }),
            Types::Kind(kind) => {
                finding(self.cast(kind, key, message).await.map(|()| WHOLE).map_err(|error| match error {
                    Error::RolledBack { reason } | Error::Invalid { reason } => reason,
                    error => error.to_string(),
                }))
            }
        }
    }

    async fn cast(&mut self, kind: &dyn AnyKind, key: &Key, message: &Tagged) -> Result<(), Error> {
        if let Some(check) = kind.options().check_foreign_cast(message) {
            return Ok(check.await?);
        }
        let server = match &mut self.server {
            Some(server) => server,
            none => none.insert(kind.load(self.system, &Link::detached(key.clone()), None)?.0),
        };
        let message = naming::readable(self.system, &mut **server, message)?;
        Ok(server.check_cast(&message, &Signature::default()).map(drop)?)
    }

    fn contained<T>(&self, read: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
        contain(|| self.system.scope(read)).map_err(|_| "decoding it panicked")?
    }
}

/// What the next write of a value would leave out.
fn compare(stored: &[u8], ignored: &Ignored, rewrite: &Rewrite<'_>) -> Result<Finding, String> {
    // A value that is too deep to be read without its type is not compared.
    let shortened = || {
        let (written, _) = rewrite(stored, ignored.form).ok().filter(|(written, _)| written != stored)?;
        losses::shortened_list(&stored::decode(stored).ok()?, &stored::decode(&written).ok()?)
    };
    match shortened() {
        Some(path) => Ok(Finding::Shortened(path)),
        None => losses(stored, ignored, rewrite).map(Finding::Read),
    }
}

fn losses(stored: &[u8], ignored: &Ignored, rewrite: &Rewrite<'_>) -> Result<Vec<Loss>, String> {
    let Some(unknown) = Unknown::of(stored, ignored, rewrite)? else { return Ok(Vec::new()) };
    let (written, _) = rewrite(stored, ignored.form)?;
    let unwritten = losses::unwritten_fields(&stored::decode(stored)?, &stored::decode(&written)?);
    let loss = |field| Loss {
        may_be_renamed: unwritten.iter().any(|(name, is_beside)| *name == field && *is_beside),
        field,
    };
    Ok(unknown.fields_with_values().into_iter().map(loss).collect())
}

async fn foreign_states(
    system: &System,
    (kind, foreign): (&dyn AnyKind, &Foreign),
    states: &[Tagged],
) -> Result<Vec<(Finding, Vec<Collection>)>, Error> {
    let plain = |state| foreign::unwrapped(&kind.rewrite(system, state, Form::Readable)?.0);
    let plain = Vec::from_iter(states.iter().map(plain));
    let written = foreign.try_states(plain.clone(), true).await?;
    let current = kind.options().schema.as_ref().map(|schema| schema.current.version);
    let compare = |(stored, written): (Result<(Option<u32>, Tree), _>, Result<Bytes, _>)| {
        let both = stored.and_then(|stored| Ok((stored, written?)));
        let ((version, stored), written) = both.map_err(|rejection: Rejection| rejection.reason)?;
        let written: Tree = stored::decode(&written)?;
        let filled = Header::all_in(&written).into_iter().filter(|(_, header)| header.len() > 0);
        let collections = filled.map(|(field, header)| Collection { field, header, of: None }).collect();
        // An upgrade drops fields on purpose.
        Ok((if version == current { unwritten(&stored, &written) } else { WHOLE }, collections))
    };
    Ok(plain.into_iter().zip(written).map(compare).map(split).collect())
}

async fn foreign_rows(
    foreign: &Foreign,
    (field, is_map): (&str, bool),
    rows: &[(Bytes, Bytes)],
) -> Result<Vec<Finding>, Error> {
    let (keys, values): (Vec<_>, Vec<_>) = rows.iter().cloned().unzip();
    let mut keys = if is_map { foreign.check_keys(field, &keys).await? } else { Vec::new() }.into_iter();
    let written = foreign.try_rows(field, &values, true).await?;
    let compare = |(value, written): (&Bytes, Result<Bytes, Rejection>)| {
        keys.next().transpose()?;
        let written = written.map_err(|rejection| rejection.reason)?;
        Ok(unwritten(&stored::decode(value)?, &stored::decode(&written)?))
    };
    Ok(values.iter().zip(written).map(compare).map(finding).collect())
}

fn unwritten(stored: &Tree, written: &Tree) -> Finding {
    if let Some(path) = losses::shortened_list(stored, written) {
        return Finding::Shortened(path);
    }
    let fields = losses::unwritten_fields(stored, written).into_iter();
    Finding::Read(fields.map(|(field, may_be_renamed)| Loss { field, may_be_renamed }).collect())
}

fn finding(read: Result<Finding, String>) -> Finding {
    read.unwrap_or_else(Finding::Unreadable)
}

fn split(read: Result<(Finding, Vec<Collection>), String>) -> (Finding, Vec<Collection>) {
    read.unwrap_or_else(|reason| (Finding::Unreadable(reason), Vec::new()))
}

/// A value that loses nothing.
const WHOLE: Finding = Finding::Read(Vec::new());
