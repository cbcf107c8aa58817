//! Raft's messages and snapshots, over the mesh.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{BoxFuture, Outages, ReplicaId, Response, Snapshot, Transport, Unreachable, Vote};
use netkernel::host::Limit;
use netkernel::{Net, NodeId, ServerName, host};
use serde::de::DeserializeOwned;

use super::Node;
use super::catch_up::CatchUps;
use super::hosting::REQUEST_WITHIN;
use crate::disk::{Image, Layer};
use crate::fence::Fence;
use crate::format::{Answer, ReplicaRequest, Request, ShardId, encode, server_name};

/// Reaches the other replicas of one shard.
pub(super) struct Link {
    net: Arc<dyn Net>,
    fence: Arc<Fence>,
    layer: ServerName,
    store: u64,
    shard: ShardId,
    outages: Outages,
    pub(super) catch_ups: Arc<CatchUps>,
}

impl Link {
    pub(super) fn new(node: &Node, store: u64, shard: ShardId) -> Self {
        Self {
            net: Arc::clone(&node.context.net),
            fence: Arc::clone(&node.fence),
            layer: server_name(),
            store,
            shard,
            outages: node.outages.clone(),
            catch_ups: Arc::default(),
        }
    }

    async fn ask<R: DeserializeOwned>(
        &self,
        node: &NodeId,
        request: ReplicaRequest,
        within: Duration,
    ) -> Result<R, Unreachable> {
        if !self.fence.admits(node) {
            return Err(Unreachable);
        }
        let request = encode(&Request::Replica { store: self.store, shard: self.shard, request });
        let reply = self.net.call(node, &self.layer, request, within).await.map_err(|_| Unreachable)?;
        Answer::decode(&reply).map_err(|_| Unreachable)
    }
}

impl Transport<Image> for Link {
    fn request(
        &self,
        to: ReplicaId,
        node: &NodeId,
        request: consensus::Request,
    ) -> BoxFuture<'_, Result<Response, Unreachable>> {
        let node = node.clone();
        Box::pin(async move { self.ask(&node, ReplicaRequest::Raft { to, request }, REQUEST_WITHIN).await })
    }

    fn outages(&self) -> Outages {
        self.outages.clone()
    }

    /// One page is in memory at a time, and each is on the receiver's disk before the next is read.
    fn snapshot(
        &self,
        to: ReplicaId,
        node: &NodeId,
        vote: Vote,
        Snapshot { applied, data }: Snapshot<Image>,
    ) -> BoxFuture<'_, Result<Vote, Unreachable>> {
        let Image::Stored(view) = data else { unreachable!("a replica sends only what it has stored") };
        let (node, view, transfer) = (node.clone(), Arc::new(view), host::random());
        Box::pin(async move {
            let (mut next, mut pages) = (Some(Bytes::new()), 0);
            while let Some(from) = next {
                let view = Arc::clone(&view);
                let page =
                    host::blocking(move || view.scan(&Layer::new(), &from, &[u8::MAX], PAGE_ROWS.get()))
                        .await;
                let page = page.map_err(|_| Unreachable)?.map_err(|_| Unreachable)?;
                let stage = ReplicaRequest::Stage { to, transfer, page: pages, rows: page.rows };
                self.ask::<()>(&node, stage, PAGE_WITHIN).await?;
                self.catch_ups.note_page(to);
                (next, pages) = (page.next, pages + 1);
            }
            if pages > 1 {
                host::reached("a snapshot has several pages");
            }
            self.ask(&node, ReplicaRequest::Install { to, transfer, pages, vote, applied }, PAGE_WITHIN).await
        })
    }
}

const PAGE_ROWS: Limit = Limit::new("rows of a page of a snapshot", 16_384, 4);
/// The receiver may be busy with a checkpoint, or with the snapshots of other shards.
const PAGE_WITHIN: Duration = Duration::from_secs(15);
