//! Keys as they were at a time: reading them from the archive, comparing them with the store, and putting them back.

mod compare;
mod reading;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use netkernel::host::Limit;
use shards::ArchiveError;
use values::stored::{self, Value};

pub use self::compare::Difference;
pub(crate) use self::reading::read;
use crate::error::Error;
use crate::format::encoding::{self, ordered};
use crate::format::registers::{KIND_PREFIX, Put, Register};
use crate::format::rows::collections::Header;
use crate::format::rows::transactions::Values;
use crate::format::wire::{PutBack, tagged};
use crate::kind::AnyKind;
use crate::node::Node;
use crate::status::{Collection, StoredState};

/// The keys of a kind that [`Store::read_past`](crate::Store::read_past) reads.
#[derive(Debug, Clone, Copy)]
pub enum Chosen<'a> {
    /// These.
    Keys(&'a [&'a str]),
    /// All that began with this.
    Prefix(&'a str),
}

/// Some keys at one time. A transaction is there wholly or not at all.
#[derive(Debug)]
#[non_exhaustive]
pub struct Past {
    /// The point.
    pub time: SystemTime,
    /// The chosen keys that had a state then, in order.
    pub keys: Vec<PastKey>,
}

/// The state and the collections that a key had.
pub struct PastKey {
    node: Arc<Node>,
    key: Key,
    state: Tagged,
    /// By the id of their collection, and their ordered key.
    rows: BTreeMap<u64, Vec<(Bytes, Bytes)>>,
}

/// Why keys were not read from the archive, or not put back.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PastError {
    /// The archive cannot give them.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// A key is malformed, or the store does not answer.
    #[error(transparent)]
    Store(#[from] Error),
}

impl PastKey {
    /// The key, without its kind.
    #[must_use]
    pub fn name(&self) -> &str {
        self.key.name()
    }

    /// Its state, and the collections in that.
    #[must_use]
    pub fn state(&self) -> (StoredState, Vec<Collection>) {
        self.node.show(&self.key, &self.state)
    }

    /// The keys and values of a map, or the numbers and entries of a log. `field` is as for [`Durable::rows`](crate::Durable::rows).
    pub fn rows(&self, field: &str) -> impl Iterator<Item = Result<(Value, Value), Error>> + use<'_> {
        let header = headers(&self.state).remove(field);
        self.rows_of(header).iter().map(|(key, value)| {
            let decoded = ordered::decode(key).and_then(|(key, _)| Ok((key, stored::decode_exact(value)?)));
            decoded.map_err(|_| encoding::unreadable::<Value>())
        })
    }

    /// Whether the build of this node would [put it back](Self::put_back). The key's leader checks that again.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the kind forbids it, or cannot read this state.
    pub fn check(&self) -> Result<(), Error> {
        let kind = self.node.kind(self.key.kind());
        kind.map_or(Ok(()), |kind| examine(&self.node, &*kind, &self.key, &self.state).map(drop))
    }

    /// Makes this the key's state again, with its collections and index entries, in one step between two turns. No handler runs.
    ///
    /// **All later changes of this key are lost, and nothing else is undone.** Its reminders, waiting messages and idempotency keys
    /// stay as they are now. What it has sent or emitted since stays sent. A transaction since then is undone only in this key, so
    /// put its other keys back too. A register gets a new version, and the followers of a log get [`Error::Gap`].
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for a workflow or a queue, and for a state that the key's leader cannot read. After [`Error::Unknown`] it
    /// may have taken effect, and after any other error the key is unchanged.
    pub async fn put_back(&self) -> Result<(), Error> {
        self.check()?;
        if self.key.kind().starts_with(KIND_PREFIX) {
            let Register { value, names, .. } = register(&self.state)?;
            return self
                .node
                .client
                .repair(&self.key, tagged(&Put { value, names, ..Put::default() }))
                .await
                .map(drop);
        }
        let mut step = PutBack { ids: self.rows.keys().copied().collect(), ..PutBack::default() };
        let mut bytes = 0;
        for (id, rows) in &self.rows {
            for (key, value) in rows {
                bytes += key.len() + value.len();
                if bytes > STEP_BYTES.get() || step.rows.len() == PutBack::ROWS_MAX {
                    self.send_rows(&mut step).await?;
                    bytes = key.len() + value.len();
                }
                step.rows.push((*id, key.clone(), value.clone()));
            }
        }
        if bytes + self.state.body.len() > STEP_BYTES.get() {
            self.send_rows(&mut step).await?;
        }
        step.state = Some(self.state.clone());
        self.node.client.repair(&self.key, tagged(&step)).await.map(drop)
    }

    /// Stages the rows of a step, if it has any.
    async fn send_rows(&self, step: &mut PutBack) -> Result<(), Error> {
        if !step.rows.is_empty() {
            let reply =
                self.node.client.repair(&self.key, tagged(step)).await.map_err(|error| match error {
                    Error::Unknown { reason } => Error::Unavailable { reason },
                    error => error,
                })?;
            step.staging = Some(postcard::from_bytes(&reply).map_err(|_| Error::UnreadableReply)?);
            step.rows.clear();
        }
        Ok(())
    }

    fn rows_of(&self, header: Option<Header>) -> &[(Bytes, Bytes)] {
        header.and_then(|header| self.rows.get(&header.id())).map_or(&[], Vec::as_slice)
    }
}

impl fmt::Debug for PastKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("PastKey").field(&self.key).finish()
    }
}

/// The values that an older state has in the indexes, if its kind takes it back.
pub(crate) fn examine(node: &Node, kind: &dyn AnyKind, key: &Key, state: &Tagged) -> Result<Values, Error> {
    if kind.options().forbids_put_back {
        return Err(Error::invalid(format_args!(
            "an older state of `{}` would repeat or lose work",
            key.kind()
        )));
    }
    let examined = kind.examine(&node.system, state);
    examined
        .map(|(indexed, _)| indexed)
        .map_err(|unsound| Error::invalid(format_args!("at that time {unsound}")))
}

/// The collections of a state, by their paths.
fn headers(state: &Tagged) -> BTreeMap<String, Header> {
    Header::all_of(state).into_iter().collect()
}

fn register(state: &Tagged) -> Result<Register, Error> {
    postcard::from_bytes(&state.body).map_err(|_| encoding::unreadable::<Register>())
}

/// Other calls to the shard wait behind one step.
const STEP_BYTES: Limit = Limit::new("bytes of a step that puts a key back", 256 << 10, 64);
