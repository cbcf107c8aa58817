//! The nodes that a new replica must sync with, and when it may stop waiting for the rest. Time is not an input.
//!
//! A node counts as synced only if it had the same replica set throughout. From then on it acknowledges nothing for earlier sets.

use std::collections::{BTreeMap, BTreeSet};

use netcore::NodeId;

use super::placement::ReplicaSet;
use super::siblings::CopyId;

#[derive(Debug, Default)]
pub(super) struct Sources {
    /// Every member that it has not synced with, and every known former replica.
    pub(super) missing: BTreeSet<NodeId>,
    /// Nodes that are known to have been in a set of one or two. One may have the only replica. Two may each go on without the other.
    indispensable: BTreeSet<NodeId>,
    /// The replicas that have reported that they replace no lost one.
    pub(super) intact: BTreeMap<NodeId, CopyId>,
    /// The replicas that it has synced with, including itself.
    pub(super) reports: BTreeMap<NodeId, Report>,
}

/// The state of a source's replica when the sync began.
#[derive(Debug, Clone)]
pub(super) struct Report {
    pub(super) id: CopyId,
    pub(super) is_behind: bool,
    /// See [`Replica::previous`](super::replica::Replica::previous).
    pub(super) previous: ReplicaSet,
}

impl Sources {
    /// Adds the nodes of an earlier replica set, unless they are `synced`.
    pub(super) fn add(&mut self, earlier: &ReplicaSet, synced: &BTreeSet<NodeId>) {
        self.missing.extend(earlier.nodes.iter().filter(|node| !synced.contains(*node)).cloned());
        self.indispensable.extend(earlier.nodes.iter().filter(|_| earlier.nodes.len() <= 2).cloned());
    }

    /// Whether the silent nodes have no acknowledged write that the synced nodes lack. `absent` nodes do not have the table.
    ///
    /// Unless it `is_intact`, this replica may replace a lost one, which was in a quorum with a silent node of its set.
    pub(super) fn suffice(&self, set: &ReplicaSet, absent: &BTreeSet<NodeId>, is_intact: bool) -> bool {
        let serving = self.reports.iter().filter(|(node, report)| set.includes(node) && !report.is_behind);
        if serving.count() >= set.quorum() {
            return true;
        }
        let has_previous_quorum = self.reports.values().any(|Report { previous, .. }| {
            let witnesses = previous.nodes.iter().filter_map(|node| self.reports.get(node));
            witnesses.filter(|report| report.previous.holding == previous.holding).count()
                >= previous.quorum().max(set.quorum())
        });
        // Every quorum has two nodes, unless its replica set has only one. But the second may have lost its disk.
        let silent: Vec<_> = self.missing.difference(absent).collect();
        let are_no_quorum = match silent[..] {
            [] => true,
            [node] => set.nodes.len() > 1 && !self.indispensable.contains(node) && !self.lacks_a_replica(),
            _ => false,
        };
        (has_previous_quorum || are_no_quorum)
            && (is_intact || self.are_new(set) || !silent.iter().any(|node| set.includes(node)))
    }

    /// Whether only one replica that has served was found, and a second may have been lost: a node of its previous set has no
    /// replica, or some node has one that may replace a lost one.
    pub(super) fn lacks_a_replica(&self) -> bool {
        let has_previous = |report: &Report| !report.previous.nodes.is_empty();
        let mut served = self.reports.values().filter(|report| !report.is_behind || has_previous(report));
        let (Some(only), None) = (served.next(), served.next()) else { return false };
        let is_gone = |node: &NodeId| !self.reports.contains_key(node) && !self.missing.contains(node);
        let is_doubtful =
            |(node, report): (_, &Report)| report.id != only.id && self.intact.get(node) != Some(&report.id);
        has_previous(only)
            && (only.previous.nodes.iter().any(is_gone) || self.reports.iter().any(is_doubtful))
    }

    /// Whether a quorum of the set is syncing. Then the set is new, or more disks are lost than it can survive.
    pub(super) fn are_new(&self, set: &ReplicaSet) -> bool {
        self.reports.iter().filter(|(node, report)| set.includes(node) && report.is_behind).count()
            >= set.quorum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a node.
    fn nodes<C: FromIterator<NodeId>>(letters: &str) -> C {
        letters.chars().map(|letter| NodeId::new(letter.to_string()).expect("a valid id")).collect()
    }

    fn set(letters: &str) -> ReplicaSet {
        ReplicaSet::new(nodes(letters))
    }

    /// Each report has its nodes, whether they are behind, and their previous set. All their replicas are intact.
    fn sources(missing: &str, reports: &[(&str, bool, &str)]) -> Sources {
        let mut sources = Sources { missing: nodes(missing), ..Sources::default() };
        for &(letters, is_behind, previous) in reports {
            for node in nodes::<Vec<_>>(letters) {
                let id = CopyId(sources.reports.len() as u64);
                sources.intact.insert(node.clone(), id);
                sources.reports.insert(node, Report { id, is_behind, previous: set(previous) });
            }
        }
        sources
    }

    fn suffice(sources: &Sources, current: &str) -> bool {
        sources.suffice(&set(current), &BTreeSet::new(), true)
    }

    #[test]
    fn a_quorum_is_more_than_half() {
        assert_eq!(["a", "ab", "abc", "abcd", "abcde"].map(|letters| set(letters).quorum()), [1, 2, 2, 3, 3]);
    }

    #[test]
    fn a_quorum_of_the_current_set_suffices_if_it_is_not_behind() {
        assert!(suffice(&sources("xy", &[("ab", false, "")]), "abc"));
        assert!(!suffice(&sources("xy", &[("ad", false, ""), ("b", true, "")]), "abc"));
    }

    #[test]
    fn a_quorum_of_the_previous_set_suffices_if_it_agrees_on_that_set() {
        assert!(suffice(&sources("xy", &[("de", true, "dex")]), "abc"));
        assert!(!suffice(&sources("xy", &[("d", true, "dex"), ("e", true, "dey")]), "abc"));
        assert!(!suffice(&sources("xy", &[("de", true, "dex")]), "abcfg"), "the larger quorum counts");
    }

    #[test]
    fn one_silent_node_is_no_quorum_unless_its_set_had_fewer_than_three() {
        let after = |earlier, current| {
            let mut sources = Sources::default();
            sources.add(&set(earlier), &nodes("ab"));
            suffice(&sources, current)
        };
        assert!(after("abx", "ab") && after("ab", "a"));
        assert!(!after("ax", "abc") && !after("axy", "abc") && !after("abx", "a"));
    }

    #[test]
    fn one_silent_node_is_awaited_if_the_other_replica_of_its_quorum_may_be_lost() {
        let mut whole = sources("x", &[("a", true, "abx"), ("b", true, "")]);
        assert!(suffice(&whole, "abc"));
        whole.intact.retain(|node, _| node.as_str() != "a");
        assert!(suffice(&whole, "abc"), "the replica that has served replaces none");
        whole.intact.clear();
        assert!(!suffice(&whole, "abc"));
        assert!(!suffice(&sources("x", &[("a", true, "abx")]), "acd"));
        assert!(suffice(&sources("x", &[("a", true, "abx"), ("c", false, "")]), "acd"));
    }

    #[test]
    fn a_set_is_new_if_a_quorum_of_it_is_behind() {
        assert!(sources("c", &[("ab", true, "")]).suffice(&set("abc"), &BTreeSet::new(), false));
        assert!(!sources("c", &[("ad", true, ""), ("b", false, "")]).are_new(&set("abc")));
    }

    #[test]
    fn a_lost_disk_waits_for_a_silent_replica_but_not_for_one_without_the_table() {
        let sources = sources("c", &[]);
        assert!(!sources.suffice(&set("abc"), &BTreeSet::new(), false));
        assert!(sources.suffice(&set("abc"), &sources.missing, false));
    }
}
