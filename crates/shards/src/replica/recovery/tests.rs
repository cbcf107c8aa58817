//! Which survivors are a quorum. Replicas are named by digits.

use std::collections::BTreeSet;

use consensus::{Membership, Position, Term};

use super::*;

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
