//! The type of a register's value, as its writer has it or as a node has declared it.

use bytes::Bytes;
use genserver::{System, Wire};
use values::cbor::{self, Form};
use values::signature::Structure;
use values::stored::forms::{self, RewriteFn};
use values::stored::{self, Place};

use crate::build_id::build_of_type;
use crate::format::given;
use crate::format::registers::{Put, Register};

#[derive(Debug, Clone, Copy)]
pub(crate) struct ValueType {
    pub(crate) tag: &'static str,
    pub(crate) version: u16,
    pub(crate) structure: fn() -> Structure,
    pub(crate) stored_structure: fn() -> Structure,
    pub(crate) rewrite_as: RewriteFn,
    build: fn() -> u64,
    merge: fn(&System, &Register, &Put) -> Result<Option<Bytes>, String>,
    put: PutOfGiven,
    current: fn(&System, &Register) -> Option<Bytes>,
    of_body: fn(&[u8]) -> Option<Bytes>,
}

type PutOfGiven = fn(&System, &[u8]) -> Result<(Put, Bytes), String>;

impl ValueType {
    pub(crate) fn of<T: Wire>() -> Self {
        Self {
            tag: T::TAG,
            version: T::VERSION,
            structure: Structure::of::<T>,
            build: build_of_type::<T>,
            merge: merge::<T>,
            stored_structure: || Structure::of_stored::<T>(&|_| [Structure::Any, Structure::Any]),
            rewrite_as: forms::rewrite::<T>,
            put: put::<T>,
            current: current::<T>,
            of_body: |body| stored::encode(&values::body::decode::<T>(body).ok()?).ok(),
        }
    }

    /// The type with this tag, if every program has it.
    pub(crate) fn built_in(tag: &str) -> Option<Self> {
        let types = [
            Self::of::<()>,
            Self::of::<bool>,
            Self::of::<i64>,
            Self::of::<u64>,
            Self::of::<f64>,
            Self::of::<String>,
            Self::of::<Vec<u8>>,
        ];
        types.into_iter().map(|of| of()).find(|of| of.tag == tag)
    }

    /// The write of a value that a tool has written in CBOR, and that value as this type writes it.
    pub(crate) fn put(self, system: &System, given: &[u8]) -> Result<(Put, Bytes), String> {
        (self.put)(system, given)
    }

    /// The value of a register as this type writes it, in CBOR. `None` if it has another type.
    pub(crate) fn current(self, system: &System, register: &Register) -> Option<Bytes> {
        (self.current)(system, register)
    }

    /// A value in CBOR, from the form in which it travels.
    pub(crate) fn of_body(self, body: &[u8]) -> Option<Bytes> {
        (self.of_body)(body)
    }

    pub(crate) fn is<T: 'static>(self) -> bool {
        self.build() == build_of_type::<T>()
    }

    pub(crate) fn build(self) -> u64 {
        (self.build)()
    }

    /// The new value with the stored fields that this type lacks. `None` if there are none, or if it cannot read the stored value.
    pub(crate) fn merge(
        self,
        system: &System,
        register: &Register,
        put: &Put,
    ) -> Result<Option<Bytes>, String> {
        system.scope(|| (self.merge)(system, register, put))
    }

    /// A value as this type writes it.
    pub(crate) fn rewrite(self, system: &System, named: &[u8]) -> Option<Bytes> {
        Some(system.scope(|| (self.rewrite_as)(named, Form::of(named))).ok()?.0)
    }
}

fn put<T: Wire>(system: &System, given: &[u8]) -> Result<(Put, Bytes), String> {
    let (value, _) = system.scope(|| given::read::<T>(given))?;
    let written = system.scope(|| forms::encode_as(&value, Form::Readable))?;
    Ok((Put::outlined(system, &value)?.0, written))
}

fn current<T: Wire>(system: &System, register: &Register) -> Option<Bytes> {
    let value: T = register.names.read(system, register.value.as_ref().filter(|value| value.is::<T>())?)?;
    system.scope(|| forms::encode_as(&value, Form::Readable)).ok()
}

fn merge<T: Wire>(system: &System, register: &Register, put: &Put) -> Result<Option<Bytes>, String> {
    let has_unknown = |old: &[u8]| cbor::decode::<T>(old).is_ok_and(|(_, ignored)| !ignored.is_empty());
    let Some(old) = register.named_by_signature().filter(|old| has_unknown(old)) else { return Ok(None) };
    let new = put.value.as_ref().and_then(|value| put.names.read::<T>(system, value));
    let new = new.ok_or("the value does not read back")?;
    let merged = forms::replace_at(Place::Register, &old, &new, Form::Readable)?;
    Ok((merged != forms::write(&new, Form::Readable)?).then_some(merged))
}
