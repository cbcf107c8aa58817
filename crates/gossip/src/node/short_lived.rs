//! The removal policy of short-lived nodes.

use std::sync::Arc;

use netcore::NodeId;

use crate::liveness::{Outage, RemovalPolicy};

/// Applies a policy as if every down member had crashed. A short-lived node does not restart, even if it was draining or said
/// goodbye.
#[derive(Debug)]
pub(super) struct NoRestarts(pub(super) Arc<dyn RemovalPolicy>);

impl RemovalPolicy for NoRestarts {
    fn remove(&self, outage: &Outage) -> Vec<NodeId> {
        let mut outage = outage.clone();
        for absent in &mut outage.down {
            absent.has_stopped = false;
        }
        self.0.remove(&outage)
    }
}
