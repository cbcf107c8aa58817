//! Where the replicas of a shard belong, and the next step of its leader to get them there.

use std::collections::{BTreeMap, BTreeSet};

use consensus::{Membership, ReplicaId};
use netkernel::NodeId;

use crate::format::{Factor, ShardId, StoreInfo};
use crate::settings::Preferences;

/// The cluster, as far as placement depends on it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Layout {
    pub(super) preferences: Preferences,
    /// The members that have this store open and were heard recently, this node included.
    pub(super) present: BTreeMap<NodeId, Present>,
    /// The version of the store that this node's files are committed to. A node below it gets no new replica.
    pub(super) version: u32,
    pub(super) factor: Option<Factor>,
}

impl Layout {
    /// The replication factor.
    pub(super) fn copies(&self, store: StoreInfo) -> u8 {
        self.factor.map_or(store.copies, |factor| factor.copies)
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Present {
    pub(super) is_stopping: bool,
    pub(super) version: u32,
    /// Other members have a kind that this one does not.
    pub(super) lacks_kind: bool,
    /// Its disk is about to fail a write, which would stop its replicas.
    pub(super) is_full: bool,
    pub(super) replicas: BTreeMap<ShardId, ReplicaId>,
}

/// What a leader does next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing, until the layout changes.
    Rest,
    SetVoters(BTreeSet<ReplicaId>),
    RemoveLearners(BTreeSet<ReplicaId>),
    /// Fill replicas on the nodes `new`. Then those and `keep` become the voters.
    Add {
        keep: BTreeSet<ReplicaId>,
        new: Vec<NodeId>,
    },
    /// To the first of these that is up to date.
    HandOver(Vec<ReplicaId>),
}

/// One shard in a layout.
pub(super) struct Placement<'a> {
    pub(super) layout: &'a Layout,
    pub(super) shard: ShardId,
    pub(super) copies: usize,
    pub(super) membership: &'a Membership,
}

impl Placement<'_> {
    /// The nodes that are to have the voters, the leader's first. A voter on a node that is down keeps its place.
    pub(super) fn wanted(&self) -> impl Iterator<Item = &NodeId> {
        let preferred = self.layout.preferences.get(usize::from(self.shard)).into_iter().flatten();
        let can_host =
            |node| self.is_available(node) && self.layout.present[node].version >= self.layout.version;
        preferred.filter(move |node| self.voter_on(node).is_some() || can_host(*node)).take(self.copies)
    }

    pub(super) fn next_step(&self, leader: ReplicaId) -> Step {
        if let [_, new] = &self.membership.voters[..] {
            return Step::SetVoters(new.clone());
        }
        let voters = self.membership.voter_ids();
        let mut keep: Vec<ReplicaId> = self.wanted().filter_map(|node| self.voter_on(node)).collect();
        let new: Vec<NodeId> = self.wanted().filter(|node| self.voter_on(node).is_none()).cloned().collect();
        // A shard never gives up a voter without a replacement.
        let mut others: Vec<ReplicaId> = voters.iter().copied().filter(|id| !keep.contains(id)).collect();
        others.sort_by_key(|id| (!self.is_alive(*id), *id != leader));
        let missing = self.copies.min(voters.len()).saturating_sub(keep.len() + new.len());
        keep.extend(others.drain(..missing.min(others.len())));
        // Any node can store a kind's keys, but only one that runs it can serve them.
        let present = |id: &ReplicaId| self.layout.present.get(&self.membership.nodes[id]);
        keep.sort_by_key(|id| {
            present(id).map_or((false, false), |present| (present.lacks_kind, present.is_full))
        });

        let is_fit = |id: &ReplicaId| self.is_alive(*id) && self.is_available(&self.membership.nodes[id]);
        if !is_fit(&leader) {
            let successors: Vec<_> = keep.iter().chain(&others).copied().filter(is_fit).collect();
            return if successors.is_empty() { Step::Rest } else { Step::HandOver(successors) };
        }
        let is_unwanted = |(id, node): &(&ReplicaId, &NodeId)| !voters.contains(id) && !new.contains(node);
        let unwanted: BTreeSet<_> =
            self.membership.nodes.iter().filter(is_unwanted).map(|(id, _)| *id).collect();
        if !unwanted.is_empty() {
            return Step::RemoveLearners(unwanted);
        }
        // A leader never removes itself. It hands over, and its successor removes it.
        let staying: BTreeSet<_> = keep.iter().copied().chain([leader]).collect();
        let alive = staying.iter().filter(|id| self.is_alive(**id)).count() + new.len();
        // Only a lower factor leaves two voters to spare. It must not delete healthy replicas in favour of one that is down.
        let total = staying.len() + new.len();
        let needed = if voters.len() >= self.copies + 2 { total } else { total / 2 + 1 };
        if (staying != voters || !new.is_empty()) && alive >= needed {
            return if new.is_empty() { Step::SetVoters(staying) } else { Step::Add { keep: staying, new } };
        }
        let better: Vec<_> = keep.iter().copied().take_while(|id| *id != leader).filter(is_fit).collect();
        if better.is_empty() { Step::Rest } else { Step::HandOver(better) }
    }

    fn voter_on(&self, node: &NodeId) -> Option<ReplicaId> {
        let on_node = self.membership.nodes.iter().filter(|(_, at)| *at == node).map(|(id, _)| *id);
        on_node.into_iter().find(|id| self.membership.is_voter(*id) && !self.is_lost(*id))
    }

    fn is_available(&self, node: &NodeId) -> bool {
        self.layout.present.get(node).is_some_and(|present| !present.is_stopping)
    }

    /// Whether its node reports it. `None` if the node is absent.
    fn is_reported(&self, id: ReplicaId) -> Option<bool> {
        let present = self.layout.present.get(self.membership.nodes.get(&id)?)?;
        Some(present.replicas.get(&self.shard) == Some(&id))
    }

    pub(super) fn is_alive(&self, id: ReplicaId) -> bool {
        self.is_reported(id) == Some(true)
    }

    fn is_lost(&self, id: ReplicaId) -> bool {
        self.is_reported(id) == Some(false)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// Nodes are letters, and the replica on `a` has the id 1. In `present`, an upper-case node has no replica, and `!` follows one
    /// that is stopping, `?` one that lacks a kind, and `<` one of an earlier version. The leader is `a`.
    fn step(preferred: &str, present: &str, voters: &str, learners: &str) -> Step {
        step_to(3, preferred, present, voters, learners)
    }

    fn step_to(copies: usize, preferred: &str, present: &str, voters: &str, learners: &str) -> Step {
        let node = |letter: char| NodeId::new(letter.to_ascii_lowercase().to_string()).unwrap();
        let mut layout = Layout {
            preferences: Arc::new(vec![preferred.chars().map(node).collect()]),
            version: 2,
            ..Layout::default()
        };
        for letter in present.chars().filter(char::is_ascii_alphabetic) {
            let replicas = letter.is_lowercase().then(|| (0, id(letter))).into_iter().collect();
            let is_stopping = present.contains(&format!("{letter}!"));
            let lacks_kind = present.contains(&format!("{letter}?"));
            let version = if present.contains(&format!("{letter}<")) { 1 } else { 2 };
            layout
                .present
                .insert(node(letter), Present { is_stopping, version, lacks_kind, is_full: false, replicas });
        }
        let nodes = voters.chars().chain(learners.chars()).map(|letter| (id(letter), node(letter))).collect();
        let membership = Membership { voters: vec![ids(voters)], nodes };
        Placement { layout: &layout, shard: 0, copies, membership: &membership }.next_step(id('a'))
    }

    fn id(letter: char) -> ReplicaId {
        ReplicaId(u64::from(letter) - u64::from('a') + 1)
    }

    fn ids<C: FromIterator<ReplicaId>>(letters: &str) -> C {
        letters.chars().map(id).collect()
    }

    fn add(keep: &str, new: &str) -> Step {
        Step::Add {
            keep: ids(keep),
            new: new.chars().map(|letter| NodeId::new(letter.to_string()).unwrap()).collect(),
        }
    }

    #[test]
    fn a_founder_grows_to_the_members_that_have_opened_the_store() {
        assert_eq!(step("abcd", "aBCD", "a", ""), add("a", "bc"));
        assert_eq!(step("abcd", "aD", "a", ""), add("a", "d"));
        assert_eq!(step("abcd", "abcD", "abc", ""), Step::Rest);
    }

    #[test]
    fn a_member_that_is_down_keeps_its_replica_until_it_is_removed() {
        assert_eq!(step("abcd", "abD", "abc", ""), Step::Rest);
        assert_eq!(step("abd", "abD", "abc", ""), add("ab", "d"));
    }

    #[test]
    fn a_lost_disk_gets_a_new_replica() {
        assert_eq!(step("abc", "abC", "abc", ""), add("ab", "c"));
    }

    #[test]
    fn no_voter_is_given_up_without_a_replacement() {
        assert_eq!(step("ab", "abc", "abc", ""), Step::Rest);
        assert_eq!(step("", "abc", "abc", ""), Step::Rest);
        assert_eq!(step_to(2, "a", "ab", "abc", ""), Step::SetVoters(ids("ab")), "a live voter stays");
    }

    #[test]
    fn a_leader_that_is_to_go_adds_its_replacement_and_hands_over() {
        assert_eq!(step("bcd", "abcD", "abc", ""), add("abc", "d"));
        assert_eq!(step("bcd", "abcd", "abcd", ""), Step::HandOver(ids("bcd")));
        assert_eq!(step("acd", "abcd", "abcd", ""), Step::SetVoters(ids("acd")));
    }

    #[test]
    fn no_change_leads_to_voters_without_a_live_quorum() {
        assert_eq!(step("acd", "abe", "abcde", ""), Step::Rest);
        assert_eq!(step("acd", "ab", "abcd", ""), Step::Rest);
    }

    #[test]
    fn leadership_goes_to_the_first_replica_that_is_not_stopping() {
        assert_eq!(step("cba", "abc!", "abc", ""), Step::HandOver(ids("b")));
        assert_eq!(step("abc", "a!bc", "abc", ""), Step::HandOver(ids("bc")));
        assert_eq!(step("abc", "a!", "abc", ""), Step::Rest);
    }

    #[test]
    fn a_node_that_lacks_a_kind_leads_only_if_no_other_can() {
        assert_eq!(step("abc", "a?b?c", "abc", ""), Step::HandOver(ids("c")));
        assert_eq!(step("bac", "ab?c", "abc", ""), Step::Rest);
        assert_eq!(step("abc", "a?b?", "abc", ""), Step::Rest);
    }

    #[test]
    fn a_node_of_an_earlier_version_keeps_its_replica_and_gets_no_new_one() {
        assert_eq!(step("abcd", "abC<D", "ab", ""), add("ab", "d"));
        assert_eq!(step("abcd", "abc<D", "abc", ""), Step::Rest);
    }

    #[test]
    fn a_new_replication_factor_adds_or_removes_voters() {
        assert_eq!(Layout::default().copies(StoreInfo { id: 1, shards: 1, copies: 3 }), 3);
        assert_eq!(step_to(5, "abcde", "abcDE", "abc", ""), add("abc", "de"));
        assert_eq!(step_to(3, "abcde", "abcde", "abcde", ""), Step::SetVoters(ids("abc")));
        assert_eq!(step_to(1, "bac", "abc", "abc", ""), Step::SetVoters(ids("ab")));
        assert_eq!(step_to(1, "bac", "abc", "ab", ""), Step::HandOver(ids("b")));
        assert_eq!(step_to(1, "bac", "ac", "abc", ""), Step::Rest, "the only replica to stay is down");
    }

    #[test]
    fn a_lower_factor_deletes_nothing_while_a_replica_that_stays_is_down() {
        assert_eq!(step("abcde", "abde", "abcde", ""), Step::Rest);
        assert_eq!(step("abcde", "abcd", "abcde", ""), Step::SetVoters(ids("abc")));
        assert_eq!(step("abde", "abde", "abcde", ""), Step::SetVoters(ids("abd")), "`c` was removed");
        assert_eq!(step("abc", "abd", "abcd", ""), Step::SetVoters(ids("abc")), "a move does not wait");
    }

    #[test]
    fn a_learner_stays_only_while_it_is_wanted() {
        assert_eq!(step("abd", "abcd", "abc", "d"), add("ab", "d"));
        assert_eq!(step("abc", "abcd", "abc", "d"), Step::RemoveLearners(ids("d")));
    }
}
