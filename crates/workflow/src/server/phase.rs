//! The phases of a run, and the transitions between them.
//!
//! ```text
//!   Absent ──start──▶ Active ◀──a signal, a time or a child──▶ Waiting
//!     │                │  ▲
//!     │                │  └──retry, or another process──▶ Paused
//!     ▼                ▼
//!   Scheduled ──────▶ Ended ──retention or deletion──▶ Absent
//!                       └──resume──▶ Waiting
//! ```

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::format::failure::Failure;
use crate::format::payload::{Payload, Recorded};
use crate::format::pending::Pending;
use crate::format::summary::Status;

#[derive(Default, Serialize, Deserialize)]
pub(super) enum Phase {
    #[default]
    Absent,
    /// With the input of its runs.
    Scheduled(Payload),
    /// The function is in memory, or a reminder brings it back.
    Active,
    /// With its waits for signals.
    Waiting(BTreeMap<String, Pending>),
    Paused {
        reason: String,
        until: Until,
    },
    Ended {
        at_ms: u64,
        outcome: Recorded,
    },
}

/// When a paused run is tried again without an operator.
#[derive(Serialize, Deserialize)]
pub(super) enum Until {
    /// In any process but this one, which may have another build.
    OtherThan(u64),
    Time(u64),
}

/// What happens in place of an illegal change of phase.
pub(super) struct Illegal {
    pub(super) reason: String,
    /// Only a run in progress pauses. Any other key keeps its phase, because a pause would replace its outcome or its input.
    pub(super) pauses: bool,
}

impl Phase {
    pub(super) fn check_transition(&self, next: &Self) -> Result<(), Illegal> {
        let is_legal = match self {
            // A start. The run may first wait for its queue, or pause because that is not declared.
            Self::Absent => next.is_in_progress() || matches!(next, Self::Scheduled(_)),
            Self::Active | Self::Waiting(_) | Self::Paused { .. } => {
                next.is_in_progress() || matches!(next, Self::Ended { .. })
            }
            Self::Scheduled(_) => matches!(next, Self::Scheduled(_) | Self::Ended { .. }),
            // A run is resumed. A schedule is set again, or is deleted before its runs have ended.
            Self::Ended { .. } => matches!(next, Self::Waiting(_) | Self::Scheduled(_) | Self::Absent),
        };
        #[cfg(test)]
        let is_legal = is_legal && !tests::is_forbidden(self, next);
        if is_legal {
            return Ok(());
        }
        Err(Illegal {
            reason: format!(
                "a run cannot go from {} to {}: report this bug of clusterluck",
                self.name(),
                next.name()
            ),
            pauses: self.is_in_progress(),
        })
    }

    /// `None` before the start.
    pub(super) fn status(&self, is_failing: impl FnOnce() -> bool) -> Option<Status> {
        Some(match self {
            Self::Absent => return None,
            Self::Scheduled(_) => Status::Scheduled,
            Self::Paused { .. } => Status::Paused,
            Self::Ended { outcome, .. } => {
                outcome.as_ref().map_or_else(Failure::status, |_| Status::Completed)
            }
            _ if is_failing() => Status::Retrying,
            Self::Active => Status::Running,
            Self::Waiting(_) => Status::Waiting,
        })
    }

    fn is_in_progress(&self) -> bool {
        matches!(self, Self::Active | Self::Waiting(_) | Self::Paused { .. })
    }

    /// `Debug` would show the user's values.
    fn name(&self) -> &'static str {
        match self {
            Self::Absent => "absent",
            Self::Scheduled(_) => "scheduled",
            Self::Active => "active",
            Self::Waiting(_) => "waiting",
            Self::Paused { .. } => "paused",
            Self::Ended { .. } => "ended",
        }
    }
}

#[cfg(test)]
#[path = "../../tests/unit/phases.rs"]
mod tests;
