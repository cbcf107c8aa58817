//! The messages of an import. They need version 5 of the store.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use values::signature::Structure;

/// What the rows of an import must be. It travels in JSON, which a server in another language writes too.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Target {
    /// Of a state, or of a method's arguments.
    pub structure: Structure,
    /// Of the state's type.
    pub version: u32,
    /// The collections that a new key has.
    pub collections: Vec<CollectionTarget>,
    /// The method has no reply.
    pub is_cast: bool,
}

/// The rows of a map or a log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CollectionTarget {
    /// The path of its field.
    pub field: String,
    /// Its keys are the numbers of its entries.
    pub is_log: bool,
    /// Of its keys.
    pub key: Structure,
    /// Of its values.
    pub value: Structure,
}

/// Rows for one kind. Executing it again applies none of them twice.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Batch {
    /// The kind.
    pub kind: String,
    /// What the rows are.
    pub action: Action,
    /// They are only checked.
    pub is_dry_run: bool,
    /// Those of one key are adjacent, and take effect in this order.
    pub rows: Vec<ImportRow>,
}

/// What an import does with a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// It becomes the state of its key, unless that has one.
    Insert,
    /// It becomes the state of its key.
    Replace,
    /// It is the arguments of a method.
    Call {
        /// The tag of the method's message.
        method: String,
        /// As in [`Target`].
        is_cast: bool,
    },
}

/// A state with some of its collections' rows, or the arguments of a call. Values are in CBOR, as a tool writes it from JSON.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ImportRow {
    /// Without its kind.
    pub key: String,
    /// Its idempotency key. An insertion needs none.
    pub id: String,
    /// Of the state's type. `None` is the current one.
    pub version: Option<u32>,
    /// A collection with rows has an id from 1 in it, and any other has 0.
    pub value: Bytes,
    /// The highest id that a collection may have. It is the same in all parts of a key.
    pub ids: u16,
    /// The id of a collection, a key or number, and a value.
    pub elements: Vec<(u16, Bytes, Bytes)>,
    /// Further elements follow, so the state is not stored yet.
    pub is_partial: bool,
    /// From the [outcome](Outcome::Staged) of the key's previous part.
    pub staging: Option<u64>,
}

impl ImportRow {
    /// In one part of a key.
    pub const ELEMENTS_MAX: usize = super::wire::PutBack::ROWS_MAX;
    /// Of a state or an element, with its field names.
    pub const BYTES_MAX: usize = 2 * super::wire::TURN_BYTES_MAX;
}

/// What has become of a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It is valid, in a dry run.
    Valid,
    /// It has taken effect.
    Stored,
    /// Its key has a state, which is unchanged.
    Kept,
    /// An earlier attempt or import has applied it.
    Repeated,
    /// Its elements wait for the key's next part.
    Staged(u64),
    /// Its type or its handler has rejected it.
    Rejected(Rejection),
}

/// Why a row was rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    /// The position of the element that is at fault, if it is not the row's own value.
    pub element: Option<u32>,
    /// It begins with the path of a field in backticks and a colon, if that is known.
    pub reason: String,
}

impl From<String> for Rejection {
    fn from(reason: String) -> Self {
        Self { element: None, reason }
    }
}

/// The version of the store that an import needs.
pub(crate) const IMPORT_VERSION: u32 = 5;

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const PROTOCOL: u16 = 1;
