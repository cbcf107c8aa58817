//! A node's whole view in one answer, for tools that query and compare all members.

use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::growing::growing;
use crate::live::{Place, Watched};
use crate::metrics::{self, Metric};
use crate::node::Operated;
use crate::node_requests::NodeReport;
use crate::ring_requests::MemberInfo;
use crate::server::Run;
use crate::status::NodeStatus;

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
    /// Its layers' status, without the replica sets. `None` from an older release.
    pub status: Option<NodeStatus>,
}

growing!(Observe, Observation);

impl Run for Observe {
    async fn run(self, node: &Operated) -> Result<Observation, Failure> {
        let mut status = node.status().await;
        // They are large, and only `Risks` needs them.
        status.datasets.iter_mut().for_each(|dataset| dataset.replica_sets.clear());
        let links = node.links();
        let metrics = metrics::measure_without_links(node);
        Ok(Observation {
            report: node.report(&links),
            members: node.members(&links),
            fingerprint: node.gossip.view().fingerprint().to_string(),
            metrics,
            watched: node.journal.remembered(self.from),
            status: Some(status),
        })
    }
}
