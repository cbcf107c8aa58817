//! Passes arbitrary requests, snapshots and responses to a replica, for the tests here and for the fuzz targets.
#![expect(clippy::unwrap_used, reason = "test support fails by panicking")]

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consensus::{
    Applied, BoxFuture, Config, Entry, MemoryLog, Replica, ReplicaId, Request, Response, Role, Snapshot,
    StateMachine, Transport, Unreachable, Vote,
};
use netcore::NodeId;
use serde::Deserialize;

#[derive(Deserialize)]
enum Input {
    Request(Request),
    Snapshot(Vote, Applied),
}

/// Passes a series of [`Input`]s to the new replica 1, which must keep running. Returns whether it accepted all.
pub(crate) fn requests(mut bytes: &[u8]) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let (log, machine) = (Arc::new(MemoryLog::default()), Arc::new(Machine::default()));
        let replica =
            Replica::start(ReplicaId(1), Config::default(), log, machine, Arc::new(Peers::default()));
        let (replica, mut are_accepted) = (replica.await.unwrap(), true);
        while let Ok((input, rest)) = postcard::take_from_bytes(bytes) {
            are_accepted &= match input {
                Input::Request(request) => replica.handle(request).await.is_ok(),
                Input::Snapshot(vote, applied) => {
                    replica.install(vote, Snapshot { applied, data: () }).await.is_ok()
                }
            };
            tokio::time::sleep(Duration::from_secs(1)).await;
            bytes = rest;
        }
        let status = replica.status();
        assert_ne!(status.role, Role::Stopped, "{:?}", status.failure);
        replica.shutdown().await;
        are_accepted && bytes.is_empty()
    })
}

/// Answers replica 1 of two, which campaigns and proposes, and must keep running. Returns whether it has committed an entry.
pub(crate) fn responses(bytes: &[u8]) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let (log, machine) = (Arc::new(MemoryLog::default()), Arc::new(Machine::default()));
        let peers = Arc::new(Peers(Mutex::new(Bytes::copy_from_slice(bytes))));
        let replica = Replica::start(ReplicaId(1), Config::default(), log, machine, peers).await.unwrap();
        let voters = [1, 2].map(|id| (ReplicaId(id), NodeId::new(id.to_string()).unwrap()));
        replica.found(voters.into()).await.unwrap();
        let (mut has_committed, round) = (false, Duration::from_secs(2));
        for _ in 0..4 {
            tokio::time::sleep(round).await;
            let Some(term) = replica.leading() else {
                replica.campaign().await;
                continue;
            };
            let proposed = tokio::time::timeout(round, replica.propose(term, Bytes::new())).await;
            has_committed |= matches!(proposed, Ok(Ok(_)));
        }
        let status = replica.status();
        assert_ne!(status.role, Role::Stopped, "{:?}", status.failure);
        replica.shutdown().await;
        has_committed
    })
}

#[derive(Default)]
struct Machine(Mutex<Applied>);

impl StateMachine for Machine {
    type Snapshot = ();

    fn applied(&self) -> Applied {
        self.0.lock().unwrap().clone()
    }

    fn apply(&self, entry: &Entry) -> Bytes {
        self.0.lock().unwrap().advance(entry);
        Bytes::new()
    }

    fn stored(&self) -> BoxFuture<'_, io::Result<Option<Snapshot<()>>>> {
        let applied = self.applied();
        Box::pin(async { Ok(applied.position.is_some().then_some(Snapshot { applied, data: () })) })
    }

    fn install(&self, snapshot: Snapshot<()>) -> BoxFuture<'_, io::Result<()>> {
        *self.0.lock().unwrap() = snapshot.applied;
        Box::pin(async { Ok(()) })
    }
}

/// They answer with the responses in these bytes, and then become unreachable.
#[derive(Default)]
struct Peers(Mutex<Bytes>);

impl Transport<()> for Peers {
    fn request(&self, _: ReplicaId, _: &NodeId, _: Request) -> BoxFuture<'_, Result<Response, Unreachable>> {
        let left = &mut *self.0.lock().unwrap();
        let response = postcard::take_from_bytes(&left.clone()).map(|(response, rest)| {
            *left = left.slice_ref(rest);
            response
        });
        Box::pin(async { response.map_err(|_| Unreachable) })
    }

    fn snapshot(
        &self,
        _: ReplicaId,
        _: &NodeId,
        _: Vote,
        _: Snapshot<()>,
    ) -> BoxFuture<'_, Result<Vote, Unreachable>> {
        Box::pin(async { Err(Unreachable) })
    }
}
