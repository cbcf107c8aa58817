//! Conformance suites for the crate's traits, which panic on a violation. [`Gated`] is a server for the suite of
//! [`Dispatch`](netkernel::Dispatch).

mod gated;

pub use gated::Gated;

use std::collections::BTreeSet;

use crate::locate::Locate;

/// Checks that a [`Locate`] is deterministic, returns distinct nodes and no more than requested, and that shorter answers are
/// prefixes of longer ones.
///
/// # Panics
///
/// If the implementation does not conform.
pub fn locate(locate: &dyn Locate) {
    let layout = locate.locate(b"", 1).layout;
    for number in 0..200_u32 {
        let key = number.to_le_bytes();
        let all = locate.locate(&key, usize::MAX);
        assert_eq!(
            locate.locate(&key, usize::MAX),
            all,
            "the answer must not change while the ring does not"
        );
        let different: BTreeSet<_> = all.nodes.iter().collect();
        assert_eq!(different.len(), all.nodes.len(), "a node is listed twice: {:?}", all.nodes);
        for count in 0..=all.nodes.len() {
            let some = locate.locate(&key, count);
            assert_eq!(
                some.nodes[..],
                all.nodes[..count],
                "a shorter list must be the first {count} of a longer one"
            );
            assert_eq!(some.layout, layout, "all keys must use the same layout");
        }
        assert_eq!(all.owner(), all.nodes.first(), "the owner must come first");
    }
}
