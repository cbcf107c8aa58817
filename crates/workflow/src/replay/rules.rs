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
    /// A step's input is committed before its first attempt. So is the mark of any step of a saga.
    InputBeforeRun,
    /// A build reaches every operation that it has begun before.
    ReachOwnOperations,
    /// No operation follows a failure that keeps the function from the effects of another build.
    NoInsertedFailure,
    /// The function does not return before those effects either.
    NoEarlyEnd,
    /// A build without a patch does not take the other branch.
    KeepPatches,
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
