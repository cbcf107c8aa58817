//! The state of each key on one node, and the transitions that the protocol allows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use netcore::NodeId;

use super::limits::Counts;
use super::ports::State;
use crate::key::Key;

/// The state of one key on a node. `M` is a message for the key, and `R` answers a member's request.
pub(super) enum KeyState<M, R> {
    /// The node has no server, state or backup of it.
    Absent,
    /// It is to be served here. It must not start before the members agree, or have timed out.
    Waiting { messages: Vec<M>, backup: Option<Backup> },
    /// Its state was requested from a member. It must not start or be forgotten before the answer.
    Fetching { messages: Vec<M>, backup: Option<Backup> },
    /// It is served here.
    Active,
    /// It is served here, and the state of a second server was requested. It must not move before the answer.
    Merging { has_ended: bool },
    /// Its server has ended. It must not be forgotten while a member has a backup that its next owner would restore.
    Ended,
    /// Its server is draining its mailbox, and accepts no more messages.
    Draining { to: NodeId, reply: R },
    /// Its state was sent to a member, which has yet to acknowledge it.
    HandedOff(Backup),
}

/// A state that was handed off. It is kept in case the receiver dies before it has the state.
pub(super) struct Backup {
    pub(super) to: NodeId,
    pub(super) state: State,
    pub(super) since: Duration,
}

/// A [`KeyState`] without its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Absent,
    Waiting,
    Fetching,
    Active,
    Merging,
    Ended,
    Draining,
    HandedOff,
}

/// The states of all keys of a node.
pub(super) struct KeyStates<M, R> {
    /// Nearly all keys are `Active`. They are stored separately, so that they need no memory for a state and no tick visits them.
    active: BTreeSet<Key>,
    others: BTreeMap<Key, KeyState<M, R>>,
    /// The number of keys in each phase.
    counts: [usize; Phase::HandedOff as usize + 1],
    backups: usize,
}

impl Phase {
    /// Whether messages for the key are delivered here.
    pub(super) fn is_served(self) -> bool {
        matches!(self, Self::Active | Self::Merging | Self::Ended)
    }

    /// Whether the key is to be served here.
    pub(super) fn is_pending(self) -> bool {
        matches!(self, Self::Waiting | Self::Fetching)
    }

    /// Whether a state of the key is being transferred to or from this node.
    pub(super) fn is_moving(self) -> bool {
        matches!(self, Self::Fetching | Self::Merging | Self::Draining)
    }

    fn may_become(self, next: Self) -> bool {
        self == next
            || match self {
                Self::Waiting => !matches!(next, Self::Merging | Self::Draining),
                Self::Absent | Self::Fetching => next == Self::Waiting,
                Self::Active => matches!(next, Self::Merging | Self::Ended | Self::Draining),
                Self::Merging => matches!(next, Self::Active | Self::Ended),
                Self::Ended => matches!(next, Self::Active | Self::Merging | Self::Draining | Self::Absent),
                Self::Draining => matches!(next, Self::HandedOff | Self::Absent),
                Self::HandedOff => matches!(next, Self::Waiting | Self::Absent),
            }
    }
}

impl<M, R> KeyState<M, R> {
    pub(super) fn phase(&self) -> Phase {
        match self {
            Self::Absent => Phase::Absent,
            Self::Waiting { .. } => Phase::Waiting,
            Self::Fetching { .. } => Phase::Fetching,
            Self::Active => Phase::Active,
            Self::Merging { .. } => Phase::Merging,
            Self::Ended => Phase::Ended,
            Self::Draining { .. } => Phase::Draining,
            Self::HandedOff(_) => Phase::HandedOff,
        }
    }

    pub(super) fn backup(&self) -> Option<&Backup> {
        match self {
            Self::Waiting { backup, .. } | Self::Fetching { backup, .. } => backup.as_ref(),
            Self::HandedOff(backup) => Some(backup),
            _ => None,
        }
    }

    pub(super) fn without_backup(self) -> Self {
        match self {
            Self::Waiting { messages, .. } => Self::Waiting { messages, backup: None },
            Self::Fetching { messages, .. } => Self::Fetching { messages, backup: None },
            Self::HandedOff(_) => Self::Absent,
            other => other,
        }
    }

    /// A served key after its server has ended, or after it has got a message or a state again.
    pub(super) fn with_ended(self, has_ended: bool) -> Self {
        match self {
            Self::Merging { .. } => Self::Merging { has_ended },
            Self::Active | Self::Ended if has_ended => Self::Ended,
            Self::Active | Self::Ended => Self::Active,
            other => unreachable!("a key that is {:?} has no server", other.phase()),
        }
    }
}

impl<M, R> KeyStates<M, R> {
    pub(super) fn new() -> Self {
        Self { active: BTreeSet::new(), others: BTreeMap::new(), counts: Default::default(), backups: 0 }
    }

    pub(super) fn get(&self, key: &Key) -> &KeyState<M, R> {
        match self.others.get(key) {
            Some(state) => state,
            None if self.active.contains(key) => const { &KeyState::Active },
            None => const { &KeyState::Absent },
        }
    }

    pub(super) fn phase(&self, key: &Key) -> Phase {
        self.get(key).phase()
    }

    /// Replaces the state of a key. It is the only way to change one.
    ///
    /// # Panics
    ///
    /// If the protocol has no such transition.
    pub(super) fn update(&mut self, key: &Key, change: impl FnOnce(KeyState<M, R>) -> KeyState<M, R>) {
        let state = self.others.remove(key);
        let state = state
            .unwrap_or_else(|| if self.active.contains(key) { KeyState::Active } else { KeyState::Absent });
        let (before, had_backup) = (state.phase(), state.backup().is_some());
        let state = change(state);
        let after = state.phase();
        assert!(before.may_become(after), "a key that is {before:?} cannot become {after:?}");
        self.counts[after as usize] += usize::from(after != Phase::Absent);
        self.counts[before as usize] -= usize::from(before != Phase::Absent);
        self.backups = self.backups + usize::from(state.backup().is_some()) - usize::from(had_backup);
        if before == Phase::Active && after != Phase::Active {
            self.active.remove(key);
        }
        match state {
            KeyState::Absent => {}
            KeyState::Active => drop(self.active.insert(key.clone())),
            state => drop(self.others.insert(key.clone(), state)),
        }
    }

    /// The messages that wait for a key, if it is pending.
    pub(super) fn messages(&mut self, key: &Key) -> Option<&mut Vec<M>> {
        match self.others.get_mut(key)? {
            KeyState::Waiting { messages, .. } | KeyState::Fetching { messages, .. } => Some(messages),
            _ => None,
        }
    }

    /// The keys that are neither `Absent` nor `Active` and match a predicate, in order.
    pub(super) fn select(&self, test: impl Fn(&Key, &KeyState<M, R>) -> bool) -> Vec<Key> {
        self.others.iter().filter(|(key, state)| test(key, state)).map(|(key, _)| key.clone()).collect()
    }

    /// All keys that are not `Absent`, in order.
    pub(super) fn all(&self) -> BTreeSet<&Key> {
        self.active.iter().chain(self.others.keys()).collect()
    }

    pub(super) fn count(&self, phases: &[Phase]) -> usize {
        phases.iter().map(|phase| self.counts[*phase as usize]).sum()
    }

    /// Whether no key waits for a member, a server or a tick.
    pub(super) fn is_settled(&self) -> bool {
        self.others.len() == self.count(&[Phase::HandedOff])
    }

    pub(super) fn is_empty(&self) -> bool {
        self.active.is_empty() && self.others.is_empty()
    }

    pub(super) fn counts(&self) -> Counts {
        Counts {
            active: self.count(&[Phase::Active, Phase::Merging, Phase::Ended]),
            waiting: self.count(&[Phase::Waiting, Phase::Fetching]),
            moving: self.count(&[Phase::Fetching, Phase::Merging, Phase::Draining]),
            copies: self.backups,
        }
    }

    /// The counts of one kind. It visits every key.
    pub(super) fn counts_of(&self, kind: &str) -> Counts {
        let active = self.active.iter().filter(|key| key.kind() == kind).count();
        let mut counts = Counts { active, ..Counts::default() };
        for (_, state) in self.others.iter().filter(|(key, _)| key.kind() == kind) {
            counts.active += usize::from(state.phase().is_served());
            counts.waiting += usize::from(state.phase().is_pending());
            counts.moving += usize::from(state.phase().is_moving());
            counts.copies += usize::from(state.backup().is_some());
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "a key that is Fetching cannot become Active")]
    fn a_key_cannot_start_while_its_state_is_being_fetched() {
        let (mut keys, key) = (KeyStates::<(), ()>::new(), Key::new("carts", "ada").unwrap());
        keys.update(&key, |_| KeyState::Waiting { messages: Vec::new(), backup: None });
        keys.update(&key, |_| KeyState::Fetching { messages: Vec::new(), backup: None });
        assert_eq!(keys.counts(), keys.counts_of("carts"));
        keys.update(&key, |_| KeyState::Active);
    }
}
