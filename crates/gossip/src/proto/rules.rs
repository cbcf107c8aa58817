//! The rules of the protocol. Each was found necessary by switching it off.

/// A rule of the protocol. Each has a test that fails when the rule is switched off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Rule {
    /// A version that is not here although its event was seen was replaced, and is not merged again.
    CoveredIsIgnored,
    /// A frame from a removed sender is not merged.
    RemovedBringsNothing,
    /// A sender whose record names an unseen event is queried before it is admitted or rejected.
    UnknownIsPulled,
    /// A sender that brings its own record is judged with that merged.
    BroughtIsTried,
    /// A removal beats concurrent members of its own or an older incarnation.
    RemovalBeatsMember,
    /// Among concurrent members of one node the one with the highest incarnation counts.
    HighestIncarnationWins,
    /// Of concurrent writes of one incarnation the one stamped last counts.
    LatestStampWins,
    /// A change of weight keeps the incarnation, so that it does not undo a concurrent removal.
    UpdateKeepsIncarnation,
    /// A removal carries the highest incarnation that its writer knows.
    RemovalBearsHighest,
    /// A member at or below the floor of its node is dead.
    FloorKills,
    /// An insert over a removal starts above its incarnation.
    InsertIsAboveRemoval,
    /// A peer's context is joined only after a delta that held everything.
    DeltaIsComplete,
    /// A peer's context is joined only if the digest it answered is still covered here.
    BaseIsCovered,
    /// A write of a record that was collected starts from the past of its floor.
    WriteStartsFromFloor,
    /// An acknowledgement counts the events on the peer's disk, not those that it has only seen.
    AcknowledgementIsDurable,
    /// A tombstone is collected once all current members have acknowledged it.
    AllAcknowledge,
    /// A tombstone outlives every message that may be in flight.
    TombstoneAges,
    /// Nodes that have seen the same events but have different records exchange snapshots.
    DivergenceIsHealed,
    /// A node that has not seen the tombstone of a floor is sent the floor.
    FloorIsTold,
    /// A node merges the concurrent versions that its earlier incarnations wrote.
    RunsAreGathered,
    /// A node that still counts a retired actor's events is notified of the retirement.
    RetiredIsTold,
    /// An actor is retired only once no version of it is left.
    UnusedIsRetired,
    /// A removed node is notified until it acknowledges, or its tombstone is collected.
    RemovedIsTold,
    /// A notified node leaves only if the removal covers its current membership.
    RemovalCoversOwn,
    /// A node in no ring answers the frames of the ring it was in.
    GoneIsAnswered,
}

/// The rules in force. Only a simulation can disable one.
#[cfg(feature = "sim")]
pub(crate) type Rules = sim::Rules<Rule>;

#[cfg(not(feature = "sim"))]
pub(crate) type Rules = netcore::host::AllRules;

#[cfg(feature = "sim")]
impl Rule {
    /// All of them.
    pub const ALL: [Self; 25] = [
        Self::CoveredIsIgnored,
        Self::RemovedBringsNothing,
        Self::UnknownIsPulled,
        Self::BroughtIsTried,
        Self::RemovalBeatsMember,
        Self::HighestIncarnationWins,
        Self::LatestStampWins,
        Self::UpdateKeepsIncarnation,
        Self::RemovalBearsHighest,
        Self::FloorKills,
        Self::InsertIsAboveRemoval,
        Self::DeltaIsComplete,
        Self::BaseIsCovered,
        Self::WriteStartsFromFloor,
        Self::AcknowledgementIsDurable,
        Self::AllAcknowledge,
        Self::TombstoneAges,
        Self::DivergenceIsHealed,
        Self::FloorIsTold,
        Self::RunsAreGathered,
        Self::RetiredIsTold,
        Self::UnusedIsRetired,
        Self::RemovedIsTold,
        Self::RemovalCoversOwn,
        Self::GoneIsAnswered,
    ];
}
