//! The JSON output of `durable`.

use clusterluck::control::{
    CollectionInfo, ConsumerInfo, DifferenceInfo, DurableKindInfo, EventInfo, EventPage, IndexInfo, KeyPage,
    KeysPutBack, LostShard, MigrationInfo, PastKeyInfo, PendingInfo, RowPage, ShardInfo, ShardReplica,
    StoreInfo, StoredKey, StreamInfo,
};
use clusterluck::durable;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::clock::{rfc_3339, shown_time};
use crate::render::json::{document, each};

document! {
    /// durable
    struct Store(store: &StoreInfo) {
        store: String = store.id.clone(),
        /// The replication factor.
        copies: u32,
        shards: Vec<Shard> = each(&store.shards, Shard::new),
        /// The version of the store on the queried node.
        version: u32,
        /// The nodes that run an earlier release or hold the version, or that are down while it has not risen.
        outdated: Vec<String>,
        /// How far the archive is behind the shards that the queried node leads; null: it has no archive.
        archive_lag_ms: Option<u64>,
    }

    struct Shard(shard: &ShardInfo) {
        shard: u16,
        /// null: the shard has no leader.
        leader: Option<String>,
        term: u64,
        serving: bool = shard.is_serving,
        keys: u64,
        replicas: Vec<Replica> = each(&shard.replicas, Replica::new),
        /// It owns one in 2^depth of all keys.
        depth: Option<u8>,
        /// Whether it splits by itself.
        grows: bool,
        /// What its child has received; null: it is not splitting.
        split_bytes: Option<u64>,
        /// Why its split cannot go on now.
        split_obstacle: Option<String>,
        /// Whether it was restored for reading only.
        read_only: bool = shard.is_read_only,
    }

    /// durable split
    struct WasSplit { shard: u16, child: u16 }

    /// durable grow
    struct Growing { grows: bool }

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
        state: Option<Json> = stored.state.clone().map(Json),
        pending: Vec<Pending> = each(&stored.pending, Pending::new),
        collections: Vec<Collection> = each(&stored.collections, Collection::new),
    }

    struct Collection(collection: &CollectionInfo) {
        /// Its path in the state.
        field: String,
        r#type: &'static str as ["log", "map"] = if collection.is_log { "log" } else { "map" },
        rows: u64 = collection.len,
        /// The number of a log's oldest entry; null for a map.
        first: Option<u64> = collection.is_log.then_some(collection.first),
    }

    struct Pending(pending: &PendingInfo) {
        /// null: a message.
        reminder: Option<String>,
        message: String,
        /// RFC 3339; null: now, unless it is set aside or awaits a loss.
        due: Option<String> = due(pending),
        repeats: bool = pending.is_repeating,
        failures: u32,
        /// null: it has not failed.
        last_error: Option<String>,
        /// Present if the item is set aside, and no longer retried.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        set_aside: bool as [true] = pending.is_set_aside,
        /// Present if the reminder is due when its server is lost, as in a change of leader.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        awaits_loss: bool as [true] = awaits_loss(pending),
        /// The message itself. null also if the leader cannot serialise it as JSON.
        value: Option<Json> = pending.json.clone().map(Json),
    }

    /// durable kinds
    struct Kinds { kinds: Vec<Kind> }

    struct Kind(kind: &DurableKindInfo, counted: Option<&MigrationInfo>) {
        name: String,
        /// Whether a shard's leader runs it.
        spawned: bool = kind.is_spawned,
        has_keys: bool,
        indexes: Vec<Index> = each(&kind.indexes, Index::new),
        /// Its keys by the version of their type; null: it is no kind of durable servers that runs.
        versions: Option<Vec<Version>> = counted.map(|counted| each(&counted.versions, Version::new)),
        /// Whether only its current type is stored, so that its upgrades and aliases can go.
        current: Option<bool> = counted.map(|counted| counted.is_current),
    }

    struct Version(counted: &(u32, u64)) {
        version: u32 = counted.0,
        keys: u64 = counted.1,
    }

    /// durable migrate
    struct Migrated(migration: &MigrationInfo, is_dry_run: bool) {
        keys: u64,
        /// As it has found them.
        versions: Vec<Version> = each(&migration.versions, Version::new),
        /// The states that it has rewritten.
        converted: u64,
        /// The rows that it has rewritten.
        rows: u64,
        dry_run: bool = is_dry_run,
    }

    struct Index(index: &IndexInfo) {
        name: String,
        /// false: it is being built, and answers no queries.
        complete: bool = index.is_complete,
    }

    /// durable keys
    struct Keys(page: &KeyPage) {
        keys: Vec<String>,
        /// The value of --after for the next page; null at the end.
        next: Option<String>,
    }

    /// durable rows
    struct Rows(page: &RowPage) {
        rows: Vec<Row> = each(page.rows.clone(), |(key, value)| Row { key: Json(key), value: Json(value) }),
        /// The value of --after for the next page; null at the end.
        next: Option<String>,
    }

    struct Row {
        /// In a log, the entry's number.
        key: Json,
        value: Json,
    }

    /// durable index
    struct Indexed(page: &RowPage) {
        matches: Vec<Match> = each(page.rows.clone(), |(value, key)| Match { value: Json(value), key }),
        /// The value of --after for the next page; null at the end.
        next: Option<String>,
    }

    struct Match { value: Json, key: String }

    /// A line of durable follow
    struct Entry { number: u64, value: Json }

    /// A line of durable follow: entries were dropped, or the log was replaced.
    struct Gap {
        missed: bool as [true],
        /// The number at which it continues.
        next: u64,
    }

    /// durable streams
    struct Streams { streams: Vec<Stream> }

    struct Stream(stream: &StreamInfo) {
        name: String,
        /// Stored events.
        events: u64,
        bytes: u64,
        consumers: Vec<Consumer> = each(&stream.consumers, Consumer::new),
    }

    struct Consumer(consumer: &ConsumerInfo) {
        name: String,
        /// Stored events that it has not acknowledged.
        lag: u64,
        lag_bytes: u64,
        /// Events that were dropped before it had them.
        missed: u64,
    }

    /// durable events; with --follow, one document on each line
    struct Events(page: &EventPage) {
        events: Vec<Event> = each(&page.events, Event::new),
        /// Whether events after the previous cursor were dropped before they were read.
        missed: bool = page.has_gap,
        /// The value of --after for the next page. At the end it leads to later events.
        cursor: Option<String>,
        /// Whether more events are stored.
        more: bool = page.has_more,
    }

    struct Event(event: &EventInfo) {
        id: String,
        /// kind/name
        key: String,
        value: Json = Json(event.value.clone()),
    }

    /// durable backup, durable restore
    struct Contents {
        keys: u64,
        reminders: u64,
        messages: u64,
        /// Rows of maps and logs. Absent if there are none.
        #[serde(skip_serializing_if = "is_zero")]
        rows: u64,
        /// Events of streams. Absent if there are none.
        #[serde(skip_serializing_if = "is_zero")]
        events: u64,
        /// true: the restored store rejects changes until `durable writable`. Absent for a backup.
        #[serde(skip_serializing_if = "is_zero")]
        read_only: bool,
    }

    /// durable archive
    struct Archived {
        store: String,
        /// The times that can be restored, the oldest first.
        periods: Vec<Period>,
        /// false: it has later writes, which cannot be restored because objects are missing.
        complete: bool,
        /// The objects that were read; null without --verify.
        verified: Option<u64>,
        damaged: Vec<String>,
    }

    /// RFC 3339
    struct Period(period: &durable::Period) {
        from: String = shown_time(period.from),
        until: String = shown_time(period.until),
    }

    /// durable restore --archive
    struct Restored(restored: &durable::Restored) {
        /// RFC 3339
        time: String = shown_time(restored.time),
        keys: u64,
        shards: usize,
        /// The replication factor.
        copies: u8,
        /// true: the store rejects changes until `durable writable`.
        read_only: bool = true,
    }

    /// durable get --at
    struct PastKey(key: &PastKeyInfo) {
        /// RFC 3339
        time: String = rfc_3339(key.time_ms),
        /// tag@version; null: no state was stored.
        r#type: Option<String> = key.state_type.clone(),
        /// null: no state was stored, or the node cannot serialise it as JSON.
        state: Option<Json> = key.state.clone().map(Json),
        collections: Vec<Collection> = each(&key.collections, Collection::new),
        /// The first rows of the collections.
        rows: Vec<PastRow> = each(key.rows.clone(), |(field, key, value)| PastRow { field, key: Json(key), value: Json(value) }),
    }

    struct PastRow { field: String, key: Json, value: Json }

    /// durable put-back
    struct PutBack(report: &KeysPutBack, dry_run: bool) {
        /// RFC 3339
        time: String = rfc_3339(report.time_ms),
        /// The keys that differed.
        changed: u64,
        unchanged: u64,
        /// The named keys that had no state then. They are left alone.
        absent: Vec<String>,
        /// The first differences of the first keys.
        differences: Vec<Difference> = each(&report.differences, Difference::new),
        /// Whether there are more differences.
        more: bool = report.has_more,
        /// true: nothing has changed.
        dry_run: bool = dry_run,
    }

    struct Difference(difference: &DifferenceInfo) {
        key: String,
        /// Empty for the whole state.
        path: String,
        /// Absent if nothing was stored there before this command.
        #[serde(skip_serializing_if = "Option::is_none")]
        now: Option<Json> = difference.now.clone().map(Json),
        /// Absent if nothing was stored there at that time.
        #[serde(skip_serializing_if = "Option::is_none")]
        then: Option<Json> = difference.then.clone().map(Json),
    }

    /// durable init
    struct Founded { founded: bool as [true] }

    /// durable writable
    struct Writable { writable: bool as [true] }

    /// durable switch-archive
    struct ArchiveSwitched {
        switched: bool as [true],
        /// Where the queried node has it; null: the store has no archive now.
        archive: Option<String>,
    }

    /// durable recover
    struct Recovery { recovered: bool, lost: Vec<Lost> }

    struct Lost(lost: &LostShard) {
        shard: u16,
        /// null: no replica is left.
        survivor: Option<String>,
    }

    /// durable atomically
    struct Committed {
        committed: bool as [true],
        /// In the order of the parts. A cast has null, a register its version, and get also its value.
        replies: Vec<Json>,
    }

    /// durable atomically; the exit code is 1
    struct Refused {
        committed: bool as [false],
        /// The part that has refused, from 0.
        position: u32,
        /// The contents of the handler's Err, the text of its failure, or a register's current version.
        error: Json,
    }

    /// durable resolve
    struct Resolved { resolved: &'static str as ["committed", "aborted"] }

    struct Replicated { replication_factor: u8 }
    struct Discarded {
        #[cfg_attr(test, schemars(range(min = 1)))]
        discarded: u64,
    }
    struct Retried { retried: u64 }
    struct Ended { ended: bool as [true] }
    struct Removed { removed: bool as [true] }
    struct Skipped { skipped: bool as [true] }
    struct Rescanning { rescanning: bool as [true] }
    struct Patched { patched: bool as [true] }
    struct Accepted { accepted: bool as [true] }
    /// durable export
    struct Exported {
        files: Vec<ExportedFile>,
        /// The point of an archive; null for the store or a backup.
        time: Option<String>,
    }
    struct ExportedFile {
        /// A kind, KIND/FIELD, register:NAME or workflow:KIND.
        name: String,
        path: String,
        rows: u64,
    }
    /// durable import; the exit code is 1 if a row is rejected
    struct Imported {
        /// true: nothing has changed.
        dry_run: bool,
        /// The rows that were read, also those of collections.
        rows: u64,
        /// The states or calls that have taken effect.
        stored: u64,
        /// The keys that had the state of their row, or with --skip-existing another one.
        kept: u64,
        /// The states or calls that an earlier import or attempt has applied.
        repeated: u64,
        /// The rows with a problem.
        rejected: u64,
        /// The first 1,000.
        problems: Vec<ImportProblem>,
        /// The first 1,000 lines and columns that were left out on purpose, such as a title.
        skipped: Vec<ImportProblem>,
    }
    struct ImportProblem {
        file: String,
        /// Where the row begins, from 1.
        line: u64,
        /// null: it is about the whole row.
        column: Option<String>,
        reason: String,
    }
    /// durable delete
    struct Deleted {
        /// The keys that had a state.
        deleted: u64,
        /// true: nothing has changed.
        dry_run: bool,
    }
}

// The JSON text of a stored value. It is printed verbatim, because a parser rounds large integers.
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(with = "serde_json::Value"))]
pub(crate) struct Json(pub(crate) String);

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde_json::from_str::<&RawValue>(&self.0).map_err(serde::ser::Error::custom)?.serialize(serializer)
    }
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

pub(crate) fn due(pending: &PendingInfo) -> Option<String> {
    pending.due_ms.map(rfc_3339)
}

/// Whether it is a reminder for the loss of its server. No other reminder lacks a due time, unless it is set aside.
pub(crate) fn awaits_loss(pending: &PendingInfo) -> bool {
    pending.reminder.is_some() && pending.due_ms.is_none() && !pending.is_set_aside
}
