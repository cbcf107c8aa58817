//! Which survivors are a quorum, and what they prove about a split. Replicas are named by digits.

use std::collections::BTreeSet;

use consensus::{Membership, Position, Term};

use super::*;
use SplitStage::{Closed, Decided, Whole};

fn ids(digits: &str) -> BTreeSet<ReplicaId> {
    digits.bytes().map(|digit| ReplicaId(digit.into())).collect()
}

/// Only the first survivor has the newest entry, and the membership `voters`. `doubting` ends with `!` if damage is certain.
fn elect(survivors: &str, voters: &[&str], doubting: &str, has_entries: bool) -> bool {
    let nodes: Vec<NodeId> = survivors.chars().map(|digit| digit.to_string().parse().unwrap()).collect();
    let survivors = nodes.iter().zip(survivors.bytes()).enumerate().map(|(at, (node, digit))| {
        let (id, is_newest) = (ReplicaId(digit.into()), at == 0);
        let last = Position { term: Term { number: 1, leader: ReplicaId(0) }, index: is_newest.into() };
        let voters = voters.iter().filter(|_| is_newest).map(|set| ids(set)).collect();
        let membership = Membership { voters, nodes: BTreeMap::new() };
        (node, Survivor { id, generation: 0, last: has_entries.then_some(last), membership })
    });
    let doubt = if doubting.ends_with('!') { Doubt::Damaged } else { Doubt::TornOrDamaged };
    has_quorum(&survivors.collect(), &ids(doubting).into_iter().map(|id| (id, doubt)).collect())
}

#[test]
fn a_quorum_is_a_majority_of_each_set_of_the_most_advanced_replica() {
    let cases: [(_, &[_], _); 9] = [
        ("1", &["1"], true),
        ("1", &["123"], false),
        ("21", &["123"], true),
        ("19", &["123"], false),
        ("12", &["1234"], false),
        ("12", &["12345"], false),
        ("123", &["12345"], true),
        ("12", &["123", "145"], false),
        ("124", &["123", "145"], true),
    ];
    for (survivors, voters, expected) in cases {
        assert_eq!(elect(survivors, voters, "", true), expected, "{survivors} of {voters:?}");
    }
    assert!(!elect("123", &["123"], "", false) && !elect("", &[], "", true));
}

#[test]
fn a_replica_in_doubt_counts_only_if_all_voters_survive() {
    assert!(!elect("12", &["123"], "2", true));
    assert!(elect("123", &["123"], "123", true) && elect("1234", &["12345"], "4", true));
}

#[test]
fn a_quorum_of_damaged_records_is_a_lost_quorum() {
    assert!(elect("123", &["123"], "2!", true) && elect("12345", &["12345"], "45!", true));
    assert!(!elect("123", &["123"], "23!", true) && !elect("1", &["1"], "1!", true));
}

const STORE: StoreInfo = StoreInfo { id: 1, shards: 1, copies: 3 };

/// Equal survivors of three voters, with the applied and the logged stage of a shard of depth 1.
fn remains(nodes: &[NodeId], (generation, attempt): (u64, u64), stages: [SplitStage; 2]) -> Remains<'_> {
    let [applied, logged] = stages.map(|stage| Shape { attempt, stage, ..Shape::whole(1) });
    let last = Some(Position { term: Term { number: 1, leader: ReplicaId(0) }, index: 1 });
    let membership = Membership { voters: vec![ids("123")], nodes: BTreeMap::new() };
    let mut remains = Remains::default();
    for (node, id) in nodes.iter().zip(ids("123")) {
        remains.survivors.insert(node, Survivor { id, generation, last, membership: membership.clone() });
        remains.shapes.insert(id, Shapes { applied, logged, is_complete: true });
    }
    remains
}

#[test]
fn a_child_that_is_open_only_in_its_log_proves_the_split() {
    let nodes = ["1", "2"].map(|id| id.parse().unwrap());
    for (logged, is_proven) in [(Closed, false), (Whole, true)] {
        let mut lineage = Lineage::default();
        remains(&nodes, (2, 0), [Closed, logged]).add_to(&mut lineage, STORE, 1);
        assert_eq!(lineage.map(STORE).contains(1), is_proven);
    }
}

#[test]
fn a_closed_child_with_a_quorum_is_recovered_unless_its_parent_will_open_it() {
    let nodes = ["1", "2"].map(|id| id.parse().unwrap());
    let is_stranded = |stages, parents: usize, attempt| {
        remains(&nodes, (2, 0), stages).is_stranded(Some(&remains(
            &nodes[..parents],
            (0, attempt),
            [Decided; 2],
        )))
    };
    assert!(!is_stranded([Closed; 2], 2, 2), "the parent has decided this attempt");
    assert!(is_stranded([Closed; 2], 2, 4), "the parent has decided another");
    assert!(!is_stranded([Closed, Whole], 2, 4), "it has opened, and its parent splits again");
    assert!(
        is_stranded([Closed, Whole], 1, 2),
        "its last entry may not commit, and its parent may forget the attempt"
    );
    assert!(is_stranded([Closed; 2], 0, 2) && !is_stranded([Whole; 2], 0, 2));
}
