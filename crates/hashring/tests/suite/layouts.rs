//! Changes, replicas, plans and bad input on each layout.

use std::ops::RangeInclusive;

use hashring::{
    Change, CombineError, HashRing, KeyHasher, LoadFactor, NodeSpec, Op, Placement, RestoreError, Ring,
    RingError, Token,
};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

type Build = fn(Vec<(&'static str, u32)>) -> Result<Ring<&'static str>, RingError>;

const WEIGHTED: [Build; 3] = [Ring::weighted, Ring::ketama, Ring::nginx];
const NUMBER: KeyHasher =
    KeyHasher::new_32("number", |key| u32::from_le_bytes(key.try_into().expect("four bytes")));

fn rings() -> Vec<Ring<&'static str>> {
    let mut rings = WEIGHTED.map(|build| build(vec![("c", 1), ("a", 2), ("b", 3)])).to_vec();
    rings.push(Ring::from_points(KeyHasher::CRC32, [(1 << 31, "c"), (1 << 29, "a"), (3 << 30, "b")]));
    rings.push(Ring::from_slots(KeyHasher::KAFKA, 7, [(5..=6, "a"), (0..=1, "b"), (2..=4, "c")]));
    rings.into_iter().map(|ring| ring.expect("a valid ring")).collect()
}

#[test]
fn plans_and_replicas_agree_with_lookups() {
    for ring in rings() {
        let plan = ring.plan(&[Op::Remove("a")]).unwrap();
        let two = Placement::anywhere(2);
        let replica_moves = ring.diff_replicas(plan.after(), &two).unwrap();
        for key in (0..300_u32).map(u32::to_le_bytes) {
            let token = ring.token(key);
            let owners = (ring.owner(key), plan.after().owner(key));
            let step = plan.moves().find(|step| step.range.contains(token));
            assert_eq!(step.map(|step| (step.from, step.to)), (owners.0 != owners.1).then_some(owners));

            let mut replicas: Vec<_> = ring.replicas(key, 9).copied().collect();
            assert_eq!(replicas.first(), ring.owner(key));
            assert_eq!(replica_moves.iter().any(|step| step.range.contains(token)), replicas[2] != "a");
            replicas.sort_unstable();
            assert_eq!(replicas, ["a", "b", "c"]);
        }
        assert!(!ring.successors(&"a", 9).is_empty());
        assert!(ring.partition_table(10, LoadFactor::percent_over(5)).unwrap().balance().max < 1.06);
        assert_eq!(ring.check_points(), Ok(()));
    }
}

#[test]
fn each_layout_takes_zones_and_can_be_emptied() {
    for mut ring in rings() {
        let before = ring.clone();
        assert_eq!(ring.insert(NodeSpec::new("b").zone("south")), Ok(Change::Rezoned));
        assert_eq!(ring.insert("b"), Ok(Change::Unchanged));
        assert!(before.diff(&ring).unwrap().is_empty());
        assert!(ring.replica_set("key", &Placement::spread(2)).unwrap().any(|node| *node == "b"));
        for node in ["a", "b", "c"] {
            assert_eq!(ring.remove(node), Some(node));
        }
        assert_eq!(ring.owner("key"), None);
    }
}

#[test]
fn changed_ring_equals_one_built_from_the_new_list() {
    for build in WEIGHTED {
        let mut ring = build(vec![("c", 1), ("a", 2), ("b", 3)]).unwrap();
        assert_eq!(ring.insert("d"), Ok(Change::Added { weight: 1 }));
        ring.remove("c");
        ring.set_weight("b", 1).unwrap();
        let built = build(vec![("a", 2), ("b", 1), ("d", 1)]).unwrap();
        assert_eq!(ring, built);
        ring.insert(("draining", 0)).unwrap();
        assert!(ring.points().eq(built.points()));
    }
}

#[test]
fn relative_weights_are_160_points_of_v1() {
    let specs = ["a", "b", "c", "d", "e"].map(|node| NodeSpec::new(node).weight(1));
    let sparse = HashRing::builder().nodes(specs.clone()).build().unwrap();
    assert_eq!(sparse.check_points(), Err(RingError::TooFewPoints { points: 1 }));
    let ring = Ring::weighted(specs).unwrap();
    assert!(ring.balance().unwrap().deviation < 0.15);
    assert!(ring.points().eq(HashRing::from_nodes(ring.nodes().copied()).unwrap().points()));
    assert!(sparse.plan_to(&ring).unwrap().moved().as_f64() > 0.5);
    assert_eq!(HashRing::builder().relative_weights().restore(ring.snapshot()), Ok(ring.into()));
}

#[test]
fn server_that_ketama_rounds_to_no_points_is_no_replica_and_adds_no_capacity() {
    let ring = Ring::ketama([("tiny", 1), ("huge", 1_000)]).unwrap();
    assert_eq!(ring.check_points(), Err(RingError::TooFewPoints { points: 0 }));
    assert!(ring.replicas("key", 2).eq(&["huge"]));
    assert_eq!(ring.owner_bounded("key", |_| 1 << 20, LoadFactor::percent_over(0)), Some(&"huge"));
}

#[test]
fn layouts_are_not_mistaken_for_each_other() {
    let rings = rings();
    for ring in &rings {
        assert_eq!(HashRing::builder().restore(ring.snapshot()), Err(RestoreError::FingerprintMismatch));
    }
    for ring in &rings[1..] {
        assert_eq!(ring.diff(&rings[0]), Err(RingError::LayoutMismatch));
        assert_eq!(ring.union(ring), Err(CombineError::Ring(RingError::NeedsLayoutV1)));
    }
    let table = |count| Ring::from_slots(NUMBER, count, [(0..=count - 1, "a")]).unwrap();
    assert_eq!(table(2).diff(&table(u32::MAX)), Err(RingError::LayoutMismatch));
}

#[test]
fn bad_weights_are_rejected_and_change_nothing() {
    for build in WEIGHTED {
        assert_eq!(build(vec![("a", 0), ("b", 0)]), Err(RingError::NoWeight));
        let mut ring = build(vec![("a", 1)]).unwrap();
        assert_eq!(ring.set_weight("a", 0), Err(RingError::NoWeight));
        assert_eq!(Ok(ring), build(vec![("a", 1)]));
    }
    assert_eq!(Ring::ketama([("a", 1), ("b", 0)]), Err(RingError::AmbiguousWeight { index: 1 }));
    assert_eq!(Ring::nginx([("a", 1), ("a", 1)]), Err(RingError::DuplicateNode { index: 1 }));
    assert!(matches!(Ring::nginx([("a", u32::MAX)]), Err(RingError::TooManyPoints { .. })));
    assert!(matches!(Ring::weighted([("a", 60_000), ("b", 60_000)]), Err(RingError::TooManyPoints { .. })));
}

#[test]
fn bad_tables_are_rejected_and_change_nothing() {
    let table = |count, one, other| Ring::from_slots(NUMBER, count, [(one, "a"), (other, "b")]);
    assert_eq!(table(9, 1..=3, 4..=8), Err(RingError::UnassignedSlot { slot: 0 }));
    assert_eq!(table(9, 0..=3, 5..=8), Err(RingError::UnassignedSlot { slot: 4 }));
    assert_eq!(table(9, 0..=3, 4..=7), Err(RingError::UnassignedSlot { slot: 8 }));
    assert_eq!(table(9, 0..=3, 3..=8), Err(RingError::DuplicateSlot { slot: 3 }));
    assert_eq!(table(9, 0..=3, 4..=9), Err(RingError::BadSlotRange { first: 4, last: 9, count: 9 }));
    assert!(matches!(table(9, 0..=3, RangeInclusive::new(8, 4)), Err(RingError::BadSlotRange { .. })));
    assert_eq!(table(0, 0..=3, 4..=8), Err(RingError::NoSlots));
    let points = |position| Ring::from_points(NUMBER, [(7, "a"), (position, "b")]);
    assert_eq!(points(7), Err(RingError::DuplicatePoint { position: 7 }));
    assert_eq!(points(1 << 32), Err(RingError::PointOutOfRange { position: 1 << 32 }));

    let mut ring = table(9, 0..=3, 4..=8).unwrap();
    assert_eq!(ring.insert("c"), Err(RingError::PointsAreGiven));
    assert_eq!(ring.set_weight("a", 9), Err(RingError::PointsAreGiven));
    assert_eq!(Ok(ring), table(9, 0..=3, 4..=8));
}

proptest! {
    #![proptest_config(crate::cases::config())]

    #[test]
    fn plan_between_tables_lists_the_changed_slots(owners in vec((0..3_u8, 0..3_u8), 1..20)) {
        let count = owners.len() as u32;
        let table = |owners: &[u8]| {
            let ranges = (0..).zip(owners).map(|(slot, &node)| (slot..=slot, node));
            Ring::from_slots(NUMBER, count, ranges).unwrap()
        };
        let (old, new): (Vec<u8>, Vec<u8>) = owners.into_iter().unzip();
        let mut ring = table(&old);
        let mut moved = old.clone();
        for step in ring.plan_to(&table(&new)).unwrap().moves() {
            for slot in ring.slots_in(step.range) {
                prop_assert_eq!(step.from, Some(&moved[slot as usize]));
                moved[slot as usize] = *step.to.unwrap();
            }
        }
        prop_assert_eq!(moved, new);
        for (node, weight) in ring.weights() {
            prop_assert_eq!(weight as usize, old.iter().filter(|&owner| owner == node).count());
        }

        let up = ring.filter(|&node| node != 0);
        let fallbacks: Option<Vec<u8>> = (0..count).map(|slot| up.owner(slot.to_le_bytes()).copied()).collect();
        if let Some(fallbacks) = fallbacks {
            ring.remove(&0);
            prop_assert_eq!(ring, table(&fallbacks));
        }
    }

    #[test]
    fn token_belongs_to_the_next_given_point(
        points in btree_map(prop_oneof![0..50_u64, any::<u64>(), u64::MAX - 50..], 0..4_u8, 0..80),
    ) {
        let ring = Ring::from_points(KeyHasher::new_64("unused", |_| 0), points.clone()).unwrap();
        for token in points.keys().flat_map(|&point| [point, point.wrapping_add(1)]) {
            let next = points.range(token..).chain(&points).next();
            prop_assert_eq!(ring.owner_at(Token::new(token)), next.map(|(_, node)| node));
        }
    }
}
