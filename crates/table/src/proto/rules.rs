//! The safety rules of the protocol. The simulator can disable each of them.

use std::time::Duration;

/// A rule of the protocol. `cargo xtask sim --table --without <rule>` looks for a seed that fails without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Rule {
    /// The context of each record includes all events that its replica has seen.
    SeenFillsRecords,
    /// A replica that syncs drops the values that its source has seen and no longer has.
    GoneIsDropped,
    /// Nothing is acknowledged before it is on disk.
    StoredFirst,
    /// A write replaces the values of a quorum, not only those of one replica.
    WritesReadFirst,
    /// A new replica does not count until it has synced with the other replicas.
    NewCopiesCatchUp,
    /// It also syncs with all other members, because any of them may have been a replica.
    FormerHoldersCount,
    /// It waits neither for nodes that have left, nor for silent members that cannot have a write of their own.
    SilentAreLeftOut,
    /// A replica that may replace a lost one does wait for the silent nodes of its replica set.
    LostCopiesCount,
    /// A replica answers only coordinators with the same replica set.
    HoldersMatch,
    /// A former replica keeps its data until it has handed off to all new replicas.
    CopiesAreHandedOver,
    /// A restarted replica keeps its id only if no peer has a later event with that id.
    StartsAreConfirmed,
    /// Checksums are verified when a replica is loaded.
    SumsAreChecked,
    /// A quorum rejects lower tokens from the moment that a key is claimed.
    ClaimsRaiseFences,
    /// A replica that knows a higher token rejects writes of a guarded key.
    FencesHold,
    /// A claim writes back the value that it has read, with its own token.
    ClaimsWriteBack,
}

/// The limits of messages, replication and syncing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// A piece of a replica, or a page of keys, ends with the record that reaches this size.
    pub(crate) piece_bytes: usize,
    /// The maximum number of keys in a page.
    pub(crate) page_keys: usize,
    /// How many of a replica's events may be replicated before they are on its own disk. If its peers have more, its disk was
    /// restored to an older state.
    pub(crate) ahead_events: u64,
    /// How long a new replica waits for silent members, even if it does not need them.
    pub(crate) silent_after: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        // The wait for silent members is longer than it takes to detect them, and shorter than a client's timeout.
        Self {
            piece_bytes: 256 << 10,
            page_keys: 1_000,
            ahead_events: 64,
            silent_after: Duration::from_secs(3),
        }
    }
}

/// The rules in force. Only a simulation can disable one.
#[cfg(feature = "sim")]
pub(crate) type Rules = sim::Rules<Rule>;

#[cfg(not(feature = "sim"))]
pub(crate) type Rules = netcore::host::AllRules;

#[cfg(feature = "sim")]
impl Rule {
    /// All of them.
    pub const ALL: [Self; 15] = [
        Self::SeenFillsRecords,
        Self::GoneIsDropped,
        Self::StoredFirst,
        Self::WritesReadFirst,
        Self::NewCopiesCatchUp,
        Self::FormerHoldersCount,
        Self::SilentAreLeftOut,
        Self::LostCopiesCount,
        Self::HoldersMatch,
        Self::CopiesAreHandedOver,
        Self::StartsAreConfirmed,
        Self::SumsAreChecked,
        Self::ClaimsRaiseFences,
        Self::FencesHold,
        Self::ClaimsWriteBack,
    ];
}
