//! What every key's server has done, and what must never be seen.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Story;
use crate::key::Key;
use crate::proto::State;

/// A call, by its number.
pub(super) type CallId = u32;

/// What a simulated server keeps: the calls that it has handled.
pub(super) type Done = BTreeSet<CallId>;

/// Something happened that must not, or did not happen that must.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("seed {seed}: {what}")]
pub struct Violation {
    /// The seed of the run.
    pub seed: u64,
    /// What happened.
    pub what: String,
}

/// Knows everything.
pub(super) struct Oracle {
    story: Story,
    /// What the server of each key has done since it began afresh.
    done: BTreeMap<Key, Done>,
    /// Keys whose state a killed node may have taken along.
    excused: BTreeSet<Key>,
    /// The first violation.
    pub(super) found: Option<String>,
}

impl Oracle {
    pub(super) fn new(story: Story) -> Self {
        Self { story, done: BTreeMap::new(), excused: BTreeSet::new(), found: None }
    }

    pub(super) fn violated(&mut self, what: String) {
        self.found.get_or_insert(what);
    }

    /// A server starts from this state while the same key's runs on other nodes. Says whether the state is another than the
    /// last one, which only a killed node or a partition excuses.
    pub(super) fn started(&mut self, key: &Key, state: &Done, beside: &[usize]) -> bool {
        if !beside.is_empty() && self.story != Story::Opinions {
            self.violated(format!("{key} starts while it runs on {beside:?}"));
        }
        let known = self.done.entry(key.clone()).or_default();
        if known == state {
            return false;
        }
        let is_excused = match self.story {
            Story::Changes => false,
            Story::Crashes => self.excused.remove(key),
            Story::Opinions => true,
        };
        let known = std::mem::replace(known, state.clone());
        if !is_excused {
            self.violated(format!("{key} starts from {state:?}, and had done {known:?}"));
        }
        true
    }

    pub(super) fn handled(&mut self, key: &Key, call: CallId) {
        self.done.entry(key.clone()).or_default().insert(call);
    }

    /// The server has ended for good.
    pub(super) fn ended(&mut self, key: &Key) {
        self.done.remove(key);
    }

    /// Of two servers, the one that has done more stays.
    pub(super) fn merged(&mut self, key: &Key, state: &Done) {
        if self.story != Story::Opinions {
            self.violated(format!("two servers of {key} are merged"));
        }
        self.done.insert(key.clone(), state.clone());
    }

    /// Nodes take each other for down, though the story has no doubts: from now on a key may run twice.
    pub(super) fn split(&mut self) {
        self.story = Story::Opinions;
    }

    /// A node is killed that had something of this key.
    pub(super) fn excuse(&mut self, key: Key) {
        self.excused.insert(key);
    }
}

pub(super) fn encode(done: &Done) -> State {
    done.iter().flat_map(|call| call.to_le_bytes()).collect()
}

pub(super) fn decode(state: &Bytes) -> Done {
    state.as_chunks().0.iter().map(|call| CallId::from_le_bytes(*call)).collect()
}
