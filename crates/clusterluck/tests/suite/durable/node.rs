//! The nodes on which the notebook runs here: whole ones, with gossip and `doctor`.

use std::sync::Arc;

use clusterluck::durable::{Service, Settings, Store};
use clusterluck::sim;
pub(super) use clusterluck::{Builder, Cluster};

use super::notebook::{App, Site};

pub(super) async fn open(builder: Builder, settings: Settings) -> sim::Result<(Cluster, Store)> {
    let cluster = builder.start().await?;
    let store = cluster.open_store(Some("n1"), |_| settings).await?;
    Ok((cluster, store))
}

impl App {
    pub(super) fn service(cluster: &Cluster) -> &Service {
        cluster.durable_service()
    }
}

impl Site {
    /// The codes and texts of a node's findings.
    pub(super) async fn findings(&self, node: &str) -> String {
        let health = self.on(node, |app: Arc<App>| async move { app.cluster.health().await }).await.unwrap();
        health
            .findings
            .iter()
            .map(|finding| format!("{}: {finding}", finding.code))
            .collect::<Vec<_>>()
            .join("\n")
    }
}
