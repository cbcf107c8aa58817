//! The types of a collection's rows, for an import. `Map` and `Log` deserialise without bounds, so `#[derive(Wire)]` finds them.

use std::any::Any;

use bytes::Bytes;
use genserver::__private::{AnyRows, KeySearch};
use genserver::Wire;
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::cbor::Form;
use values::keys;
use values::signature::Structure;
use values::stored::{self, forms};

use super::{Log, Map};
use crate::format::given;
use crate::format::sort_key::MapKey;

/// Converts what a tool has written in CBOR into its stored form. Call it in the scope of a system.
type Read = fn(&[u8]) -> Result<Bytes, String>;

#[derive(Clone, Copy)]
pub(crate) struct RowType {
    pub(crate) key: Read,
    pub(crate) value: Read,
    /// Converts a stored value into what its type writes now.
    pub(crate) current: Read,
    /// Of the keys and of the values.
    pub(crate) structures: fn() -> [Structure; 2],
}

impl RowType {
    /// Of the collection in the state `S` whose type has this name.
    pub(crate) fn find<S: Wire>(collection: &'static str) -> Option<Self> {
        KeySearch::run::<S>(collection)?.downcast().ok().map(|found| *found)
    }

    pub(crate) fn of<K: Serialize + DeserializeOwned, V: Serialize + DeserializeOwned>() -> Self {
        Self {
            key: |given| keys::encode(&stored::decode_exact::<K>(given)?),
            value: |given| Ok(given::read::<V>(given)?.1),
            current: |stored| Ok(forms::rewrite::<V>(stored, Form::Readable)?.0),
            structures: || [Structure::of::<K>(), Structure::of::<V>()],
        }
    }
}

#[doc(hidden)]
impl<K: MapKey + Serialize + DeserializeOwned, V: Serialize + DeserializeOwned> AnyRows for Map<K, V> {
    fn describe_rows() -> Box<dyn Any> {
        Box::new(RowType::of::<K, V>())
    }
}

#[doc(hidden)]
impl<T: Serialize + DeserializeOwned> AnyRows for Log<T> {
    fn describe_rows() -> Box<dyn Any> {
        Box::new(RowType::of::<u64, T>())
    }
}
