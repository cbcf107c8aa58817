//! Indexes: the keys of a kind, ordered by a function of their states. Each shard indexes its own keys, in the entries of their turns.
//!
//! A leader keeps every index that its shard has *registered* exact, or drops it before it writes a state of that kind.
//! An earlier leader may have had another function, so a leader answers queries only after its [`check`].
//! [`books::indexes`](crate::books::indexes) has what it knows of them.

pub(crate) mod build;
mod check;

use bytes::Bytes;
use shards::Unread;

use crate::books::Cached;
use crate::error::Error;
use crate::format::rows::end_of;
use crate::format::rows::indexes::{Fingerprint, entries};
use crate::format::wire::Reply;
use crate::leader::{Leader, State};

/// Where the entries of an index are.
pub(crate) struct Entries {
    pub(crate) prefix: Bytes,
    /// The key of any of them, which shows a caller whether its bounds have the right type.
    pub(crate) example: Option<Bytes>,
}

/// The error has the caller retry until the index is complete.
pub(crate) fn locate(
    leader: &Leader,
    (state, cached): (&State, &Cached<'_>),
    (kind, name): (&str, &str),
    expected: Option<Fingerprint>,
) -> Result<Result<Entries, Reply>, Unread> {
    let Some(index) = state.indexes.complete(&leader.node, (kind, name), expected) else {
        let cause = Error::IndexIncomplete { kind: kind.to_owned(), index: name.to_owned() };
        return Ok(Err(Reply::Retry { leader: None, cause }));
    };
    let prefix = entries(index.registered.id);
    if index.example.get().is_none()
        && let Some((row, _)) = cached.first(prefix.clone(), &end_of(&prefix))?
    {
        index.example.get_or_init(|| Bytes::copy_from_slice(&row[prefix.len()..]));
    }
    Ok(Ok(Entries { prefix, example: index.example.get().cloned() }))
}
