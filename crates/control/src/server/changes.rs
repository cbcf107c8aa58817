//! Executes the commands that change the ring.

use std::fmt;
use std::time::Duration;

use gossip::{
    Gossip, InsertError, Insertion, JoinError, LeaveError, MeetError, Operation, Reach, RemoveError,
    RingName, Unavailable, UpdateError,
};
use netkernel::{Address, Net, NodeId};

use crate::health::census::Census;
use crate::health::risk::risks;
use crate::node::commands::Run;
use crate::node::{Operated, member};
use crate::protocol::failure::Failure;
use crate::protocol::ring::{Done, Insert, Join, Remove, Update};
use crate::protocol::risk::{Departure, RiskKind};

impl Done {
    /// The answer to a change of the ring. With `wait_ms` it waits until every reachable member has acknowledged the change.
    pub async fn of(gossip: &Gossip, operation: Operation, wait_ms: Option<u64>) -> Self {
        let Some(wait_ms) = wait_ms else { return Self { propagated: None } };
        let within = Duration::from_millis(wait_ms).min(WAIT_MAX);
        let spread = gossip.propagated(operation, Reach::Reachable, within).await;
        Self { propagated: Some(spread.is_ok()) }
    }
}

impl Run for Join {
    async fn run(self, node: &Operated) -> Result<Done, Failure> {
        let ring = RingName::new(&self.ring).map_err(invalid)?;
        let operation = node.gossip.join(ring).await?;
        Ok(Done::of(&node.gossip, operation, self.wait_ms).await)
    }
}

impl Run for Insert {
    async fn run(self, node: &Operated) -> Result<Done, Failure> {
        node.view()?;
        let own = node.kernel.local().id;
        let mut insertions = Vec::with_capacity(self.nodes.len());
        for target in &self.nodes {
            let id = NodeId::new(&target.id).map_err(invalid)?;
            let address = Address::new(&target.host, target.port).map_err(invalid)?;
            let insertion = Insertion::new(id.clone(), address);
            insertions.push((id, self.weight.into_iter().fold(insertion, Insertion::weight)));
        }
        if self.nodes.len() > 1 {
            // As in the node.js library, a list that is sent to all nodes may include the receiving node.
            insertions.retain(|(id, _)| *id != own);
        }
        let insertions = insertions.into_iter().map(|(_, insertion)| insertion).collect();
        let operation = node.gossip.insert_many(insertions, self.force).await?;
        Ok(Done::of(&node.gossip, operation, self.wait_ms).await)
    }
}

impl Run for Update {
    async fn run(self, node: &Operated) -> Result<Done, Failure> {
        let view = node.view()?;
        let id = member(&view, &self.id)?.id.clone();
        let weight = self.weight.unwrap_or(hashring::WEIGHT_DEFAULT);
        let operation = node.gossip.update(&id, weight).await?;
        Ok(Done::of(&node.gossip, operation, self.wait_ms).await)
    }
}

impl Run for Remove {
    async fn run(self, node: &Operated) -> Result<Done, Failure> {
        let view = node.view()?;
        let mut ids: Vec<NodeId> =
            self.ids.iter().map(|id| Ok(member(&view, id)?.id.clone())).collect::<Result<_, Failure>>()?;
        if ids.len() > 1 {
            // As with inserts, a list that is sent to all nodes may include the receiving node.
            let own = node.kernel.local().id;
            ids.retain(|id| *id != own);
        }
        // Gossip has its own error for a node that removes itself.
        if !self.force && !ids.contains(&node.kernel.local().id) {
            check_removal(node, &ids).await?;
        }
        let operation = node.gossip.remove_many(ids, self.force).await?;
        Ok(Done::of(&node.gossip, operation, self.wait_ms).await)
    }
}

/// Refuses to remove members that data or a quorum depends on.
async fn check_removal(node: &Operated, ids: &[NodeId]) -> Result<(), Failure> {
    let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
    let census = Census::take(node).await;
    let mut found = risks(&census, &ids, Departure::Remove);
    let is_absent = ids.iter().any(|id| census.status(id).is_none());
    if found.iter().any(|risk| is_absent || risk.kind == RiskKind::Unknown) {
        // A member that was killed a moment ago is about to be declared down, and to be replaced as a leader.
        tokio::time::sleep(DETECTED_DOWN_WITHIN).await;
        found = risks(&Census::take(node).await, &ids, Departure::Remove);
    }
    if found.is_empty() {
        return Ok(());
    }
    let found: Vec<String> = found.iter().map(ToString::to_string).collect();
    Err(failed(format!("nothing was removed: {}. --force removes regardless", found.join(". "))))
}

fn invalid(error: impl fmt::Display) -> Failure {
    Failure::Invalid { reason: error.to_string() }
}

fn failed(error: impl fmt::Display) -> Failure {
    Failure::Failed { reason: error.to_string() }
}

/// Converts a gossip operation's result, and adds advice if the error has none.
macro_rules! told_as_failures {
    ($($error:ident),+) => { $(
        impl From<$error> for Failure {
            fn from(error: $error) -> Self {
                match error {
                    $error::NotInRing => Self::NotInRing,
                    $error::Unavailable(Unavailable::NotStored { .. }) => not_stored(error),
                    error => failed(error),
                }
            }
        }
    )+ };
}

told_as_failures!(InsertError, RemoveError, UpdateError);

impl From<LeaveError> for Failure {
    fn from(error: LeaveError) -> Self {
        match error {
            LeaveError::NotInRing => Self::NotInRing,
            LeaveError::NotAcknowledged { .. } => {
                failed(format!("{error}; with --force it leaves without waiting for acknowledgements"))
            }
            LeaveError::NotHandedOver { .. } | LeaveError::NotDrained { .. } => failed(format!(
                "{error}; `clusterluck doctor` may name the cause. With --force it leaves, and that data may be lost"
            )),
            LeaveError::Blocked { .. } => failed(format!("{error}. With --force it leaves regardless")),
            LeaveError::Unavailable(Unavailable::NotStored { .. }) => not_stored(error),
            error => failed(error),
        }
    }
}

impl From<JoinError> for Failure {
    fn from(error: JoinError) -> Self {
        match error {
            JoinError::Unavailable(Unavailable::NotStored { .. }) => not_stored(error),
            error => failed(error),
        }
    }
}

fn not_stored(error: impl fmt::Display) -> Failure {
    failed(format!(
        "{error}; check that the disk has free space and the data directory is writable, then retry"
    ))
}

impl From<MeetError> for Failure {
    fn from(error: MeetError) -> Self {
        match error {
            MeetError::Unreachable { .. } | MeetError::NoAnswer { .. } => {
                failed(format!("{error}: check the address, and that a node with this cookie runs there"))
            }
            MeetError::ForeignRing { .. } | MeetError::PeerNotInRing { .. } => failed(format!(
                "{error}: only nodes of the same ring can meet; run `clusterluck join <ring>` on it, after `leave` if necessary"
            )),
            error => failed(error),
        }
    }
}

const DETECTED_DOWN_WITHIN: Duration = Duration::from_secs(1);
/// The longest an operator may wait for a change to propagate.
const WAIT_MAX: Duration = Duration::from_secs(600);
