//! The operator's commands for the durable store.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use control::server::Commands;
use control::{
    BackUpStore, BackupPart, CallKey, CollectionInfo, DeleteKeys, DeletePrefix, DiscardFailing, EndTurn,
    Failure, InitStore, InspectKey, JsonMessage, LostShard, PendingInfo, RecoverStore, RetryFailing,
    SetGrowing, SetReplicationFactor, ShardInfo, ShardReplica, Shards, SplitShard, StoreInfo, StoredKey,
};
use durable::seams::export::Selection;
use durable::seams::tools::ToolsCaller;
use durable::{Collection, DurableCall, Pending, Recovery, ReplicaStatus, ShardStatus};
use futures_util::{StreamExt, TryStreamExt, stream};
use genserver::{JsonCast, JsonRequest};
use netkernel::host;

use super::names::{failure, invalid};
use super::{DurableLayer, locked, problems};

impl DurableLayer {
    pub(super) fn add_commands(self: &Arc<Self>, commands: &mut Commands) {
        commands.add(self, |layer, _: Shards| async move { layer.shards() });
        commands.add(self, |layer, _: InitStore| async move {
            layer.service.store().ok_or_else(not_open)?.init().await.map_err(failed)
        });
        commands.add_read(self, Self::inspect);
        commands.add(self, Self::discard);
        commands.add(self, Self::delete);
        commands.add(self, Self::delete_prefix);
        commands.add(self, Self::retry);
        commands.add(self, Self::end_turn);
        commands
            .add(self, |layer, BackUpStore { cursor }| async move { layer.backup_part(cursor, None).await });
        commands.add(self, Self::recover);
        commands.add(self, |layer, SplitShard { shard, depth }| async move {
            layer.service.store().ok_or_else(not_open)?.split(shard, depth).await.map_err(failure)
        });
        commands.add(self, |layer, SetGrowing { grows }| async move {
            layer.service.store().ok_or_else(not_open)?.set_growing(grows).await.map_err(failure)
        });
        commands.add(self, |layer, SetReplicationFactor { copies }| async move {
            layer.service.store().ok_or_else(not_open)?.set_replication_factor(copies).await.map_err(failed)
        });
    }

    fn shards(&self) -> Result<StoreInfo, Failure> {
        let status = self.service.status().ok_or_else(not_open)?;
        let Some(id) = status.store else {
            let finding = status.problems.iter().find_map(|one| problems::finding(one, &status.shards));
            return Err(finding.map_or_else(not_open, failed));
        };
        let mut info = StoreInfo::default();
        (info.id, info.copies) = (format!("{id:016x}"), status.copies.into());
        info.shards = status.shards.into_iter().map(shard_info).collect();
        (info.version, info.pages_copied) = (status.version, status.pages_copied);
        info.outdated = status.outdated.into_iter().map(String::from).collect();
        info.archive_lag_ms =
            status.archive.map(|archive| archive.lag.as_millis().try_into().unwrap_or(u64::MAX));
        info.kinds = self.service.kinds();
        Ok(info)
    }

    pub(super) async fn call(&self, call: &CallKey) -> Result<String, Failure> {
        let JsonMessage { server: kind, tag, version, text } = call.message.clone();
        let key = str::from_utf8(&call.key).map_err(|_| failed("the key of a durable server is UTF-8"))?;
        let (server, request) =
            (self.service.caller().kind::<()>(&kind).key(key), JsonRequest { tag, version, text });
        if call.is_cast {
            return limited(server.cast_json(JsonCast(request)), call)
                .await
                .map(|()| "null".to_owned())
                .map_err(failed);
        }
        limited(server.call_json(request), call).await.map_err(failed)?.map_err(failed)
    }

    async fn discard(self: Arc<Self>, DiscardFailing { kind, key }: DiscardFailing) -> Result<u64, Failure> {
        self.service.caller().kind::<()>(&kind).key(key).discard_failing().await.map_err(failed)
    }

    async fn check_deletion(&self, kind: &str) -> Result<(), Failure> {
        if kind.starts_with('$') {
            return Err(invalid("nothing was deleted: only their programs delete registers"));
        }
        #[cfg(feature = "workflow")]
        self.check_plain_deletion(kind).await?;
        Ok(())
    }

    /// The kind may have vanished with its last key.
    async fn delete_prefix(
        self: Arc<Self>,
        DeletePrefix { kind, prefix }: DeletePrefix,
    ) -> Result<u64, Failure> {
        self.check_deletion(&kind).await?;
        self.service.caller().kind::<()>(&kind).delete_prefix(&prefix).await.map_err(failure)
    }

    async fn delete(self: Arc<Self>, DeleteKeys { kind, keys }: DeleteKeys) -> Result<u64, Failure> {
        self.check_kind(&kind).await?;
        self.check_deletion(&kind).await?;
        let kind = self.service.caller().kind::<()>(&kind);
        let deleted = stream::iter(keys)
            .map(|key| kind.key(key).delete().into_future())
            .buffer_unordered(DELETES_AT_ONCE);
        deleted.try_fold(0, async |count, had_state| Ok(count + u64::from(had_state))).await.map_err(failure)
    }

    async fn retry(self: Arc<Self>, RetryFailing { kind, key }: RetryFailing) -> Result<u64, Failure> {
        let kind = self.service.caller().kind::<()>(&kind);
        match key {
            Some(key) => kind.retry_failing(key).await.map_err(failed),
            None => kind.retry_all_failing().await.map_err(failed),
        }
    }

    async fn end_turn(self: Arc<Self>, EndTurn { kind, key }: EndTurn) -> Result<bool, Failure> {
        self.service.caller().kind::<()>(&kind).end_turn(key).await.map_err(failed)
    }

    async fn inspect(self: Arc<Self>, InspectKey { kind, key }: InspectKey) -> Result<StoredKey, Failure> {
        let found = self.inspected(&kind, &key).await?;
        let mut stored = StoredKey::default();
        (stored.shard, stored.leader) = (found.shard, found.leader.to_string());
        stored.state_type = found.state.as_ref().map(|state| format!("{}@{}", state.tag, state.version));
        stored.state = found.state.and_then(|state| state.json);
        stored.pending = found.pending.into_iter().map(pending_info).collect();
        stored.collections = found.collections.into_iter().map(collection_info).collect();
        Ok(stored)
    }

    /// Each part has its own cursor, so that a lost part fails the backup instead of leaving a gap.
    pub(super) async fn backup_part(
        &self,
        cursor: Option<u64>,
        only: Option<Selection>,
    ) -> Result<BackupPart, Failure> {
        let running = {
            let mut backups = locked(&self.backups);
            backups
                .iter()
                .position(|(expected, _)| Some(*expected) == cursor)
                .and_then(|at| backups.remove(at))
        };
        let mut backup = match (running, cursor) {
            (Some((_, backup)), _) => backup,
            (None, None) => match only {
                Some(selection) => self.service.caller().export(&selection).await.map_err(failed)?,
                None => self.service.caller().backup().await.map_err(failed)?,
            },
            (None, Some(_)) => return Err(failed("this backup is no longer running; start it again")),
        };
        let (chunk, mut part) = (backup.chunk().await.map_err(failed)?, BackupPart::default());
        let contents = backup.contents();
        (part.keys, part.reminders, part.messages) = (contents.keys, contents.reminders, contents.messages);
        (part.rows, part.events, part.keys_total) = (contents.rows, contents.events, backup.keys());
        if let Some(bytes) = chunk {
            let cursor = host::random();
            (part.bytes, part.cursor) = (bytes, Some(cursor));
            let mut backups = locked(&self.backups);
            backups.push_front((cursor, backup));
            backups.truncate(BACKUPS_MAX);
        }
        Ok(part)
    }

    async fn recover(
        self: Arc<Self>,
        RecoverStore { accepts_loss }: RecoverStore,
    ) -> Result<Vec<LostShard>, Failure> {
        let store = self.service.store().ok_or_else(not_open)?;
        let lost =
            if accepts_loss { store.recover_accepting_loss().await } else { store.lost_shards().await };
        let info = |recovery: Recovery| {
            let mut lost = LostShard::default();
            (lost.shard, lost.survivor) = (recovery.shard, recovery.survivor.map(String::from));
            lost
        };
        Ok(lost.map_err(failed)?.into_iter().map(info).collect())
    }
}

/// Adds the command's timeout and idempotency key.
fn limited<R>(message: DurableCall<R>, call: &CallKey) -> DurableCall<R> {
    let message = message.timeout(Duration::from_millis(call.wait_ms));
    call.idempotency_key.iter().fold(message, DurableCall::idempotency_key)
}

fn shard_info(shard: ShardStatus) -> ShardInfo {
    let replica = |replica: ReplicaStatus| {
        let mut info = ShardReplica::default();
        (info.id, info.is_voter, info.behind) = (replica.node.into(), replica.is_voter, replica.behind);
        info
    };
    let mut info = ShardInfo::default();
    (info.shard, info.term, info.is_serving, info.keys) =
        (shard.shard, shard.term, shard.is_serving, shard.keys);
    info.leader = shard.leader.map(String::from);
    (info.depth, info.grows) = (Some(shard.depth), shard.grows);
    info.is_read_only = shard.is_read_only;
    info.split_bytes = shard.split.as_ref().map(|split| split.copied_bytes);
    info.split_obstacle = shard.split.and_then(|split| split.obstacle);
    info.replicas = shard.replicas.into_iter().map(replica).collect();
    info.replicas.sort_by(|one, other| one.id.cmp(&other.id));
    info
}

fn pending_info(pending: Pending) -> PendingInfo {
    let since_1970 = pending.due.and_then(|due| due.duration_since(SystemTime::UNIX_EPOCH).ok());
    let mut info = PendingInfo::default();
    info.due_ms = since_1970.and_then(|due| due.as_millis().try_into().ok());
    (info.reminder, info.message, info.is_repeating) =
        (pending.reminder, pending.message, pending.is_repeating);
    (info.failures, info.last_error, info.is_set_aside) =
        (pending.failures, pending.last_error, pending.is_set_aside);
    info.json = pending.json;
    info
}

pub(super) fn collection_info(Collection { field, is_log, len, first, .. }: Collection) -> CollectionInfo {
    let mut info = CollectionInfo::default();
    (info.field, info.is_log, info.len, info.first) = (field, is_log, len, first);
    info
}

pub(super) fn not_open() -> Failure {
    failed(
        "the durable store is not open on this node: ask one that runs with `--durable`, or starts an `App`",
    )
}

pub(super) fn failed(reason: impl fmt::Display) -> Failure {
    Failure::Failed { reason: reason.to_string() }
}

/// As many as a leader keeps. The reader of the oldest has probably vanished.
const BACKUPS_MAX: usize = 4;
/// Few, so that other calls do not wait behind them.
const DELETES_AT_ONCE: usize = 16;
