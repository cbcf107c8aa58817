//! The JSON output of `durable`.

use std::time::{Duration, SystemTime};

use clusterluck::control::{LostShard, PendingInfo, ShardInfo, ShardReplica, StoreInfo, StoredKey};
use serde_json::Value;

use crate::render::json::{document, each};

document! {
    /// durable
    struct Store(store: &StoreInfo) {
        store: String = store.id.clone(),
        /// The replication factor.
        copies: u32,
        shards: Vec<Shard> = each(&store.shards, Shard::new),
        /// The version of the store on the queried node. Release 0.1.2 opens only version 1.
        version: u32 = store.version.max(1),
        /// The nodes that run an earlier release or hold the version, or that are down while it has not risen.
        outdated: Vec<String>,
    }

    struct Shard(shard: &ShardInfo) {
        shard: u16,
        /// null: the shard has no leader.
        leader: Option<String>,
        term: u64,
        serving: bool = shard.is_serving,
        keys: u64,
        replicas: Vec<Replica> = each(&shard.replicas, Replica::new),
    }

    struct Replica(replica: &ShardReplica) {
        id: String,
        voter: bool = replica.is_voter,
        /// Entries behind the leader; null: not reported.
        behind: Option<u64>,
    }

    /// durable get
    struct Key(stored: &StoredKey) {
        shard: u16,
        leader: String,
        /// tag@version; null: no state is stored.
        r#type: Option<String> = stored.state_type.clone(),
        /// null: no state is stored, or the leader cannot serialise it as JSON.
        state: Option<Value> = stored.state.as_deref().and_then(|state| serde_json::from_str(state).ok()),
        pending: Vec<Pending> = each(&stored.pending, Pending::new),
    }

    struct Pending(pending: &PendingInfo) {
        /// null: a message.
        reminder: Option<String>,
        message: String,
        /// RFC 3339; null: now.
        due: Option<String> = due(pending),
        repeats: bool = pending.is_repeating,
        failures: u32,
        /// null: it has not failed.
        last_error: Option<String>,
        /// Present if the item is set aside, and no longer retried.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        set_aside: bool as [true] = pending.is_set_aside,
    }

    /// durable backup, durable restore
    struct Contents { keys: u64, reminders: u64, messages: u64 }

    /// durable recover
    struct Recovery { recovered: bool, lost: Vec<Lost> }

    struct Lost(lost: &LostShard) {
        shard: u16,
        /// null: no replica is left.
        survivor: Option<String>,
    }

    struct Replicated { replication_factor: u8 }
    struct Discarded {
        #[cfg_attr(test, schemars(range(min = 1)))]
        discarded: u64,
    }
    struct Retried { retried: u64 }
    struct Ended { ended: bool as [true] }
}

pub(super) fn due(pending: &PendingInfo) -> Option<String> {
    // Later times have no form in RFC 3339.
    let due = Duration::from_millis(pending.due_ms?.min(253_402_300_799_000));
    Some(humantime::format_rfc3339_millis(SystemTime::UNIX_EPOCH + due).to_string())
}
