//! Finds the members that do not have a table. They ignore its messages, so they would look like members that are cut off.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use netcore::{BoxFuture, CallError, NodeId, Refusal};

use crate::raw::Raw;
use crate::wire::{Opened, overview};

/// The query in flight, if there is one.
#[derive(Default)]
pub(super) struct Absence(Option<BoxFuture<'static, BTreeSet<NodeId>>>);

impl Absence {
    /// Asks these nodes whether they have the table, unless a query is in flight.
    pub(super) fn ask(&mut self, raw: &Raw, nodes: BTreeSet<&NodeId>) {
        let Some(net) = raw.system.net().filter(|_| self.0.is_none() && !nodes.is_empty()) else { return };
        let nodes: Vec<NodeId> = nodes.into_iter().cloned().collect();
        let replies = net.multicall(&nodes, &overview(), &Bytes::from(raw.name.clone()), ANSWERED_WITHIN);
        self.0 = Some(Box::pin(async move {
            let absent = replies.await.into_iter().filter(|(_, reply)| is_absent(reply));
            absent.map(|(node, _)| node).collect()
        }));
    }

    /// The nodes that do not have the table. It never completes while there is no query. It is cancel safe.
    pub(super) async fn answered(&mut self) -> BTreeSet<NodeId> {
        let Some(replies) = &mut self.0 else { return std::future::pending().await };
        let absent = replies.await;
        self.0 = None;
        absent
    }
}

fn is_absent(reply: &Result<Bytes, CallError>) -> bool {
    match reply.as_ref().map(|reply| postcard::take_from_bytes::<Vec<Opened>>(reply)) {
        Ok(Ok((_, has_table))) => postcard::from_bytes(has_table) == Ok(false),
        Ok(Err(_)) => false,
        // A program without tables has no such server.
        Err(error) => *error == Refusal::NoProc.into(),
    }
}

const ANSWERED_WITHIN: Duration = Duration::from_secs(1);
