//! Lookups while nodes are down.

use hashring::{HashRing, LoadFactor, NodeSpec, Placement};

const FACTOR: LoadFactor = LoadFactor::percent_over(25);

/// Places 1,000 requests on 20 nodes, of which the first five are down.
fn places_all_within_the_bound(place: impl Fn(&HashRing<u8>, &dyn Fn(&u8) -> u64, u64) -> Option<u8>) {
    let ring = HashRing::from_nodes(0..20).expect("within the limits");
    let mut loads = [0; 20];
    loads[..5].fill(u64::MAX);
    for total in 0..1_000 {
        let node = place(&ring, &|&node| loads[usize::from(node)], total).expect("a node has capacity");
        assert!(node >= 5);
        loads[usize::from(node)] += 1;
        assert!(loads[usize::from(node)] <= ((total + 1) * 125).div_ceil(15 * 100), "{loads:?}");
    }
}

#[test]
fn node_with_the_largest_load_adds_no_capacity() {
    places_all_within_the_bound(|ring, load, total| {
        ring.owner_bounded_of(b"hot", load, total, FACTOR).copied()
    });
}

#[test]
fn node_with_the_largest_load_does_not_lift_the_bound() {
    places_all_within_the_bound(|ring, load, _| ring.owner_bounded(b"hot", load, FACTOR).copied());
}

#[test]
fn skipped_node_adds_neither_load_nor_capacity() {
    places_all_within_the_bound(|ring, load, _| {
        ring.filter(|&node| node >= 5).owner_bounded("hot", load, FACTOR).copied()
    });
}

#[test]
fn filter_answers_like_a_ring_without_the_skipped_nodes() {
    let spec = |node: u8| NodeSpec::new(node).weight(u32::from(node) * 5).zone((node % 3).to_string());
    let ring = HashRing::builder().nodes((0..7).map(spec)).build().unwrap();
    let load = |&node: &u8| u64::from(node % 4) * 10;
    for mask in 0..1 << 7 {
        let is_up = |node: &u8| mask & (1_u8 << node) != 0;
        let up = ring.filter(is_up);
        let smaller = HashRing::builder().nodes((0..7).filter(is_up).map(spec)).build().unwrap();
        for key in (0..20).map(|key| [mask, key]) {
            assert_eq!(up.owner(key), smaller.owner(key));
            assert!(up.replicas(key, 3).eq(smaller.replicas(key, 3)));
            assert_eq!(up.owner_bounded(key, load, FACTOR), smaller.owner_bounded(key, load, FACTOR));
            for placement in [Placement::anywhere(3), Placement::spread(4), Placement::spread(3).at_least(2)]
            {
                let expected = smaller.replica_set(key, &placement).map(Vec::from_iter);
                assert_eq!(up.replica_set(key, &placement).map(Vec::from_iter), expected);
            }
        }
    }
}

#[test]
fn filter_and_largest_load_can_be_combined() {
    places_all_within_the_bound(|ring, load, _| {
        ring.filter(|&node| node != 0).owner_bounded("hot", load, FACTOR).copied()
    });
    places_all_within_the_bound(|ring, load, total| {
        ring.filter(|&node| node != 0).owner_bounded_of("hot", load, total, FACTOR).copied()
    });
}

#[test]
fn node_with_the_largest_load_is_never_chosen() {
    let ring = HashRing::from_nodes(["only"]).unwrap();
    assert_eq!(ring.owner_bounded(b"key", |_| u64::MAX, FACTOR), None);
    assert_eq!(ring.owner_bounded_of(b"key", |_| u64::MAX, u64::MAX, FACTOR), None);
}
