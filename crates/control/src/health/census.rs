//! The status of all members, as collected by one of them.

use std::collections::BTreeMap;
use std::time::Duration;

use gossip::Member;
use gossip::liveness::Liveness;
use netkernel::{Kernel, Net, NodeId};
use tokio::task::JoinSet;

use crate::client::{ClientError, ask};
use crate::metrics::Metric;
use crate::node::Operated;
use crate::protocol::failure::Failure;
use crate::protocol::node::Metrics;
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
    /// It keeps data, and its release cannot report the state of that data. These are the subjects of its tables and its vote.
    OldRelease(Vec<String>),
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
                let reply = tokio::time::timeout(ANSWER_WITHIN, reply(&kernel, &id)).await;
                (id, reply.ok().flatten())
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
            Reply::OldRelease(_) | Reply::Down => true,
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
            Reply::OldRelease(subjects) => subjects.contains(&dataset.subject),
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

async fn reply(kernel: &Kernel, id: &NodeId) -> Option<Reply> {
    match ask(kernel, id, &Status {}, ANSWER_WITHIN).await {
        Ok(status) => Some(Reply::Status(status)),
        Err(ClientError::Failure(Failure::UnknownCommand { .. })) => {
            // Every release has metrics, and only a node that keeps data has these.
            let metrics = ask(kernel, id, &Metrics {}, ANSWER_WITHIN).await.ok()?;
            let keeps_data = metrics.iter().any(|metric| DATA_METRICS.contains(&metric.name.as_str()));
            Some(if keeps_data {
                Reply::OldRelease(subjects(&metrics))
            } else {
                Reply::Status(NodeStatus::default())
            })
        }
        Err(_) => None,
    }
}

/// The subjects that the layers of tables and locks would report on a node with these metrics.
fn subjects(metrics: &[Metric]) -> Vec<String> {
    let samples =
        |name| metrics.iter().filter(move |metric| metric.name == name).flat_map(|metric| &metric.samples);
    let tables = samples("clusterluck_table_keys").flat_map(|sample| &sample.labels);
    let vote = samples("clusterluck_lock_leader").map(|_| "the lock service".to_owned());
    tables.map(|(_, name)| format!("table `{name}`")).chain(vote).collect()
}

const DATA_METRICS: [&str; 3] =
    ["clusterluck_table_keys", "clusterluck_keyed_active", "clusterluck_lock_leader"];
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

    /// A member of an older release that has the table.
    pub(crate) fn old() -> Reply {
        Reply::OldRelease(vec!["table `t`".to_owned()])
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
