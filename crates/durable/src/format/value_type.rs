//! The type of a register's value, as its writer has it or as a node has declared it.

use bytes::Bytes;
use genserver::{System, Wire};
use values::cbor::{self, Form};
use values::stored::{Place, forms};

use crate::build_id::build_of_type;
use crate::format::registers::{Put, Register};

#[derive(Debug, Clone, Copy)]
pub(crate) struct ValueType {
    pub(crate) tag: &'static str,
    build: fn() -> u64,
    merge: fn(&System, &Register, &Put) -> Result<Option<Bytes>, String>,
    rewrite: fn(&[u8]) -> Option<Bytes>,
}

impl ValueType {
    pub(crate) fn of<T: Wire>() -> Self {
        let rewrite = |named: &[u8]| Some(forms::rewrite::<T>(named, Form::of(named)).ok()?.0);
        Self { tag: T::TAG, build: build_of_type::<T>, merge: merge::<T>, rewrite }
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
        system.scope(|| (self.rewrite)(named))
    }
}

fn merge<T: Wire>(system: &System, register: &Register, put: &Put) -> Result<Option<Bytes>, String> {
    let has_unknown = |old: &[u8]| cbor::decode::<T>(old).is_ok_and(|(_, ignored)| !ignored.is_empty());
    let Some(old) = register.named_by_signature().filter(|old| has_unknown(old)) else { return Ok(None) };
    let new = put.value.as_ref().and_then(|value| put.names.read::<T>(system, value));
    let new = new.ok_or("the value does not read back")?;
    let merged = forms::replace_at(Place::Register, &old, &new, Form::Readable)?;
    Ok((merged != forms::write(&new, Form::Readable)?).then_some(merged))
}
