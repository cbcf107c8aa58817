//! A node's record, as it is stored and sent.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use hashring::WEIGHT_MAX;
use netcore::{Address, Incarnation, NodeId};
use serde::{Deserialize, Serialize};

/// A writer id: a random number that a node draws for its first roster write after each start. Boots never share one, so events
/// stay unique after a disk is cloned or rolled back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Actor(#[serde(with = "postcard::fixint::le")] pub u64);

/// One event of the roster: an actor and the number of its write. The numbers run through all records.
pub type Dot = vclock::Dot<Actor>;

/// The roster events that a node has seen.
pub type Context = vclock::CausalContext<Actor>;

/// The versions of one roster record that no write has replaced yet, with their causal past.
pub type Versions = vclock::DvvSet<Actor, Version>;

/// The record of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The node that the record describes.
    pub id: NodeId,
    /// The roster record, which any member may write. More than one version means concurrent writes.
    pub versions: Versions,
    /// The own record, which only the node itself writes. `None` until it was heard from.
    pub own: Option<OwnRecord>,
}

/// One write of the roster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The node's standing in this version.
    pub standing: Standing,
    /// When it was written, to choose between concurrent versions.
    pub stamp: Stamp,
    /// The node that wrote it.
    pub by: NodeId,
    /// Bytes of a later protocol version: kept, hashed and passed on by nodes that do not know their meaning.
    pub extension: Bytes,
}

/// A node's standing in the roster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// It belongs to the ring.
    Member(Membership),
    /// It was removed, or left.
    Removed {
        /// The highest incarnation that the remover knew. The removal beats memberships of this or an older incarnation.
        incarnation: Incarnation,
    },
}

impl Standing {
    /// Returns the incarnation to which the standing refers.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        match self {
            Self::Member(membership) => membership.incarnation,
            Self::Removed { incarnation } => *incarnation,
        }
    }
}

/// A node's membership in the ring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The least incarnation of the node that this membership admits.
    pub incarnation: Incarnation,
    /// How many points the node has on the ring.
    pub weight: u32,
    /// Its address, until its own record overrides it.
    pub address: Address,
    /// Its failure domain.
    pub zone: Option<Box<str>>,
}

/// The record that only the node itself writes. A higher (incarnation, version) is newer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnRecord {
    /// The incarnation that wrote it.
    pub incarnation: Incarnation,
    /// The number of writes by that incarnation, from 1.
    pub version: u32,
    /// Where the node listens. It overrides the address in the roster.
    pub address: Address,
    /// The supported protocol versions.
    pub protocols: Protocols,
    /// Whether the node is about to stop, and should be skipped.
    pub draining: bool,
    /// The application's tags.
    pub tags: BTreeMap<String, String>,
    /// Its actor id, once it has written.
    pub actor: Option<Actor>,
    /// Actors it retired last, as the first of the members. No version of them is left, and every member has acknowledged
    /// that from its disk.
    pub ended: Vec<Ended>,
    /// Bytes of a later protocol version: kept, hashed and passed on by nodes that do not know their meaning. A first byte of 1
    /// means that the incarnation has stopped gracefully, and 2 that it vetoes automatic removals.
    pub extension: Bytes,
}

impl OwnRecord {
    /// Returns the key that orders a node's own records.
    #[must_use]
    pub fn age(&self) -> OwnVersion {
        OwnVersion { incarnation: self.incarnation, version: self.version }
    }
}

/// An actor that will never write again. It is retired once every member has on disk that all of its events were replaced.
/// After that no context counts them, and all of them count as seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ended {
    /// The actor.
    pub actor: Actor,
    /// Its last event.
    pub last: u64,
}

/// The position of an own record in its node's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OwnVersion {
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// The write's number within that incarnation.
    pub version: u32,
}

/// A range of protocol versions, both ends included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Protocols {
    /// The oldest supported version.
    pub oldest: u8,
    /// The newest supported version.
    pub newest: u8,
}

/// One write of one record, as rumours and acknowledgements name it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fact {
    /// The node whose record was written.
    pub id: NodeId,
    /// The write.
    pub what: What,
}

/// A write of the roster record, or of the own record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum What {
    /// The roster record was written.
    Roster(Dot),
    /// The node wrote its own record.
    Own(OwnVersion),
}

impl Record {
    /// Every fact the record carries.
    pub fn facts(&self) -> impl Iterator<Item = Fact> + '_ {
        let roster = self.versions.siblings().map(|(dot, _)| What::Roster(*dot));
        let own = self.own.iter().map(|own| What::Own(own.age()));
        roster.chain(own).map(|what| Fact { id: self.id.clone(), what })
    }

    /// Whether every field is within its limit.
    pub(crate) fn is_within_limits(&self) -> bool {
        let versions = self.versions.siblings().all(|(_, version)| {
            let standing = match &version.standing {
                Standing::Member(Membership { weight, zone, .. }) => {
                    *weight <= WEIGHT_MAX && zone.as_ref().is_none_or(|zone| zone.len() <= ZONE_BYTES_MAX)
                }
                Standing::Removed { .. } => true,
            };
            standing && version.extension.len() <= EXTENSION_BYTES_MAX
        });
        let own = self.own.as_ref().is_none_or(|own| {
            own.extension.len() <= EXTENSION_BYTES_MAX
                && tag_bytes(&own.tags) <= TAG_BYTES_MAX
                && own.ended.len() <= ENDED_MAX
        });
        versions && own && self.versions.siblings().len() <= SIBLINGS_MAX
    }

    /// Whether it fits a frame beside others, with all of its concurrent versions.
    pub(crate) fn is_bearable(&self) -> bool {
        self.is_within_limits()
            && postcard::serialized_size(self).is_ok_and(|bytes| bytes <= RECORD_BYTES_MAX)
    }
}

/// The size of a node's tags, in bytes.
pub(crate) fn tag_bytes(tags: &BTreeMap<String, String>) -> usize {
    tags.iter().map(|(key, value)| key.len() + value.len()).sum()
}

impl fmt::Debug for Actor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:016x}", self.0)
    }
}

/// The longest name of a zone, in bytes.
pub(crate) const ZONE_BYTES_MAX: usize = 255;

/// The longest tags of a node, in bytes. They travel with every change of its own record.
pub(crate) const TAG_BYTES_MAX: usize = 4 * 1024;

/// Room for fields of later protocol versions.
const EXTENSION_BYTES_MAX: usize = 4 * 1024;

/// Actors retired by one record. The rest waits for the next.
pub(crate) const ENDED_MAX: usize = 32;

/// The largest record, as it is sent: a third of a frame.
pub(crate) const RECORD_BYTES_MAX: usize = 1024 * 1024;

/// Concurrent versions of one record. At worst, every member of a large ring writes one node at the same time.
pub(crate) const SIBLINGS_MAX: usize = 8_192;

/// A hybrid logical time: 48 bits of wall-clock milliseconds, 16 bits that count within one of them.
///
/// After Kulkarni, Demirbas, Madappa, Avva and Leone, *Logical Physical Clocks* (2014). A stamp is above every stamp its
/// writer had seen, so it agrees with causality. Of two concurrent writes, the later by the wall clock counts. Both are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Stamp(u64);

impl Stamp {
    /// The wall-clock part, in milliseconds since 1970.
    #[must_use]
    pub const fn wall_ms(self) -> u64 {
        self.0 >> LOGICAL_BITS
    }

    /// The first stamp of a millisecond since 1970, of which the lowest 48 bits count.
    #[must_use]
    pub const fn at(wall_ms: u64) -> Self {
        Self(wall_ms << LOGICAL_BITS)
    }
}

/// Draws stamps, each above all it has drawn or seen.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StampClock {
    last: Stamp,
}

impl StampClock {
    /// The stamp of a write made now.
    pub(crate) fn tick(&mut self, wall_ms: u64) -> Stamp {
        self.last = Stamp(self.last.0.saturating_add(1)).max(Stamp::at(wall_ms));
        self.last
    }

    /// Observes another node's stamp, however far ahead it is. Clamping it would make nodes order the same writes differently.
    pub(crate) fn observe(&mut self, stamp: Stamp) {
        self.last = self.last.max(stamp);
    }
}

const LOGICAL_BITS: u32 = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_above_all_seen_though_the_clock_is_behind() {
        let mut clock = StampClock::default();
        clock.observe(Stamp::at(1_000_000));
        let first = clock.tick(5);
        let second = clock.tick(4);
        assert!(Stamp::at(1_000_000) < first && first < second);
        assert_eq!(clock.tick(2_000_000).wall_ms(), 2_000_000);
    }
}
