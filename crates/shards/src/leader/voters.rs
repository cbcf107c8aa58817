//! Confirms a leader for its reads, with one small message to as few voters as make a quorum.
//!
//! The message is a Raft heartbeat that carries only the leader's vote. A voter accepts it unless it has seen a higher vote. If a quorum
//! accepts it, no later leader was elected before it was sent. No clock is involved.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use consensus::{Log, Replica, Response, Term, Vote};
use netkernel::{Net, ServerName, host};

use crate::disk::Machine;
use crate::fence::Fence;
use crate::format::{Answer, ReplicaRequest, Request, encode, server_name};

/// The voters of a shard, as its leader asks them.
pub(crate) struct Voters {
    net: Arc<dyn Net>,
    fence: Arc<Fence>,
    layer: ServerName,
    store: u64,
    machine: Arc<Machine>,
    /// How often the chosen voters were too slow. It chooses the next ones.
    misses: AtomicUsize,
}

impl Voters {
    pub(crate) fn new(net: Arc<dyn Net>, fence: Arc<Fence>, store: u64, machine: Arc<Machine>) -> Self {
        Self { net, fence, layer: server_name(), store, machine, misses: AtomicUsize::new(0) }
    }

    /// Like [`Replica::confirm`], for a leader that has applied all its writes. That method asks all voters, and is the fallback.
    pub(super) async fn confirm(
        &self,
        replica: &Replica<Machine>,
        term: Term,
    ) -> Result<(), consensus::Error> {
        let fallback = async |delay: Duration| {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            self.misses.fetch_add(1, Ordering::Relaxed);
            replica.confirm(term).await
        };
        host::select! {
            biased;
            is_confirmed = self.ask(replica, term) => if is_confirmed { Ok(()) } else { fallback(Duration::ZERO).await },
            result = fallback(FALLBACK_AFTER) => result,
        }
    }

    async fn ask(&self, replica: &Replica<Machine>, term: Term) -> bool {
        let (membership, vote) = (replica.status().membership, Vote { term, committed: true });
        let [voters] = &membership.voters[..] else { return false };
        if replica.leading() != Some(term) || !voters.contains(&term.leader) || !self.machine.follows(vote) {
            return false;
        }
        // In the order of their nodes, so that the messages of all shards share packets.
        let mut others: Vec<_> =
            membership.nodes.iter().filter(|(id, _)| voters.contains(id) && **id != term.leader).collect();
        others.sort_unstable_by_key(|(_, node)| *node);
        let call = |(to, node): &(&_, &_)| {
            let request =
                consensus::Request::Append { vote, previous: None, entries: Vec::new(), committed: None };
            let request = ReplicaRequest::Raft { to: **to, request };
            let request = encode(&Request::Replica { store: self.store, shard: self.machine.shard, request });
            self.net.call(node, &self.layer, request, ANSWER_WITHIN)
        };
        let chosen = choose(&others, voters.len(), self.misses.load(Ordering::Relaxed));
        if !chosen.clone().all(|(_, node)| self.fence.admits(node)) {
            return false;
        }
        let calls: Vec<_> = chosen.map(call).collect();
        for call in calls {
            if !call.await.is_ok_and(|reply| matches!(Answer::decode(&reply), Ok(Response::Appended))) {
                return false;
            }
        }
        true
    }
}

/// The fewest of `others` that make a majority of `voters` with the leader. Each miss moves the choice on by one.
fn choose<T>(others: &[T], voters: usize, misses: usize) -> impl Iterator<Item = &T> + Clone {
    others.iter().cycle().skip(misses % others.len().max(1)).take(voters / 2)
}

impl Machine {
    /// Whether the highest vote that this replica has accepted is that of `leader`. The log has each vote before it is granted.
    pub(crate) fn follows(&self, leader: Vote) -> bool {
        leader.committed
            && self.log.state().vote == Some(leader)
            && !self.log.is_closed()
            && self.disk.health.check().is_ok()
    }
}

/// A voter that stops answering delays the reads of a shard once, by this much.
const FALLBACK_AFTER: Duration = Duration::from_millis(20);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chosen_voters_and_the_leader_are_the_smallest_majority() {
        // The leader is voter 1.
        let chosen = |voters, misses| {
            let others: Vec<usize> = (2..=voters).collect();
            choose(&others, voters, misses).copied().collect::<Vec<_>>()
        };
        assert!(chosen(1, 0).is_empty() && chosen(1, 1).is_empty());
        assert_eq!([0, 1, 2].map(|misses| chosen(3, misses)), [[2], [3], [2]]);
        assert_eq!([0, 1, 2, 3].map(|misses| chosen(4, misses)), [[2, 3], [3, 4], [4, 2], [2, 3]]);
        assert_eq!([0, 1, 3, 4].map(|misses| chosen(5, misses)), [[2, 3], [3, 4], [5, 2], [2, 3]]);
    }
}
