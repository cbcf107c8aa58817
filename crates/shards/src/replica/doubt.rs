//! A replica that may have lost the last record of its journal asks the other voters how much that can have held.
//!
//! [`Replica::bound_doubt`](consensus::Replica::bound_doubt) needs the answers of all of them. The record may also have held a change
//! of membership. So learners are asked too, and the replicas that each answer names.

use std::collections::BTreeMap;
use std::sync::Arc;

use consensus::{Log, Membership, Position, ReplicaId, Response, Term, Vote};
use netkernel::NodeId;

use super::Node;
use super::peers::{ROUND, SILENCE};
use super::shard::{RETRY, Shard};
use crate::format::{Doubt, ReplicaRequest, Request, Survivor, Trailer};
use crate::settings::Rule;

/// What is known of one replica.
#[derive(Clone)]
enum Report {
    Known {
        term: Option<Term>,
        last: Option<Position>,
        membership: Membership,
        doubt: Option<Doubt>,
    },
    /// Its node has answered without it, or has left the cluster.
    Gone,
    Silent,
}

impl Shard {
    pub(super) fn doubt(&self) -> Option<Doubt> {
        self.machine.log.doubt.filter(|_| self.replica.is_in_doubt())
    }
}

pub(super) async fn resolve(node: Arc<Node>, shard: Arc<Shard>) {
    let mut pause = RETRY;
    let (term, last) = loop {
        if let Some(bound) = bound(shard.replica.id(), &survey(&node, &shard).await) {
            break bound;
        }
        if !node.settings.rules.keep(Rule::AskWhenInDoubt) {
            break (None, None);
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(ROUND);
    };
    while let Err(error) = shard.replica.bound_doubt(term, last).await {
        if !matches!(error, consensus::Error::Stalled) {
            return;
        }
        tokio::time::sleep(ROUND).await;
    }
    while shard.replica.is_in_doubt() {
        tokio::time::sleep(RETRY).await;
    }
    netkernel::host::reached("a doubt is resolved");
    let (disk, id) = (Arc::clone(&node.disk), shard.replica.id());
    let _broken = node.disk.health.blocking(move || disk.journal.end_doubt(id)).await;
    node.news.notify_one();
}

/// The reports of this replica, and of every other that any report names.
async fn survey(node: &Node, shard: &Shard) -> BTreeMap<ReplicaId, Report> {
    let (own, membership) = (shard.machine.log.state(), shard.replica.status().membership);
    let mut unasked = replicas(&membership);
    let own = Report::Known {
        term: own.vote.map(|vote| vote.term),
        last: own.last,
        membership,
        doubt: shard.doubt(),
    };
    let mut reports = BTreeMap::from([(shard.replica.id(), own)]);
    while let Some((id, at)) = unasked.pop() {
        if reports.contains_key(&id) {
            continue;
        }
        let report = match ask(node, shard, id, &at).await {
            Some(report) => report,
            None if node.context.topology.members().contains(&at) => Report::Silent,
            None => Report::Gone,
        };
        if let Report::Known { membership, .. } = &report {
            unasked.extend(replicas(membership));
        }
        reports.insert(id, report);
    }
    reports
}

fn replicas(membership: &Membership) -> Vec<(ReplicaId, NodeId)> {
    membership.nodes.clone().into_iter().collect()
}

async fn ask(node: &Node, shard: &Shard, id: ReplicaId, at: &NodeId) -> Option<Report> {
    let request = |request| Request::Replica { store: shard.store.id, shard: shard.number, request };
    let (survivor, Trailer(doubt)): (Option<Survivor>, Trailer<Option<Doubt>>) =
        node.ask(at, &request(ReplicaRequest::Describe), SILENCE).await.ok()?;
    let Some(Survivor { last, membership, .. }) = survivor.filter(|survivor| survivor.id == id) else {
        return Some(Report::Gone);
    };
    // A replica answers a pre-vote with its vote.
    let vote = Vote { term: Term { number: 0, leader: shard.replica.id() }, committed: false };
    let probe = ReplicaRequest::Raft { to: id, request: consensus::Request::PreVote { vote, last: None } };
    match node.ask(at, &request(probe), SILENCE).await.ok()? {
        Response::Voted { vote, .. } => {
            Some(Report::Known { term: Some(vote.term), last, membership, doubt: doubt.flatten() })
        }
        _ => None,
    }
}

/// The highest term and the latest entry that the replica can have lost. `None` while an answer is missing, and
/// if a write may be lost for good.
fn bound(me: ReplicaId, reports: &BTreeMap<ReplicaId, Report>) -> Option<(Option<Term>, Option<Position>)> {
    let known = reports.iter().filter_map(|(id, report)| match report {
        Report::Known { term, last, membership, .. } => Some((*term, *id, *last, membership)),
        Report::Gone | Report::Silent => None,
    });
    // A promotion commits on a quorum of the old voters. So no acknowledgement has counted of a replica that all know as a learner.
    let is_learner = |id| known.clone().all(|(.., membership)| !membership.is_voter(id));
    // An entry that only a learner has is on no quorum, and no candidate could reach it.
    let counted = known.clone().filter(|(_, id, ..)| *id == me || !is_learner(*id));
    let (.., last, newest) = counted.max_by_key(|(.., last, _)| *last)?;
    // A voter that was lost may have had the only other copy of an entry. One that was removed has passed its entries on.
    let is_settled = |(id, report): (&ReplicaId, &Report)| match report {
        Report::Known { .. } => true,
        Report::Gone => is_learner(me) || !newest.is_voter(*id),
        Report::Silent => false,
    };
    let is_damaged =
        |id: &ReplicaId| matches!(reports.get(id), Some(Report::Known { doubt: Some(Doubt::Damaged), .. }));
    (reports.iter().all(is_settled) && !is_quorum_damaged(newest, is_damaged))
        .then(|| (known.filter_map(|(term, ..)| term).max(), last))
}

/// Whether the damaged voters alone can have committed an entry. Only an operator may accept that loss.
pub(super) fn is_quorum_damaged(membership: &Membership, is_damaged: impl Fn(&ReplicaId) -> bool) -> bool {
    membership
        .voters
        .iter()
        .any(|voters| voters.iter().filter(|id| is_damaged(id)).count() > voters.len() / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn term(number: u64) -> Term {
        Term { number, leader: ReplicaId(1) }
    }

    fn known(number: u64, index: u64, voters: &[u64]) -> Report {
        let voters = vec![voters.iter().copied().map(ReplicaId).collect()];
        let membership = Membership { voters, nodes: BTreeMap::new() };
        Report::Known {
            term: Some(term(number)),
            last: Some(Position { term: term(1), index }),
            membership,
            doubt: None,
        }
    }

    fn bound_of(reports: &[Report]) -> Option<(u64, u64)> {
        let (term, last) = bound(ReplicaId(1), &(1..).map(ReplicaId).zip(reports.iter().cloned()).collect())?;
        Some((term?.number, last?.index))
    }

    #[test]
    fn the_highest_term_and_the_latest_entry_may_come_from_different_voters() {
        assert_eq!(
            bound_of(&[known(1, 4, &[1, 2, 3]), known(7, 2, &[1, 2, 3]), known(2, 9, &[1, 2, 3])]),
            Some((7, 9))
        );
    }

    #[test]
    fn an_entry_that_only_a_learner_has_is_not_awaited() {
        let reports = |last| [vec![known(1, 4, &[1, 2, 3]); 3], vec![last]].concat();
        assert_eq!(bound_of(&reports(known(2, 5, &[1, 2, 3]))), Some((2, 4)));
        assert_eq!(bound_of(&reports(known(2, 5, &[1, 2, 3, 4]))), Some((2, 5)), "it may have been promoted");
    }

    #[test]
    fn a_quorum_of_answers_is_not_enough() {
        let answered = known(1, 4, &[1, 2, 3, 4, 5]);
        for missing in [Report::Silent, Report::Gone] {
            assert_eq!(bound_of(&[&vec![answered.clone(); 4][..], &[missing]].concat()), None);
        }
    }

    #[test]
    fn a_quorum_may_be_torn_and_must_not_be_damaged() {
        for (doubt, count, is_bounded) in
            [(Doubt::TornOrDamaged, 3, true), (Doubt::Damaged, 1, true), (Doubt::Damaged, 2, false)]
        {
            let mut reports = vec![known(1, 4, &[1, 2, 3]); 3];
            for report in &mut reports[..count] {
                let Report::Known { doubt: own, .. } = report else { unreachable!() };
                *own = Some(doubt);
            }
            assert_eq!(bound_of(&reports).is_some(), is_bounded);
        }
    }

    #[test]
    fn a_lost_voter_delays_a_learner_only_if_a_promotion_may_have_committed() {
        let reports =
            |voters| [known(1, 4, &[2, 3, 4]), known(1, 8, voters), known(1, 9, &[2, 3, 4]), Report::Gone];
        assert_eq!(bound_of(&reports(&[2, 3, 4])), Some((1, 9)));
        assert_eq!(bound_of(&reports(&[1, 2, 3])), None);
    }

    #[test]
    fn a_voter_that_was_replaced_must_be_gone() {
        let reports =
            |third| [known(1, 4, &[1, 2, 3]), known(1, 8, &[1, 2, 4]), third, known(1, 8, &[1, 2, 4])];
        assert_eq!(bound_of(&reports(Report::Gone)), Some((1, 8)));
        assert_eq!(bound_of(&reports(Report::Silent)), None);
    }
}
