//! The types of a collection's rows, for an import. `Map` and `Log` deserialise without bounds, so `#[derive(Wire)]` finds them.

use std::any::Any;

use bytes::Bytes;
use genserver::__private::AnyRows;
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::cbor::{Form, Ignored};
use values::keys;
use values::signature::Structure;
use values::stored::{self, Tree, forms};

use super::{Log, Map};

/// Converts what a tool has written in CBOR into its stored form. Call it in the scope of a system.
type Read = fn(&[u8]) -> Result<Bytes, String>;

#[derive(Clone, Copy)]
pub(crate) struct RowType {
    pub(crate) key: Read,
    pub(crate) value: Read,
    /// Of the keys and of the values.
    pub(crate) structures: fn() -> [Structure; 2],
}

impl RowType {
    pub(crate) fn of<K: Serialize + DeserializeOwned, V: Serialize + DeserializeOwned>() -> Self {
        Self {
            key: |given| keys::encode(&stored::decode_exact::<K>(given)?),
            value: read_value::<V>,
            structures: || [Structure::of::<K>(), Structure::of::<V>()],
        }
    }
}

fn read_value<V: Serialize + DeserializeOwned>(given: &[u8]) -> Result<Bytes, String> {
    let (value, ignored) = stored::decode_noting::<V>(given)?;
    if let Err(rounded) = ignored.check_numbers(&value) {
        return Err(rounded.to_string());
    }
    let written = forms::write(&value, Form::Readable)?;
    no_unknown_field(&ignored, given, &written)?;
    Ok(written)
}

/// Fails if a type has dropped a field of `given`, which it has written again as `written`.
///
/// serde reports none in a flattened or tagged part. There a field counts as dropped if it is not written again, unless it is empty.
pub(crate) fn no_unknown_field(ignored: &Ignored, given: &[u8], written: &[u8]) -> Result<(), String> {
    let unknown = match &ignored.with_value {
        Some(name) => Some(name.clone()),
        None if ignored.is_partial && !ignored.candidates().is_empty() => {
            dropped(&stored::decode(given)?, &stored::decode(written)?)
        }
        None => None,
    };
    unknown.map_or(Ok(()), |name| Err(format!("unknown field `{name}`")))
}

fn dropped(given: &Tree, written: &Tree) -> Option<String> {
    let (Tree::Map(fields), Tree::Map(kept)) = (given, written) else { return None };
    // Under an alias, or as a key in another spelling, it is written with another name.
    if kept.iter().any(|(name, _)| fields.iter().all(|(given, _)| given != name))
        && fields.len() <= kept.len()
    {
        return None;
    }
    fields.iter().find_map(|(name, value)| match kept.iter().find(|(kept, _)| kept == name) {
        Some((_, again)) => dropped(value, again),
        None => (value.adds_to(&Tree::Null) && *value != Tree::Bool(false)).then(|| name.name()),
    })
}

#[doc(hidden)]
impl<K: Serialize + DeserializeOwned, V: Serialize + DeserializeOwned> AnyRows for Map<K, V> {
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
