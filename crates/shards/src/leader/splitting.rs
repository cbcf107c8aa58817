//! What an application adds so that its shards can split.

use std::sync::Arc;

use bytes::Bytes;

use crate::disk::Broken;
use crate::format::KeyHash;

/// An [`Application`](crate::Application) whose shards can split.
///
/// The leader copies half of the rows to a new shard while it serves. Then it [pauses](crate::Serving::pause) the application and
/// ends it, and both halves start it as after an election. Callers must use [`Router::send_to`](crate::Router::send_to) or
/// [`send_about`](crate::Router::send_about).
pub trait Splitting: Send + Sync {
    /// Sorts the application's rows. `rows` returns all committed rows with a prefix, of which there must be few.
    ///
    /// # Errors
    ///
    /// The node's files have failed.
    #[expect(clippy::type_complexity, reason = "a name would hide what it is")]
    fn owners(&self, rows: &dyn Fn(&[u8]) -> Result<Vec<(Bytes, Bytes)>, Broken>) -> Result<Owners, Broken>;

    /// Whom an operation is for, if its caller has not said which keys it expects the shard to own.
    fn addressee(&self, operation: &[u8]) -> Addressee;
}

/// Says who gets a row in a split, by the row's key.
pub type Owners = Arc<dyn Fn(&[u8]) -> Owner + Send + Sync>;

/// Who gets a row in a split.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// The half that owns this key.
    Key(KeyHash),
    /// Likewise, and the row counts as one of the shard's [keys](crate::rows::Counters::keys).
    CountedKey(KeyHash),
    /// Each half gets a copy.
    Both,
    /// The half that keeps the shard's number.
    Parent,
}

/// Whom an operation is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Addressee {
    /// The owner of this key. A shard that has given it away forwards the operation, **as one of a member**.
    Key(KeyHash),
    /// The shard with this number, whichever keys it owns.
    Number,
    /// All keys that the shard was founded with. A shard that has split refuses it.
    AllKeys,
}
