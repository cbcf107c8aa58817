//! A [`StateMachine`] as openraft's state machine.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use openraft::RaftSnapshotBuilder;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};

use super::{AnyData, InUse, Types};
use crate::{Applied, BoxFuture, Entry, Pressure, Snapshot, StateMachine};

/// Erases the snapshot type of a state machine.
pub(crate) struct AnyMachine<M>(pub(crate) Arc<M>);

impl<M: StateMachine> StateMachine for AnyMachine<M> {
    type Snapshot = AnyData;

    fn applied(&self) -> Applied {
        self.0.applied()
    }

    fn apply(&self, entry: &Entry) -> Bytes {
        self.0.apply(entry)
    }

    fn stored(&self) -> BoxFuture<'_, io::Result<Option<Snapshot<AnyData>>>> {
        Box::pin(async { Ok(self.0.stored().await?.map(Snapshot::erase)) })
    }

    fn install(&self, snapshot: Snapshot<AnyData>) -> BoxFuture<'_, io::Result<()>> {
        self.0.install(snapshot.downcast())
    }

    fn pressure(&self) -> Pressure {
        self.0.pressure()
    }
}

#[derive(Clone)]
pub(crate) struct MachineStore {
    machine: Arc<dyn StateMachine<Snapshot = AnyData>>,
    _in_use: InUse,
}

impl MachineStore {
    pub(crate) fn new(machine: Arc<dyn StateMachine<Snapshot = AnyData>>, in_use: InUse) -> Self {
        Self { machine, _in_use: in_use }
    }
}

impl RaftStateMachine<Types> for MachineStore {
    type SnapshotData = AnyData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        let meta = self.machine.applied().into_raft()?;
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let reply = self.machine.apply(&Entry::from_raft(entry));
            if let Some(responder) = responder {
                responder.send(reply);
            }
            // A log in memory is always ready, so a long replay would otherwise hold its thread.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, data: AnyData) -> io::Result<()> {
        self.machine.install(Snapshot { applied: Applied::from_raft(meta), data }).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, AnyData>>> {
        self.machine.stored().await?.map(Snapshot::into_raft).transpose()
    }
}

impl RaftSnapshotBuilder<Types> for MachineStore {
    type SnapshotData = AnyData;

    /// Builds nothing: it only reports the stored state, which is the limit for purging. openraft drops the data.
    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, AnyData>> {
        let applied = self.machine.stored().await?.map_or_default(|stored| stored.applied);
        Snapshot { applied, data: () }.erase().into_raft()
    }
}
