//! The messages between a run and its *starter*, which is its schedule or its parent.
//!
//! A schedule names a run by its key, and a parent by `kind/key`.

use genserver::Wire;
use serde::{Deserialize, Serialize};

use crate::format::wire::{ChildEnded, Parent, RunAddr, RunEnded};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Link {
    /// To a parent. The child does not use its ancestors' permits, and will ask before it goes on.
    Yielded { child: String },
    /// To a starter. The run wants to go on. It repeats this until it may.
    Request { run: RunAddr, ticket: u64 },
    /// The answer to the request with this ticket.
    Proceed { ticket: u64 },
    /// From a schedule that this run holds up. It answers only if it has ended or is gone.
    CheckRun { schedule: RunAddr, cancels: bool },
    /// It follows the run's own [`RunEnded`], unless that was lost.
    RunGone(RunEnded),
    /// Likewise from a parent. `resume` is the number of its latest resume's entry, because that may bring the child back.
    CheckChild { parent: Parent, resume: Option<u64> },
    /// It follows the child's own [`ChildEnded`], unless that was lost.
    ChildGone { ended: ChildEnded, resume: Option<u64> },
    /// A run's reminder to repeat its request.
    RequestAgain,
    /// A schedule's reminder to compare the members' declarations.
    Review,
}

impl Wire for Link {
    const TAG: &'static str = "workflow.link";
}
