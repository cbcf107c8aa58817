//! Floors: the remains of a removed node after its tombstone was collected.

use netcore::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

use super::{Actor, Dot, Seen, Versions};

/// The highest incarnation of a node that is known to be removed. It is kept for a week after the tombstone is collected.
///
/// A tombstone and its floor mean the same, and neither counts in the hashes that members compare. So each member may
/// collect at its own time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Floor {
    /// The node.
    pub id: NodeId,
    /// Memberships of this or an older incarnation are dead.
    pub incarnation: Incarnation,
    /// The node that removed it.
    pub by: NodeId,
    /// The events of the tombstone. A node that has not seen one of them is sent the floor.
    pub dots: Vec<Dot>,
    /// The causal past of the record. A later write of it replaces that, too.
    pub past: vclock::VClock<Actor>,
}

impl Floor {
    /// The past without versions. Merging with it drops what it covers.
    pub(crate) fn versions(&self) -> Versions {
        Versions::from_parts(self.past.clone(), []).expect("no siblings need no cover")
    }

    /// Takes retired actors out of the causal past.
    pub(crate) fn forget(&mut self, seen: &Seen) {
        self.dots.retain(|dot| !seen.is_retired(dot.actor, dot.counter()));
        let is_retired = |(actor, last): &(&Actor, u64)| seen.is_retired(**actor, *last);
        let retired: Vec<_> = self.past.iter().filter(is_retired).map(|(actor, _)| *actor).collect();
        retired.iter().for_each(|actor| {
            self.past.retire(actor);
        });
    }

    /// Adds versions that the floor beats: a node that has not seen them is sent the floor, too.
    pub(crate) fn cover(&mut self, versions: &Versions) {
        self.dots.extend(versions.siblings().map(|(dot, _)| *dot));
        self.dots.sort_unstable();
        self.dots.dedup();
        let over = self.dots.len().saturating_sub(super::record::SIBLINGS_MAX);
        self.dots.drain(..over);
        self.past.merge(versions.context());
    }

    /// Merges another floor of the same node, and returns whether that changed anything.
    pub(crate) fn merge(&mut self, other: &Self) -> bool {
        let before = self.clone();
        self.dots.retain(|dot| other.dots.contains(dot) || !other.past.contains(dot));
        let unseen = other.dots.iter().filter(|dot| !before.past.contains(dot));
        self.dots.extend(unseen.copied());
        self.dots.sort_unstable();
        self.past.merge(&other.past);
        if (other.incarnation, &other.by) > (self.incarnation, &self.by) {
            self.incarnation = other.incarnation;
            self.by = other.by.clone();
        }
        *self != before
    }

    /// Whether it fits a frame beside others.
    pub(crate) fn is_bearable(&self) -> bool {
        self.is_within_limits()
            && postcard::serialized_size(self).is_ok_and(|bytes| bytes <= super::record::RECORD_BYTES_MAX)
    }

    /// Whether every field is within its limit.
    pub(crate) fn is_within_limits(&self) -> bool {
        self.dots.len() <= super::record::SIBLINGS_MAX
    }
}
