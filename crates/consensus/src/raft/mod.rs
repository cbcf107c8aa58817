//! The adapters between openraft and this crate's traits. openraft is instantiated once, here.

mod convert;
mod driver;
mod lease;
mod linked;
mod log;
mod machine;
mod network;
mod plausible;
mod quiet;
mod runtime;

use std::any::Any;
use std::fmt;

use bytes::Bytes;
use netcore::NodeId;
use netcore::host::watch;
use openraft::SnapshotPolicy;

pub(crate) use self::driver::Driver;
pub(crate) use self::log::LogStore;
pub(crate) use self::machine::{AnyMachine, MachineStore};
pub(crate) use self::network::AnyTransport;
use crate::Config;

openraft::declare_raft_types!(
    pub(crate) Types: D = Command, R = Bytes, NodeId = u64, Node = Node, AsyncRuntime = runtime::Runtime
);

pub(crate) type Raft = openraft::Raft<Types, MachineStore>;

/// A [`StateMachine::Snapshot`](crate::StateMachine::Snapshot) with its type erased.
pub(crate) type AnyData = Box<dyn Any + Send>;

/// Held by each adapter that can reach the owner's storage. The channel closes when the last one is dropped.
pub(crate) type InUse = watch::Sender<()>;

/// openraft logs commands, so this prints only the length.
pub(crate) struct Command(pub(crate) Bytes);

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A newtype, because openraft's storage suite needs a default node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node(pub(crate) NodeId);

fn settings(config: &Config) -> openraft::Config {
    let lease_ms = u64::try_from(config.lease.as_millis()).expect("a lease is at most an hour");
    openraft::Config {
        enable_tick: false,
        enable_heartbeat: false,
        enable_elect: false,
        enable_pre_vote: Some(true),
        // Otherwise a former leader campaigns at its start, without a pre-vote, and even if its log is in doubt.
        enable_leader_restore: Some(false),
        // With the timers off, the maximum is the lease. The other two only have to be smaller.
        election_timeout_max: lease_ms,
        election_timeout_min: lease_ms - 1,
        heartbeat_interval: lease_ms - 2,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // Otherwise a follower whose disk was restored from a copy makes the leader panic.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    }
}
