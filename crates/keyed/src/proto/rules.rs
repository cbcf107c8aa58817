//! The rules that keep a key from running twice. The simulator can disable each of them.

/// A rule of the protocol. `cargo xtask sim --keyed --without <rule>` looks for a seed that fails without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Rule {
    /// A member lists its keys only under the placement that the request names.
    PlacementsMatch,
    /// A key is taken or started only when all present members have answered.
    AllAnswer,
    /// An answer under one placement is void under the next.
    AnswersEnd,
    /// An answer to a request of an earlier epoch is void.
    LateAnswersAreVoid,
    /// A member's answer is void once a later epoch of that member is known.
    LaterEpochsVoid,
    /// Members forward the epochs that they know of.
    EpochsSpread,
    /// A member that hands off a key keeps a backup until the receiver acknowledges it.
    CopiesAreKept,
    /// A key that has ended stays known while any member has a backup of it.
    EndedIsKnown,
    /// A node leaves when it has no key, and all members agree that it owns none.
    LeaversAreEmpty,
    /// A key that was this node's in every placement since the last agreement starts without waiting.
    OwnersStartAtOnce,
}

/// The rules in force. Only a simulation can disable one.
#[cfg(feature = "sim")]
pub(crate) type Rules = sim::Rules<Rule>;

#[cfg(not(feature = "sim"))]
pub(crate) type Rules = netcore::host::AllRules;

#[cfg(feature = "sim")]
impl Rule {
    /// All of them.
    pub const ALL: [Self; 10] = [
        Self::PlacementsMatch,
        Self::AllAnswer,
        Self::AnswersEnd,
        Self::LateAnswersAreVoid,
        Self::LaterEpochsVoid,
        Self::EpochsSpread,
        Self::CopiesAreKept,
        Self::EndedIsKnown,
        Self::LeaversAreEmpty,
        Self::OwnersStartAtOnce,
    ];
}
