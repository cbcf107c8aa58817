//! Executes the commands that report a node's status and its whole view.

use super::metrics;
use crate::node::Operated;
use crate::node::commands::Run;
use crate::protocol::failure::Failure;
use crate::protocol::observe::{Observation, Observe};
use crate::protocol::status::{NodeStatus, Status};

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

impl Run for Status {
    async fn run(self, node: &Operated) -> Result<NodeStatus, Failure> {
        Ok(node.status().await)
    }
}
