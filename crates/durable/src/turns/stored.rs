//! The stored state of a loaded key, and the state that a turn would store in its place.

use std::collections::BTreeMap;
use std::sync::Arc;

use genserver::cbor::Ignored;
use genserver::{System, Tagged};
use keyed::Key;

use crate::collections::owned::{self, Owned};
use crate::collections::{Handle, Source};
use crate::error::Error;
use crate::format::encoding;
use crate::format::encoding::unknown::Unknown;
use crate::format::rows::Expiring;
use crate::format::rows::collections::Header;
use crate::format::rows::transactions::Values;
use crate::format::wire::TURN_BYTES_MAX;
use crate::kind::AnyKind;
use crate::server::Server;
use crate::status::{Problem, REPORTED_MAX};

pub(super) struct Stored {
    /// The key's row, if it has one.
    pub(super) row: Option<Expiring<Tagged>>,
    /// The state after the last turn, as this build encodes it. A turn that leaves it the same has changed nothing.
    pub(super) encoded: Tagged,
    /// Whether states are stored with their field names.
    pub(super) has_names: bool,
    unknown: Option<Unknown>,
    pub(super) collections: Owned,
}

/// The state after a turn.
pub(super) struct After {
    pub(super) encoded: Tagged,
    handles: Vec<Handle>,
    pub(super) change: Option<Change>,
}

pub(super) struct Change {
    /// What is stored.
    pub(super) value: Tagged,
    /// How much of that is field names. They do not count towards the limit of a turn, which was set without them.
    pub(super) name_bytes: usize,
    pub(super) collections: owned::Planned,
    pub(super) indexed: Values,
    unknown: Option<Unknown>,
}

/// What encodes and decodes the states of one server.
pub(super) struct Codec<'a> {
    pub(super) system: &'a System,
    pub(super) kind: &'a dyn AnyKind,
    pub(super) server: &'a mut dyn Server,
}

impl Stored {
    /// `codec` has a server that was just loaded from `row`.
    pub(super) fn new(
        codec: &mut Codec<'_>,
        source: Arc<Source>,
        (row, ignored): (Option<Expiring<Tagged>>, &Ignored),
        has_names: bool,
    ) -> Result<Self, Error> {
        // Release 0.1.2 may have backed it up, and a store of version 1 restored it.
        let has_names = has_names || row.as_ref().is_some_and(|row| encoding::is_named(&row.value));
        let (mut encoded, handles) = codec.server.encode(codec.system, &source, has_names)?;
        let (mut unknown, mut tree) = (None, None);
        match row.as_ref().map(|row| &row.value) {
            Some(stored) if *stored == encoded => encoded = stored.clone(),
            Some(stored) => {
                // It may have collections in fields that this build has removed, or does not know.
                tree = Header::may_be_in(&stored.body).then(|| encoding::tree_of(stored)).flatten();
                unknown = Unknown::find(&stored.body, &encoded.body, ignored).map_err(Error::rolled_back)?;
            }
            None => {}
        }
        let collections = Owned::new(source, handles, tree.as_ref());
        if row.is_none() {
            collections.begin_unchanged();
        }
        Ok(Self { row, encoded, has_names, unknown, collections })
    }

    /// About what field names add to a large stored state. A turn that changes nothing may still renew its row.
    pub(super) fn name_bytes(&self) -> usize {
        let named = self.row.as_ref().filter(|row| encoding::is_named(&row.value));
        named.map_or(0, |row| row.value.body.len().saturating_sub(TURN_BYTES_MAX / 2).min(NAME_BYTES_MAX))
    }

    /// The store's version has risen while the server was in memory.
    pub(super) fn use_names(&mut self, codec: &mut Codec<'_>) -> Result<(), Error> {
        (self.encoded, _) = codec.server.encode(codec.system, &self.collections.source, true)?;
        self.has_names = true;
        Ok(())
    }

    /// Encodes the state after a turn. If it has changed, it checks that it can be stored and read again.
    pub(super) fn after_turn(&self, codec: &mut Codec<'_>) -> Result<After, Error> {
        let (encoded, handles) =
            codec.server.encode(codec.system, &self.collections.source, self.has_names)?;
        let is_changed = encoded != self.encoded || owned::is_dirty(&handles);
        let change = is_changed.then(|| self.change(codec, &encoded, &handles)).transpose()?;
        Ok(After { encoded, handles, change })
    }

    fn change(&self, codec: &mut Codec<'_>, encoded: &Tagged, handles: &[Handle]) -> Result<Change, Error> {
        let (source, mut value, mut name_bytes) = (&self.collections.source, encoded.clone(), 0);
        let unknown = self.unknown.as_ref().map(|old| old.carry_into(&encoded.body));
        let unknown = unknown.transpose().map_err(Error::rolled_back)?;
        if self.has_names {
            value.body = unknown.as_ref().map_or(value.body, Unknown::encode);
            let bytes = value.tag.len() + value.body.len() - encoding::tag_of(&value).len();
            name_bytes =
                codec.server.compact_bytes(source)?.map_or(0, |compact| bytes.saturating_sub(compact));
        }
        let examine = |codec: &Codec<'_>, value: &Tagged| {
            let (indexed, ignored) = codec.kind.examine(codec.system, value)?;
            let whole = if unknown.is_some() { Ok(()) } else { encoding::check_whole(&ignored) };
            whole.map(|()| indexed).map_err(Unsound::Unreadable)
        };
        let mut indexed = examine(codec, &value);
        // Release 0.1.2 could store such a state, so this one does too.
        let is_unfit = name_bytes > NAME_BYTES_MAX || matches!(indexed, Err(Unsound::Unreadable(_)));
        if is_unfit && self.has_names && unknown.is_none() && !owned::is_used(handles) {
            let compact = codec.server.encode(codec.system, source, false).ok();
            if let Some((compact, Ok(values))) =
                compact.map(|(compact, _)| (compact.clone(), examine(codec, &compact)))
            {
                self.warn_of_no_names();
                (value, indexed, name_bytes) = (compact, Ok(values), 0);
            }
        }
        let indexed = indexed.map_err(|unsound| match unsound {
            Unsound::Unreadable(reason) => Error::rolled_back(format_args!(
                "the state `{}` cannot be decoded from its own encoding: {reason}",
                encoding::tag_of(&value)
            )),
            unsound @ Unsound::Index { .. } => Error::rolled_back(unsound),
        })?;
        let collections = self.collections.plan(handles, unknown.as_ref().map(Unknown::full))?;
        Ok(Change { value, name_bytes: name_bytes.min(NAME_BYTES_MAX), collections, indexed, unknown })
    }

    fn warn_of_no_names(&self) {
        if self.row.as_ref().is_none_or(|row| encoding::is_named(&row.value)) {
            tracing::warn!(
                key = self.collections.source.key.as_str(),
                "a state is stored without field names, because they take over 1 MiB or its type cannot read them; \
                 a change of its fields needs a new version"
            );
        }
    }

    /// The turn was submitted. `row` is what it has written, if anything.
    pub(super) fn committed(
        &mut self,
        After { encoded, handles, change }: After,
        row: Option<Expiring<Tagged>>,
    ) {
        self.row = row.or(self.row.take());
        let planned = change.map(|change| {
            (self.encoded, self.unknown) = (encoded, change.unknown);
            change.collections
        });
        self.collections.committed(handles, planned);
    }
}

/// Why a stored state cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsound {
    #[error("its state cannot be read: {0}")]
    Unreadable(String),
    #[error("the index `{name}` has failed: {reason}")]
    Index { name: String, reason: String },
}

/// Some of the keys that this leader has found to have a state or row that it cannot read.
#[derive(Default)]
pub(crate) struct Unreadable(BTreeMap<Key, String>);

impl Unreadable {
    pub(crate) fn record(&mut self, key: &Key, reason: String) {
        if self.0.len() < REPORTED_MAX {
            self.0.insert(key.clone(), reason);
        }
    }

    /// The key or some of its rows were deleted.
    pub(crate) fn forget(&mut self, key: &Key) {
        self.0.remove(key);
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        self.0
            .iter()
            .map(|(key, reason)| Problem::Unreadable { key: key.to_string(), reason: reason.clone() })
    }
}

/// With the names of messages, an entry still fits into a message of the mesh.
const NAME_BYTES_MAX: usize = TURN_BYTES_MAX;
