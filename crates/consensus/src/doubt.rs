//! A replica whose log may have lost writes that it has acknowledged.
//!
//! It may have forgotten an entry that only it and the leader had, so its vote could elect a leader that lacks it. It may have
//! forgotten a vote too, so its acknowledgement could let a deposed leader commit. Each such entry or vote came from another voter,
//! which still has it. So the highest vote and the last entry among *all* other voters bound what is lost. A quorum of them would not
//! do: a candidate outside it may still count the forgotten vote.
//!
//! The idea is that of Alagappan et al., *Protocol-Aware Recovery for Consensus-Based Storage*, FAST 2018.

use crate::{Position, Request};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// It has all that it has acknowledged.
    None,
    /// It does not know what it has lost, and takes no part.
    Unbounded,
    /// It has lost nothing beyond this entry. It follows a leader, and votes as if it had that entry.
    UpTo(Position),
}

/// What a replica does with a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Handle,
    /// Report its vote and its last entry, and grant nothing.
    Deny,
    Ignore,
}

impl Doubt {
    /// `last` is the end of its log now.
    pub(crate) fn after(self, last: Option<Position>) -> Self {
        match self {
            Self::UpTo(bound) if last >= Some(bound) => Self::None,
            doubt => doubt,
        }
    }

    pub(crate) fn admit(self, request: &Request) -> Admission {
        match (self, request) {
            (Self::None, _) | (Self::UpTo(_), Request::Append { .. }) => Admission::Handle,
            (Self::UpTo(bound), Request::Vote { last, .. } | Request::PreVote { last, .. })
                if *last >= Some(bound) =>
            {
                Admission::Handle
            }
            (_, Request::Vote { .. } | Request::PreVote { .. }) => Admission::Deny,
            // A hand-over would make it campaign.
            (_, Request::Append { .. } | Request::HandOver { .. }) => Admission::Ignore,
        }
    }
}
