//! The command that asks whether members can depart.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// Asks what would be lost or unavailable without these members. An empty answer means that they can depart now.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Risks {
    /// The members' ids.
    pub ids: Vec<String>,
    /// How they would depart.
    pub departure: Departure,
}

/// How members depart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Departure {
    /// They stop gracefully and stay members.
    Stop,
    /// They hand their data over and leave the ring.
    Leave,
    /// They are removed from the ring, and hand nothing over.
    Remove,
    /// The same, whatever the risks. The answer says only what may be lost.
    ForcedRemove,
}

/// A reason why members cannot depart now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct Risk {
    /// The kind of risk.
    pub kind: RiskKind,
    /// The affected [dataset](crate::Dataset::subject), or the member whose data is unknown.
    pub subject: String,
    /// An upper bound on the affected keys; 0 if unknown.
    pub keys: u64,
    /// The consequence and its cause, as a sentence.
    pub message: String,
    /// The suggested fix.
    pub advice: String,
}

/// The consequence of a departure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RiskKind {
    /// Acknowledged writes may be lost.
    Loss,
    /// Requests would fail until a member returns.
    Unavailable,
    /// A member has not reported its data.
    Unknown,
}

growing!(Risks, Risk);

impl fmt::Display for Risk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}; {}", self.message, self.advice)
    }
}
