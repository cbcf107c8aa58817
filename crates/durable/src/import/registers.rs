//! The values of registers, for an import or an export. A row is a `Put` without a `Keep`, so it replaces the whole value.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use genserver::{System, Tagged, Wire};
use keyed::Key;
use serde::{Deserialize, Serialize};
use values::signature::Structure;
use values::stored::{self, Tree, Value};

use super::comparing::sorted;
use super::storing::{STATES_AT_ONCE, outcome_of};
use super::{Batch, Comparison, Existing, ImportRow, Outcome, Shard, Stop, Target, Written};
use crate::error::Error;
use crate::format::registers::{KIND_PREFIX, Put, Register};
use crate::format::rows::{Expiring, turns};
use crate::format::value_type::ValueType;
use crate::format::wire::{Call, Identity, TURN_BYTES_MAX, tagged};
use crate::node::Node;
use crate::server::contain;
use crate::version::Version;

#[derive(Clone, Copy)]
pub(super) enum RegisterType {
    Typed(ValueType),
    /// That of Python and of the command line. It is stored as its text.
    Json,
}

#[derive(Serialize, Deserialize)]
struct JsonText(String);

impl Wire for JsonText {
    const TAG: &'static str = "json";
}

impl Shard<'_> {
    pub(super) async fn set_registers(
        &self,
        keys: &[Key],
        batch: &Batch,
        value_type: Option<&str>,
        replaces: bool,
    ) -> Result<Vec<Outcome>, Stop> {
        let of = required_type(&self.leader.node, &batch.kind, value_type)?;
        self.prefetch(keys, &batch.rows).await?;
        let mut writes = Vec::with_capacity(keys.len());
        for (key, row) in keys.iter().zip(&batch.rows) {
            writes.push(self.set_register((key, row), of, replaces, batch.is_dry_run));
        }
        stream::iter(writes).buffered(STATES_AT_ONCE).try_collect().await
    }

    async fn set_register(
        &self,
        (key, row): (&Key, &ImportRow),
        of: RegisterType,
        replaces: bool,
        is_dry_run: bool,
    ) -> Result<Outcome, Stop> {
        tokio::task::coop::consume_budget().await;
        let (put, written) = match of.put(&self.leader.node.system, row) {
            Ok(read) => read,
            Err(reason) => return Ok(Outcome::Rejected(reason.into())),
        };
        let compared = async |was_applied| {
            let existing = self.existing_register(key, of, &written).await?;
            Ok(Outcome::Compared(Comparison { existing, was_applied }))
        };
        match (is_dry_run, replaces) {
            (true, true) => return Ok(Outcome::Valid),
            (true, false) => return compared(self.was_applied(key, row).await?).await,
            (false, _) if self.was_applied(key, row).await? => return Ok(Outcome::Repeated),
            (false, _) => {}
        }
        let message = tagged(&Put { expected: (!replaces).then_some(Version::ABSENT), ..put });
        let identity = Identity::Named(row.id.clone());
        match self.send(Call { key: key.clone(), message, is_cast: false, identity }).await? {
            Ok(reply) => match postcard::from_bytes::<Result<Version, Version>>(&reply) {
                Ok(Ok(_)) => Ok(Outcome::Stored),
                Ok(Err(_)) => compared(false).await,
                Err(_) => Err(Error::UnreadableReply.into()),
            },
            Err(error) => Ok(outcome_of(error)),
        }
    }

    async fn existing_register(&self, key: &Key, of: RegisterType, new: &[u8]) -> Result<Existing, Stop> {
        let Some(stored) = self.leader.get::<Expiring<Tagged>>(&turns::state(key.as_str())).await? else {
            return Ok(Existing::Absent);
        };
        let old = of.current(&self.leader.node.system, &stored.value);
        let is_equal =
            old.and_then(|old| stored::decode(&old)).map(sorted) == stored::decode(new).map(sorted);
        Ok(if is_equal { Existing::Equal } else { Existing::Different })
    }
}

impl RegisterType {
    /// The write of a row, and its value as the type writes it.
    pub(super) fn put(self, system: &System, row: &ImportRow) -> Result<(Put, Bytes), String> {
        if row.version.is_some_and(|version| version != self.version()) {
            return Err(format!("`$version`: the registers' type has version {}", self.version()));
        }
        let (put, written) = match self {
            Self::Typed(of) => {
                contain(|| of.put(system, &row.value)).map_err(|_| "decoding it panicked")??
            }
            Self::Json => {
                let text = JsonText(stored::decode::<Tree>(&row.value)?.to_string());
                let written =
                    stored::encode(&Value::parse_exact(&text.0).map_err(|error| error.to_string())?)?;
                (Put::outlined(system, &text)?.0, written)
            }
        };
        match tagged(&put).body.len() {
            bytes @ VALUE_BYTES_MAX.. => {
                Err(format!("it has {bytes} bytes, and the limit is {VALUE_BYTES_MAX}"))
            }
            _ => Ok((put, written)),
        }
    }

    /// The value of a stored register as this type writes it.
    pub(super) fn current(self, system: &System, stored: &Tagged) -> Result<Bytes, String> {
        let register = decode(stored)?;
        let current = match self {
            Self::Typed(of) => contain(|| of.current(system, &register)).ok().flatten(),
            Self::Json => register.value.as_ref().filter(|value| value.is::<JsonText>()).and_then(built_in),
        };
        current.ok_or_else(|| "its value has another type than the registers".to_owned())
    }

    fn version(self) -> u32 {
        if let Self::Typed(of) = self { of.version.into() } else { 1 }
    }

    fn tag(self) -> &'static str {
        if let Self::Typed(of) = self { of.tag } else { JsonText::TAG }
    }
}

/// `None` if the node has not declared them, and no type is given.
pub(super) fn target(node: &Node, kind: &str, given: Option<&str>) -> Result<Option<Target>, Error> {
    let describe = |of: RegisterType| Target {
        structure: match of {
            RegisterType::Typed(of) => node.system.scope(of.structure),
            RegisterType::Json => Structure::Any,
        },
        version: of.version(),
        collections: Vec::new(),
        is_cast: false,
        written: Some(Written { tag: of.tag().to_owned(), fields: Vec::new(), older: Vec::new() }),
    };
    Ok(type_of(node, kind, given)?.map(describe))
}

pub(super) fn required_type(node: &Node, kind: &str, given: Option<&str>) -> Result<RegisterType, Error> {
    let undeclared =
        || Error::invalid(format_args!("the node `{}` has not declared `{kind}`", node.system.node()));
    type_of(node, kind, given)?.ok_or_else(undeclared)
}

/// `given` is the tag of a type that needs no declaration.
fn type_of(node: &Node, kind: &str, given: Option<&str>) -> Result<Option<RegisterType>, Error> {
    let declared = kind.strip_prefix(KIND_PREFIX).and_then(|name| node.register_type(name));
    let of = match (declared, given) {
        (None, None) => return Ok(None),
        (Some(of), Some(tag)) if of.tag != tag => {
            return Err(Error::invalid(format_args!("`{kind}` is declared with the type `{}`", of.tag)));
        }
        (Some(of), _) if of.tag != JsonText::TAG => of,
        (Some(_), _) | (None, Some(JsonText::TAG)) => return Ok(Some(RegisterType::Json)),
        (None, Some(tag)) => ValueType::built_in(tag)
            .ok_or_else(|| Error::invalid(format_args!("the type `{tag:.64}` needs a declaration")))?,
    };
    Ok(Some(RegisterType::Typed(of)))
}

/// The value of a stored register without its type: its tag, its version, and the value in CBOR unless it has no names.
pub(crate) fn untyped(stored: &Tagged) -> Result<(Tagged, Option<Bytes>), String> {
    let register = decode(stored)?;
    let named = register.named_by_signature().map(|named| Bytes::copy_from_slice(&named));
    let value = register.value.ok_or("the register has no value")?;
    let cbor = built_in(&value).or(named);
    Ok((value, cbor))
}

fn built_in(value: &Tagged) -> Option<Bytes> {
    if value.is::<JsonText>() {
        let JsonText(text) = values::body::decode(&value.body).ok()?;
        return Some(crate::foreign::of_json(text).encode());
    }
    ValueType::built_in(&value.tag).filter(|of| of.version == value.version)?.of_body(&value.body)
}

fn decode(stored: &Tagged) -> Result<Register, String> {
    postcard::from_bytes(&stored.body).map_err(|_| "the stored register is malformed".to_owned())
}

/// With its names. A turn also writes the row's key, and a receipt.
const VALUE_BYTES_MAX: usize = TURN_BYTES_MAX - (2 << 10);
