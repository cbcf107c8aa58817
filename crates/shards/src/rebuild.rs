//! Whether a node may give up its damaged files: only if every shard has a quorum without it.
//!
//! The node has stopped its replicas before it asks, and a damaged node reports no replica. So of two damaged nodes, at least one
//! finds the other missing. The replicas that a node gets afterwards have new ids, and count only once they are voters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use netkernel::{Net, NodeId};
use serde::de::DeserializeOwned;

use crate::format::{
    Answer, Description, Lineage, Map, ReplicaRequest, Request, SHARDS_MAX, Trailer, encode, server_name,
};
use crate::replica::has_quorum;

/// Why the other members cannot rebuild this node now. `None` if they can.
pub(crate) async fn obstacle(net: &dyn Net, others: &[NodeId]) -> Option<String> {
    let (mut hosts, mut known, mut lineage) = (Vec::new(), None, Lineage::default());
    for member in others {
        let answer = ask::<(Map, Lineage)>(net, member, &Request::Map).await;
        if let Some((Map { store, .. }, splits)) = answer.filter(|(map, _)| map.store.is_valid()) {
            if known.get_or_insert(store).id != store.id {
                return Some("the other members have different stores".to_owned());
            }
            lineage.merge(store, &splits);
            hosts.push(member);
        }
    }
    let Some(store) = known else { return Some(ALONE.to_owned()) };
    let mut silent: BTreeSet<&NodeId> = others.iter().filter(|member| !hosts.contains(member)).collect();
    for shard in 0..SHARDS_MAX {
        if !lineage.map(store).contains(shard) {
            continue;
        }
        let request = Request::Replica { store: store.id, shard, request: ReplicaRequest::Describe };
        let (mut survivors, mut doubting) = (BTreeMap::new(), BTreeMap::new());
        for host in &hosts {
            match ask::<Description>(net, host, &request).await {
                Some((Some(survivor), Trailer(doubt), Trailer(shapes))) => {
                    if let Some(shapes) = shapes.flatten().filter(|_| survivor.last.is_some()) {
                        lineage.add(store, (shard, survivor.generation), shapes.applied.settled());
                    }
                    doubting.extend(doubt.flatten().map(|doubt| (survivor.id, doubt)));
                    survivors.insert(*host, survivor);
                }
                Some((None, ..)) => {}
                None => drop(silent.insert(host)),
            }
        }
        hosts.retain(|host| !silent.contains(host));
        if !has_quorum(&survivors, &doubting) {
            let silent: Vec<_> =
                silent.iter().map(|node| format!(", and `{node}` is down or damaged")).collect();
            return Some(format!("shard {shard} has no quorum without this node{}", silent.concat()));
        }
    }
    None
}

async fn ask<R: DeserializeOwned>(net: &dyn Net, to: &NodeId, request: &Request) -> Option<R> {
    Answer::decode(&net.call(to, &server_name(), encode(request), WITHIN).await.ok()?).ok()
}

pub(crate) const ALONE: &str = "no other member has the store open";
const WITHIN: Duration = Duration::from_secs(2);
