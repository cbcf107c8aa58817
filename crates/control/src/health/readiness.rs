//! Whether a node is ready.
//!
//! A node waits only for members that are up and have the same data. So a stopped cluster can be started one node at a time, and
//! a new table can be rolled out. Once a node has caught up it stays ready, so neither a partition nor a change of the ring takes
//! the cluster out of service. The one exception is the durable store: a node without it waits for every member and seed that may have it.
//!
//! Readiness governs progress, not safety. It relies on the failure detector, so it cannot show that stopping another node is
//! safe. `risk` does that.

use std::sync::atomic::Ordering;

use netkernel::Net;

use super::census::{Census, Reply};
use crate::node::Operated;
use crate::node::commands::Run;
use crate::protocol::failure::Failure;
use crate::protocol::node::{Readiness, Ready};
use crate::protocol::status::{Dataset, Finding, NodeStatus, ReplicaState, Replication, Severity};

/// A node's readiness and problems.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// Why the node is not ready, a sentence for each reason. Empty if it is ready.
    pub obstacles: Vec<String>,
    /// This node's problems, as `clusterluck doctor` reports them. Not every finding makes the node unready.
    pub findings: Vec<Finding>,
}

impl Health {
    /// Whether the node is ready for traffic.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.obstacles.is_empty()
    }
}

pub(crate) async fn health(node: &Operated) -> Health {
    let me = node.kernel.local().id;
    // Before the status, which may lack the data that is opened meanwhile.
    let is_starting = node.is_starting.load(Ordering::SeqCst);
    let has_caught_up = node.has_caught_up.load(Ordering::Relaxed);
    let census = match has_caught_up && node.has_every_dataset.load(Ordering::Relaxed) {
        true => Census::default(),
        false => Census::take(node).await,
    };
    let status = match census.status(me.as_str()) {
        Some(status) => status.clone(),
        None => node.status().await,
    };
    let mut obstacles = Vec::from_iter(is_starting.then(|| "it is starting".to_owned()));
    match node.gossip.view().member(&me).map(|member| member.status) {
        None => obstacles.push(NO_RING.to_owned()),
        Some(gossip::Status::Draining) => obstacles.push("it is stopping, or leaving the ring".to_owned()),
        Some(_) => {}
    }
    let blocking = status.findings.iter().filter(|finding| finding.severity == Severity::NotReady);
    obstacles.extend(blocking.map(ToString::to_string));
    obstacles.extend(match has_caught_up {
        true => Vec::from_iter(lacking(&census, me.as_str(), &status)),
        false => catching_up(&census, me.as_str()),
    });
    // A node that is alone has had no peer to catch up with.
    let has_company = census.0.values().filter(|entry| entry.status().is_some()).count() > 1;
    if obstacles.is_empty() && has_company {
        node.has_caught_up.store(true, Ordering::Relaxed);
        // A table that only others have is still empty, and makes this node unready with its first key.
        node.has_every_dataset.fetch_or(missing(&census, me.as_str()).next().is_none(), Ordering::Relaxed);
    }
    Health { obstacles, findings: status.findings }
}

/// The datasets that a member has yet to sync from the others.
fn catching_up(census: &Census, me: &str) -> Vec<String> {
    let Some(status) = census.status(me) else { return Vec::new() };
    let mut obstacles: Vec<String> = status.datasets.iter().filter_map(|own| behind(census, own)).collect();
    obstacles.extend(lacking(census, me, status));
    obstacles.extend(unanswered(census, me));
    obstacles
}

/// Without the answer of an owner, this node cannot know which data it lacks.
fn unanswered(census: &Census, me: &str) -> Option<String> {
    let owners = || census.0.iter().filter(|(id, entry)| *id != me && entry.owns_keys);
    let (silent, _) = owners().find(|(_, entry)| matches!(entry.reply, Reply::Silent))?;
    let has_answer = owners().any(|(_, entry)| entry.status().is_some());
    (!has_answer).then(|| format!("{silent} is not known to be down, and no member has reported its data"))
}

fn behind(census: &Census, own: &Dataset) -> Option<String> {
    let subject = &own.subject;
    if own.state == ReplicaState::Unknown {
        return Some(format!("{subject} has not reported its state"));
    }
    if own.state == ReplicaState::NoLeader {
        // Founding needs every voter, so one that is missing may be waiting for this node to be ready.
        let mut voters = own.replica_sets.iter().flat_map(|set| &set.nodes);
        if voters.all(|id| census.may_serve(id, own)) {
            return Some(format!("{subject} has no leader yet"));
        }
    }
    let sources = own.unsynced.iter().map(String::as_str).filter(|id| census.may_serve(id, own));
    let sources = sources.collect::<Vec<_>>().join(", ");
    (!sources.is_empty()).then(|| format!("{subject} is catching up with {sources}"))
}

/// A missing dataset that requests depend on. An empty table does not count, so that a table can be retired.
fn lacking(census: &Census, me: &str, status: &NodeStatus) -> Option<String> {
    let is_reported = |theirs: &Dataset| {
        status
            .findings
            .iter()
            .any(|finding| finding.subject == theirs.subject && finding.severity == Severity::NotReady)
    };
    missing(census, me).filter(|(_, theirs)| !is_reported(theirs)).find_map(|(id, theirs)| {
        let Dataset { subject, settings, .. } = theirs;
        match theirs.replication {
            Replication::Voters => {
                Some(format!("{subject} has this node as a voter, according to {id}, and is not open here"))
            }
            _ if theirs.keys == 0 => None,
            _ => Some(format!(
                "{subject} ({settings}) has keys on {id} and is not open here; open it as {id} does"
            )),
        }
    })
}

/// The datasets of other members that this member must replicate, and has not opened.
fn missing<'a>(census: &'a Census, me: &'a str) -> impl Iterator<Item = (&'a String, &'a Dataset)> {
    let all = census.0.iter().filter_map(|(id, entry)| Some((id, entry.status()?)));
    all.flat_map(|(id, status)| status.datasets.iter().map(move |dataset| (id, dataset))).filter(
        move |(_, theirs)| {
            let is_due = match theirs.replication {
                Replication::Voters if theirs.state != ReplicaState::Serving => false,
                Replication::Voters => {
                    theirs.replica_sets.iter().flat_map(|set| &set.nodes).any(|id| id == me)
                }
                Replication::Ring { .. } | Replication::Shards => {
                    census.0.get(me).is_some_and(|own| own.owns_keys)
                }
                Replication::Single => false,
            };
            is_due
                && theirs.state != ReplicaState::Closed
                && census.status(me).is_some_and(|own| own.counterpart(theirs).is_none())
        },
    )
}

impl Run for Ready {
    async fn run(self, node: &Operated) -> Result<Readiness, Failure> {
        let Health { obstacles, .. } = health(node).await;
        Ok(Readiness { obstacle: (!obstacles.is_empty()).then(|| obstacles.join("; ")) })
    }
}

const NO_RING: &str = "it is in no ring: check its log, and run `clusterluck join <ring>`";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::census::fixtures::{census, has, nothing, table, voter};
    use crate::protocol::status::ReplicaState::{CatchingUp, NoLeader, Serving, Unknown};

    fn starting() -> Reply {
        has(Dataset { unsynced: vec!["b".into(), "c".into()], ..table("abc", CatchingUp) })
    }

    #[test]
    fn a_node_waits_for_every_replica_that_is_not_known_to_be_down() {
        for (c, expected) in [
            (has(table("abc", Serving)), "b, c"),
            (Reply::Silent, "b, c"),
            (has(table("", Unknown)), "b, c"),
            (Reply::Down, "b"),
            (nothing(), "b"),
        ] {
            let census = census([starting(), has(table("abc", Serving)), c]);
            assert_eq!(catching_up(&census, "a"), [format!("table `t` is catching up with {expected}")]);
        }
    }

    #[test]
    fn the_first_node_of_a_stopped_cluster_or_of_a_new_table_waits_for_nobody() {
        assert!(catching_up(&census([starting(), Reply::Down, Reply::Down]), "a").is_empty());
        assert!(catching_up(&census([starting(), nothing(), nothing()]), "a").is_empty());
    }

    #[test]
    fn a_node_whose_members_are_all_silent_is_not_ready() {
        let silent = census([nothing(), Reply::Down, Reply::Silent]);
        assert_eq!(
            catching_up(&silent, "a"),
            ["c is not known to be down, and no member has reported its data"]
        );
        assert!(catching_up(&census([nothing(), nothing(), Reply::Silent]), "a").is_empty());
    }

    #[test]
    fn a_voter_waits_for_an_election_only_if_all_voters_are_there() {
        let leaderless = || has(voter("abc", NoLeader));
        let all = census([leaderless(), leaderless(), leaderless()]);
        assert_eq!(catching_up(&all, "a"), ["the lock service has no leader yet"]);
        for c in [Reply::Down, nothing()] {
            assert!(catching_up(&census([leaderless(), leaderless(), c]), "a").is_empty());
        }
    }

    #[test]
    fn a_node_lacks_a_table_only_if_it_owns_keys_and_the_table_has_some() {
        let mut lacks = census([nothing(), has(table("ab", Serving))]);
        assert!(catching_up(&lacks, "a")[0].contains("has keys on b and is not open here"));
        lacks.0.get_mut("a").unwrap().owns_keys = false;
        assert!(catching_up(&lacks, "a").is_empty());
        let empty = census([nothing(), has(Dataset { keys: 0, ..table("ab", Serving) })]);
        assert!(catching_up(&empty, "a").is_empty());
        assert_eq!(missing(&empty, "a").count(), 1, "it is checked again at the next probe");
    }

    #[test]
    fn a_voter_whose_locks_are_not_open_is_not_ready() {
        let named = census([nothing(), has(voter("abc", Serving))]);
        assert!(catching_up(&named, "a")[0].contains("has this node as a voter, according to b"));
        assert!(catching_up(&census([nothing(), has(voter("bcd", Serving))]), "a").is_empty());
    }
}
