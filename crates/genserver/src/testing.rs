//! Conformance suites for the crate's traits, which panic on a violation. [`Gated`] is a server for the suite of
//! [`Dispatch`](netcore::Dispatch).

mod gated;

pub use gated::Gated;

use std::collections::{BTreeMap, BTreeSet};

use netcore::NodeId;

use crate::locate::{Locate, Located};

/// Checks one [`Locate`], whose placement must not change meanwhile:
///
/// - An answer depends only on the key, which may be any bytes.
/// - It has distinct nodes, and no more than requested. A shorter answer is a prefix of a longer one.
/// - All keys have an owner, or none has. All have the same layout.
/// - [`all_members`](Locate::all_members) lists each node once, including every node that has a key.
///
/// # Panics
///
/// If the implementation does not conform.
pub fn locate(locate: &dyn Locate) {
    let first = locate.locate(b"", 1);
    let members = locate.all_members();
    let answers: Vec<_> = keys().map(|key| (locate.locate(&key, usize::MAX), key)).collect();
    // In another order, which exposes an answer that depends on the previous question.
    for (all, key) in answers.iter().rev() {
        assert_eq!(
            locate.locate(key, usize::MAX),
            *all,
            "the answer must not change while the ring does not"
        );
        assert!(are_distinct(&all.nodes), "a node is listed twice: {:?}", all.nodes);
        for count in (0..=all.nodes.len() + 1).chain([usize::MAX]) {
            let some = locate.locate(key, count);
            assert!(some.nodes.len() <= count, "more than the {count} requested nodes: {:?}", some.nodes);
            let prefix = &all.nodes[..count.min(all.nodes.len())];
            assert_eq!(some.nodes, prefix, "a shorter list must be the first {count} of a longer one");
            assert_eq!(some.layout, first.layout, "all keys must use the same layout");
        }
        assert_eq!(all.owner().is_some(), first.owner().is_some(), "all keys must have an owner, or none");
        for node in &all.nodes {
            assert!(members.contains(node), "`all_members` must list `{node}`, which has keys");
        }
    }
    assert!(are_distinct(&members), "`all_members` repeats a node: {members:?}");
}

/// Checks each view with [`locate`], and that views with equal [layouts](Located::layout) place every key identically.
///
/// Pass the views of several nodes, and views from before and after a change of the members.
///
/// # Panics
///
/// If the implementation does not conform.
pub fn locate_views(views: &[&dyn Locate]) {
    for view in views {
        locate(*view);
    }
    for key in keys() {
        let mut by_layout = BTreeMap::new();
        for view in views {
            let Located { nodes, layout } = view.locate(&key, usize::MAX);
            let expected = by_layout.entry(layout).or_insert_with(|| nodes.clone());
            assert_eq!(nodes, *expected, "views that place a key differently must have different layouts");
        }
    }
}

/// Binary keys, text keys, the empty key and a long one.
fn keys() -> impl Iterator<Item = Vec<u8>> {
    let binary = (0..200_u32).map(|number| number.to_le_bytes().to_vec());
    let text = (0..100).map(|number| format!("user:{number}").into_bytes());
    binary.chain(text).chain([Vec::new(), vec![0xff; 4_096]])
}

fn are_distinct(nodes: &[NodeId]) -> bool {
    nodes.iter().collect::<BTreeSet<_>>().len() == nodes.len()
}
