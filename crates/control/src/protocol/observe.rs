//! A node's whole view in one answer, for tools that query and compare all members.

use serde::{Deserialize, Serialize};

use super::growing::growing;
use super::live::{Place, Watched};
use super::metrics::Metric;
use super::node::NodeReport;
use super::ring::MemberInfo;
use super::status::NodeStatus;

/// Asks for a node's view of itself and its peers.
///
/// It triggers no measurement, so nodes can be queried every few seconds. Round trips are those of the last heartbeats.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Observe {
    /// The position to report events from; all retained events, if `None`.
    pub from: Option<Place>,
}

/// A node's answer to [`Observe`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct Observation {
    /// The node itself, and its links.
    pub report: NodeReport,
    /// The members as it sees them.
    pub members: Vec<MemberInfo>,
    /// Its ring's fingerprint, 64 hexadecimal digits.
    pub fingerprint: String,
    /// Its metrics. Of the links, they have only the failure reasons, and `report` has the rest.
    pub metrics: Vec<Metric>,
    /// Its events.
    pub watched: Watched,
    /// Its layers' status, without the replica sets.
    pub status: Option<NodeStatus>,
}

growing!(Observe, Observation);
