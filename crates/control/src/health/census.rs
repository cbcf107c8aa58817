//! The status of all members, as collected by one of them.

use std::collections::BTreeMap;
use std::time::Duration;

use gossip::Member;
use gossip::liveness::Liveness;
use netkernel::Net;
use tokio::task::JoinSet;

use crate::client::ask;
use crate::node::Operated;
use crate::protocol::status::{Dataset, NodeStatus, ReplicaState, Status};

/// All members by id, the collecting node included.
#[derive(Debug, Clone, Default)]
pub(crate) struct Census(pub(crate) BTreeMap<String, Entry>);

/// One member of a [`Census`].
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) reply: Reply,
    /// Its weight is not 0.
    pub(crate) owns_keys: bool,
    /// It has begun to stop or to leave.
    pub(crate) is_draining: bool,
}

/// A member's answer.
#[derive(Debug, Clone)]
pub(crate) enum Reply {
    Status(NodeStatus),
    /// It has not answered, and is not known to be down.
    Silent,
    /// It is down, or has never been heard from.
    Down,
}

impl Census {
    /// Asks all members at once. It takes [`ANSWER_WITHIN`] at most.
    pub(crate) async fn take(node: &Operated) -> Self {
        let (view, me) = (node.gossip.view(), node.kernel.local().id);
        let mut asked = JoinSet::new();
        for member in view.members().iter().filter(|member| member.id != me && !is_down(member)) {
            let (kernel, id) = (node.kernel.clone(), member.id.clone());
            asked.spawn(async move {
                let status =
                    tokio::time::timeout(ANSWER_WITHIN, ask(&kernel, &id, &Status {}, ANSWER_WITHIN)).await;
                (id, status.ok().and_then(Result::ok).map(Reply::Status))
            });
        }
        let mut replies = BTreeMap::from([(me, Some(Reply::Status(node.status().await)))]);
        while let Some(answered) = asked.join_next().await {
            replies.extend(answered);
        }
        // Use the later view: a member may have gone down, or begun to drain, during the query.
        let view = node.gossip.view();
        let entries = view.members().iter().map(|member| {
            let unanswered = if is_down(member) { Reply::Down } else { Reply::Silent };
            let reply = replies.remove(&member.id).flatten().unwrap_or(unanswered);
            let is_draining = member.status == gossip::Status::Draining
                || matches!(&reply, Reply::Status(status) if status.is_leaving);
            (member.id.to_string(), Entry { reply, owns_keys: member.weight > 0, is_draining })
        });
        Self(entries.collect())
    }

    /// Whether each member has reported the state of all its data, or is known to be down.
    pub(crate) fn is_complete(&self) -> bool {
        self.0.values().all(|entry| match &entry.reply {
            Reply::Status(status) => {
                status.datasets.iter().all(|dataset| dataset.state != ReplicaState::Unknown)
            }
            Reply::Down => true,
            Reply::Silent => false,
        })
    }

    /// The status of a member, if it has reported one.
    pub(crate) fn status(&self, id: &str) -> Option<&NodeStatus> {
        self.0.get(id)?.status()
    }

    /// Whether a member may have this dataset open and is not known to be down.
    pub(crate) fn may_serve(&self, id: &str, dataset: &Dataset) -> bool {
        self.0.get(id).is_some_and(|entry| match &entry.reply {
            Reply::Status(status) => status.counterpart(dataset).is_some(),
            Reply::Silent => true,
            Reply::Down => false,
        })
    }
}

impl Entry {
    pub(crate) fn status(&self) -> Option<&NodeStatus> {
        if let Reply::Status(status) = &self.reply { Some(status) } else { None }
    }
}

fn is_down(member: &Member) -> bool {
    member.liveness == Liveness::Down || member.status == gossip::Status::Joining
}

/// A layer may take two seconds for its status.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// Builders for the tests of what is derived from a census.
#[cfg(test)]
pub(crate) mod fixtures {
    use super::*;
    use crate::protocol::status::{ReplicaSet, ReplicaState, Replication};

    /// A dataset with ten keys in one replica set, whose members are the letters of `set`.
    fn replicated(subject: &str, replication: Replication, set: &str, state: ReplicaState) -> Dataset {
        let replica_sets = vec![ReplicaSet::new(set.chars(), 10)];
        Dataset { keys: 10, replica_sets, ..Dataset::new(subject.to_owned(), replication, state) }
    }

    pub(crate) fn table(set: &str, state: ReplicaState) -> Dataset {
        replicated("table `t`", Replication::Ring { replicas: 3 }, set, state)
    }

    pub(crate) fn voter(set: &str, state: ReplicaState) -> Dataset {
        replicated("the lock service", Replication::Voters, set, state)
    }

    pub(crate) fn kind(keys: u64) -> Dataset {
        Dataset { keys, ..Dataset::new("kind `k`".to_owned(), Replication::Single, ReplicaState::Serving) }
    }

    pub(crate) fn has(dataset: Dataset) -> Reply {
        Reply::Status(NodeStatus { datasets: vec![dataset], ..NodeStatus::default() })
    }

    pub(crate) fn nothing() -> Reply {
        Reply::Status(NodeStatus::default())
    }

    /// The members `a`, `b`, … with these replies.
    pub(crate) fn census(replies: impl IntoIterator<Item = Reply>) -> Census {
        let entry = |reply| Entry { reply, owns_keys: true, is_draining: false };
        Census(('a'..).map(String::from).zip(replies.into_iter().map(entry)).collect())
    }
}
