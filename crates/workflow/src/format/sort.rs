//! What the engine needs to know about each sort of operation.
//!
//! No `match` here has a wildcard, and no other code compares a sort with a variant. Only a resume has a table of its own. So the compiler lists the questions that a new sort must answer.

use crate::format::journal::Sort::{self, Child, Input, Send, Signal, Sleep, Step, Transaction, Value, Wait};

impl Sort {
    /// Whether its entry is the first that a function sees.
    pub(crate) fn begins_journal(self) -> bool {
        match self {
            Input => true,
            Signal | Wait | Step | Transaction | Sleep | Child | Send | Value => false,
        }
    }

    /// Whether its entry comes from outside. It belongs to no operation, and counts only when a wait takes it.
    pub(crate) fn is_arrival(self) -> bool {
        match self {
            Signal => true,
            Input | Wait | Step | Transaction | Sleep | Child | Send | Value => false,
        }
    }

    /// Whether it takes the entry of a signal, under the name that the sender has chosen, and so has no result of its own.
    pub(crate) fn awaits_signal(self) -> bool {
        match self {
            Wait => true,
            Input | Signal | Step | Transaction | Sleep | Child | Send | Value => false,
        }
    }

    /// Whether time alone ends it. Its entry may be that of a timeout.
    pub(crate) fn is_timer(self) -> bool {
        match self {
            Sleep => true,
            Input | Signal | Wait | Step | Transaction | Child | Send | Value => false,
        }
    }

    /// Whether its attempts run the user's code, which may emit progress, and may have had an effect before any entry.
    /// It is then executed and resumed as a step. Any other operation with attempts is executed as a transaction.
    pub(crate) fn runs_work(self) -> bool {
        match self {
            Step => true,
            Input | Signal | Wait | Transaction | Sleep | Child | Send | Value => false,
        }
    }

    /// Whether it calls durable servers. Its result has their replies, which may be a refusal.
    pub(crate) fn calls_servers(self) -> bool {
        match self {
            Transaction => true,
            Input | Signal | Wait | Step | Sleep | Child | Send | Value => false,
        }
    }

    /// Whether it starts a run, and waits for its end.
    pub(crate) fn starts_child(self) -> bool {
        match self {
            Child => true,
            Input | Signal | Wait | Step | Transaction | Sleep | Send | Value => false,
        }
    }

    /// Whether the turn that records it sends a message to another run.
    pub(crate) fn sends_message(self) -> bool {
        match self {
            Send => true,
            Input | Signal | Wait | Step | Transaction | Sleep | Child | Value => false,
        }
    }

    /// Whether the run itself makes its result at once. Nothing can cancel it.
    pub(crate) fn is_local_value(self) -> bool {
        match self {
            Value => true,
            Input | Signal | Wait | Step | Transaction | Sleep | Child | Send => false,
        }
    }

    /// Whether it may change something outside its run.
    pub(crate) fn is_effect(self) -> bool {
        self.has_effect_before_entry() || self.commits_with_entry()
    }

    /// Whether it may take effect and still fail. Its idempotency key tells a repetition from a new use.
    pub(crate) fn has_effect_before_entry(self) -> bool {
        match self {
            Step | Child => true,
            Input | Signal | Wait | Transaction | Sleep | Send | Value => false,
        }
    }

    /// Whether it takes effect only together with a successful entry.
    pub(crate) fn commits_with_entry(self) -> bool {
        match self {
            Transaction | Send => true,
            Input | Signal | Wait | Step | Sleep | Child | Value => false,
        }
    }

    /// Whether it only waits for an event, which may never come.
    pub(crate) fn only_waits(self) -> bool {
        match self {
            Wait | Sleep | Child => true,
            Input | Signal | Step | Transaction | Send | Value => false,
        }
    }
}
