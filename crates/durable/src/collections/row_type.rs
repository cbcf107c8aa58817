//! The types of a collection's rows, for whatever reads them outside a turn. `Map` and `Log` deserialise without bounds, so `#[derive(Wire)]` finds them.

use std::any::Any;
use std::cell::RefCell;

use bytes::Bytes;
use genserver::__private::{AnyRows, KeySearch};
use genserver::Wire;
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::cbor::{Form, Ignored};
use values::keys::{self, KeyModel};
use values::signature::Structure;
use values::stored::forms::{self, RewriteFn};
use values::stored::{self, Place};

use super::{Log, Map, in_state};
use crate::format::encoding::ordered;
use crate::format::given;
use crate::format::sort_key::MapKey;

/// Converts what a tool has written in CBOR into its stored form. Call it in the scope of a system.
type Read = fn(&[u8]) -> Result<Bytes, String>;

#[derive(Clone, Copy)]
pub(crate) struct RowType {
    pub(crate) key: Read,
    pub(crate) value: Read,
    /// Converts a stored value into what its type writes now.
    pub(crate) rewrite: RewriteFn,
    /// The same, with the fields that the type lacks.
    pub(crate) convert: Read,
    pub(crate) read: fn(&[u8]) -> Result<Ignored, String>,
    pub(crate) check_key: fn(&[u8]) -> Result<(), String>,
    pub(crate) key_model: fn() -> KeyModel,
    /// Of the keys and of the values.
    pub(crate) structures: fn() -> [Structure; 2],
    pub(crate) stored_structures: fn() -> [Structure; 2],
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
            rewrite: forms::rewrite::<V>,
            convert: |stored| {
                forms::replace_at(Place::Unchanged, stored, &read::<V>(stored)?.0, Form::Readable)
            },
            read: |stored| Ok(read::<V>(stored)?.1),
            check_key: |stored| {
                keys::check::<K>(stored).and_then(|()| ordered::decode::<K>(stored).map(drop))
            },
            key_model: KeyModel::of::<K>,
            stored_structures: || [Structure::of_stored::<K>(&no_rows), Structure::of_stored::<V>(&no_rows)],
            structures: || [Structure::of::<K>(), Structure::of::<V>()],
        }
    }
}

fn read<V: Serialize + DeserializeOwned>(stored: &[u8]) -> Result<(V, Ignored), String> {
    let (value, ignored) = stored::decode_noting::<V>(stored)?;
    ignored.check_numbers(&value).map_err(|error| error.to_string())?;
    Ok((value, ignored))
}

/// Only a state has collections.
fn no_rows(_: &'static str) -> [Structure; 2] {
    [Structure::Any, Structure::Any]
}

/// That of a state, with the types of its rows.
pub(crate) fn stored_structure<S: Wire>() -> Structure {
    let rows = |name| RowType::find::<S>(name).map_or_else(|| no_rows(name), |of| (of.stored_structures)());
    in_state(None, true, || Structure::of_stored::<S>(&rows)).0
}

/// A collection in a field that each state of a type has. One in an `Option`, a list or a variant is none.
pub(crate) struct DeclaredCollection {
    /// For each field on the way to it, the name and the aliases.
    pub(crate) path: Vec<Vec<String>>,
    pub(crate) is_log: bool,
    pub(crate) of: Option<RowType>,
}

impl DeclaredCollection {
    pub(crate) fn all_of<S: Wire>() -> Vec<Self> {
        let types = RefCell::new(Vec::new());
        let rows = |name| {
            types.borrow_mut().push(RowType::find::<S>(name));
            no_rows(name)
        };
        let structure = in_state(None, true, || Structure::of_stored::<S>(&rows)).0;
        let mut found = Vec::new();
        Self::find(&structure, Some(&[]), &mut types.into_inner().into_iter(), &mut found);
        found
    }

    /// `types` has one item for each collection of the structure, in order. `path` is `None` in a part that a state may lack.
    fn find(
        structure: &Structure,
        path: Option<&[Vec<String>]>,
        types: &mut dyn Iterator<Item = Option<RowType>>,
        found: &mut Vec<Self>,
    ) {
        let mut optional =
            |parts: Vec<&Structure>| parts.into_iter().for_each(|part| Self::find(part, None, types, found));
        match structure.opened() {
            Structure::Option(part) | Structure::List(part) | Structure::Set(part) => optional(vec![part]),
            Structure::Map(key, value) => optional(vec![key, value]),
            Structure::Tuple(parts) => optional(parts.iter().collect()),
            Structure::Enum(variants) => optional(variants.iter().map(|variant| &variant.of).collect()),
            Structure::Struct(fields) => {
                for field in fields {
                    let path = path.map(|path| [path, std::slice::from_ref(&field.names)].concat());
                    Self::find(&field.of, path.as_deref(), types, found);
                }
            }
            collection @ (Structure::Log(_) | Structure::Rows(..)) => {
                let (is_log, of) = (matches!(collection, Structure::Log(_)), types.next().flatten());
                found.extend(path.map(|path| Self { path: path.to_vec(), is_log, of }));
            }
            _ => {}
        }
    }

    /// Whether a dotted path leads to it.
    pub(crate) fn is_at(&self, path: &str) -> bool {
        path.split('.').count() == self.path.len()
            && path.split('.').zip(&self.path).all(|(step, names)| names.iter().any(|name| name == step))
    }
}

pub(crate) const UNKNOWN_ROWS: &str =
    "the type of this collection is unknown: derive `Wire` for each struct that contains it";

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
