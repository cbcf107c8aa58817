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
}

#[cfg(test)]
pub(super) type Rules = sim::Rules<Rule>;

#[cfg(not(test))]
pub(super) type Rules = netkernel::host::AllRules;
