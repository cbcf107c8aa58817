//! Tools for testing logs and state machines.

use std::sync::Arc;

use netcore::NodeId;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};

pub use crate::MemoryLog;
use crate::raft::{AnyData, AnyMachine, InUse, LogStore, MachineStore, Node, Types};
use crate::{Log, StateMachine};

/// Runs openraft's storage suite. `open` returns a new, empty log and state machine for each test.
///
/// The suite expects [`StateMachine::stored`] to reflect every applied entry.
///
/// # Panics
///
/// If the storage fails a test.
pub async fn check_storage<M: StateMachine>(
    open: impl Fn() -> (Arc<dyn Log>, Arc<M>) + Send + Sync + 'static,
) {
    run_suite(Builder(Box::new(move || {
        let (log, machine) = open();
        (log, Arc::new(AnyMachine(machine)))
    })))
    .await;
}

type Storage = (Arc<dyn Log>, Arc<dyn StateMachine<Snapshot = AnyData>>);

struct Builder(Box<dyn Fn() -> Storage + Send + Sync>);

impl StoreBuilder<Types, LogStore, MachineStore> for Builder {
    async fn build(&self) -> Result<((), LogStore, MachineStore), StorageError<Types>> {
        let (log, machine) = self.0();
        Ok(((), LogStore::new(log, InUse::default()), MachineStore::new(machine, InUse::default())))
    }
}

fn run_suite(builder: Builder) -> std::pin::Pin<Box<dyn Future<Output = ()>>> {
    Box::pin(async { Suite::test_all(builder).await.expect("the storage passes openraft's suite") })
}

impl Default for Node {
    fn default() -> Self {
        Self(NodeId::new("node").expect("the name is valid"))
    }
}
