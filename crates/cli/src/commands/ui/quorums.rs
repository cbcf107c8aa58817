//! Which data has lost a quorum: a pure function of the statuses of the members that answer.

use std::collections::{BTreeMap, BTreeSet};

use clusterluck::control::{NodeStatus, Replication};
use serde_json::{Value, json};

/// Each dataset with a replica set in which no majority answers, and the silent members of those sets.
pub(super) fn lost(statuses: &[NodeStatus], silent: &[&str]) -> Value {
    let mut lost = BTreeMap::<(&str, bool), BTreeSet<&str>>::new();
    for dataset in statuses.iter().flat_map(|status| &status.datasets) {
        for set in &dataset.replica_sets {
            let lacking =
                Vec::from_iter(set.nodes.iter().map(String::as_str).filter(|id| silent.contains(id)));
            if !lacking.is_empty() && lacking.len() * 2 >= set.nodes.len() {
                let is_store = dataset.replication == Replication::Shards;
                lost.entry((&dataset.subject, is_store)).or_default().extend(lacking);
            }
        }
    }
    lost.into_iter()
        .map(|((subject, is_store), silent)| json!({"subject": subject, "is_store": is_store, "silent": silent}))
        .collect()
}
