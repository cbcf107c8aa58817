//! The messages of the failure detector.

use netcore::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

/// A probe or an answer, with reports on members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signal {
    /// The probe or answer.
    pub talk: Talk,
    /// Reports on other members, and on the sender.
    pub news: Vec<Report>,
}

/// A probe or an answer. The variants are in the order of their wire tags: append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Talk {
    /// A direct probe.
    Ping {
        /// A sequence number, which the answer echoes.
        seq: u32,
    },
    /// A positive answer to a direct or indirect probe.
    Ack {
        /// The probe's sequence number.
        seq: u32,
    },
    /// A request to probe a member on the sender's behalf.
    PingReq {
        /// A sequence number, which the answer echoes.
        seq: u32,
        /// The member to probe.
        target: NodeId,
    },
    /// Reports that the target of an indirect probe did not answer.
    Nack {
        /// The probe's sequence number.
        seq: u32,
    },
    /// Only reports.
    Tell,
}

/// A claim about one incarnation of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The node.
    pub id: NodeId,
    /// Its incarnation. Reports about any other incarnation than the known one are ignored.
    pub incarnation: Incarnation,
    /// The number of refutations by that incarnation. It starts at 0, and is never stored.
    pub counter: u64,
    /// The claim.
    pub claim: Claim,
}

/// The claim of a report. A higher counter wins, and for equal counters the later variant wins. The variants are in the order
/// of their wire tags: append only.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Claim {
    /// It is alive. Only the node itself raises its counter.
    Alive,
    /// It does not answer.
    Suspect {
        /// The node that it did not answer.
        by: NodeId,
        /// Whether its session had closed and its address refused a new one.
        refused: bool,
    },
    /// It is down.
    Down {
        /// The node that detected the failure, or the node itself after a graceful stop.
        by: NodeId,
    },
}

impl Report {
    /// The claim's weight at one counter.
    pub(super) fn rank(&self) -> (Incarnation, u64, u8) {
        let claim = match self.claim {
            Claim::Alive => 0,
            Claim::Suspect { .. } => 1,
            Claim::Down { .. } => 2,
        };
        (self.incarnation, self.counter, claim)
    }

    /// The node that makes the claim.
    pub(super) fn by(&self) -> &NodeId {
        match &self.claim {
            Claim::Alive => &self.id,
            Claim::Suspect { by, .. } | Claim::Down { by } => by,
        }
    }
}
