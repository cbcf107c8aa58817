//! The rules of a replay. Each has a test that fails without it.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// Operations complete in the order of their results in the journal.
    JournalOrder,
    /// A result that the function has not taken is withdrawn before the next one is offered.
    OneResultAtATime,
    /// An operation runs only after the results that led to it are committed.
    CommitBeforeRun,
    /// Nothing runs after a turn that has not committed.
    StopWhenDeposed,
    /// The result of a transaction shows only after its commit.
    HoldForTransaction,
    /// A cancellation spares an operation that a deploy has put before a recorded one.
    SpareInserted,
    /// An operation gets its number only if it is polled while the function is at rest.
    NumberAtRest,
    /// An operation gets no result that was recorded for another key or input.
    SameTarget,
    /// A step is stored before its first attempt.
    StoreBeforeRun,
    /// The function reaches every stored operation before it begins a new one, or ends.
    ReachOperations,
    /// Only an added operation runs while stored ones are unreached.
    HoldBehindAdded,
    /// An acceptance holds only for its own build, until the function has gone past the operations that it leaves out.
    AcceptForBuild,
    /// From then on it covers only those.
    NarrowAcceptance,
    /// It does not cover an effect from which a later failure keeps the function.
    NoSkippedCompensation,
    /// A step's name repeats only with an input.
    IdentifyItems,
    /// No operation acts on a decision that could be lost.
    NoteBeforeRun,
    /// A signal of another type does not reach the function.
    SetAside,
    /// In a strict run or a saga, a cancellation fails every later operation.
    CancellationStays,
    /// No operation begins while a child is being cancelled.
    ChildrenFirst,
}

#[cfg(test)]
pub(super) type Rules = sim::Rules<Rule>;

#[cfg(not(test))]
pub(super) type Rules = netkernel::host::AllRules;
