//! Snapshots that outlast their leader. Every replica keeps its rows as of a marked entry, and any of them can be asked for a page.

use std::time::Duration;

use futures_util::future::join_all;
use netkernel::NodeId;
use serde::de::DeserializeOwned;

use super::Leadership;
use crate::format::rows::{Page, Span};
use crate::format::{Answer, ReplicaRequest, Request, encode, server_name};

impl Leadership {
    /// The first rows of a span, as they were when this or an earlier leader [pinned](crate::Gate::pin) them. `None` if no replica
    /// that answers has them any more.
    ///
    /// A replica keeps four pins, each until it restarts or nobody has asked it for two minutes.
    pub async fn read_pinned(&self, pin: u64, span: Span, limit: usize) -> Option<Page> {
        let mut nodes = self.nodes();
        nodes.sort_by_key(|node| *node != self.net.local().id);
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        for node in nodes {
            let request = ReplicaRequest::ReadPinned { pin, span: span.clone(), limit };
            if let Some(page) = self.ask(&node, request).await.flatten() {
                return Some(page);
            }
        }
        None
    }

    /// Has all replicas keep a pin for two more minutes, or drop it.
    pub async fn keep_pinned(&self, pin: u64, keeps: bool) {
        let nodes = self.nodes();
        join_all(nodes.iter().map(|node| self.ask::<()>(node, ReplicaRequest::KeepPinned { pin, keeps })))
            .await;
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.replica.status().membership.nodes.into_values().collect()
    }

    async fn ask<R: DeserializeOwned>(&self, node: &NodeId, request: ReplicaRequest) -> Option<R> {
        let request = encode(&Request::Replica { store: self.store.id, shard: self.shard, request });
        Answer::decode(&self.net.call(node, &server_name(), request, ANSWER_WITHIN).await.ok()?).ok()
    }
}

const ANSWER_WITHIN: Duration = Duration::from_secs(4);
