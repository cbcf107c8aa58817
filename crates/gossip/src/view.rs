//! The ring as a node sees it at one moment.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashring::{Fingerprint, HashRing, RingKey, RingNode, Zone};
use netcore::{Address, Incarnation, NodeId};

use crate::proto::liveness::Liveness;
use crate::proto::{Affiliation, Protocols};
use crate::ring_name::RingName;

/// An immutable snapshot of the ring, shared by all readers.
#[derive(Debug, Clone)]
pub struct View {
    /// Counts the views that this node has published.
    pub(crate) number: u64,
    pub(crate) affiliation: Affiliation,
    pub(crate) ring: HashRing<RingMember>,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) members: Arc<[Member]>,
    pub(crate) conflicts: Arc<[NodeId]>,
    pub(crate) knows_others: bool,
    /// Whether this node vetoes removals, because the unreachable members may be a majority.
    pub(crate) vetoes: bool,
}

impl View {
    /// The name of the ring this node is in.
    #[must_use]
    pub fn ring_name(&self) -> Option<&RingName> {
        self.affiliation.ring()
    }

    /// Returns this node's relation to its ring.
    #[must_use]
    pub fn affiliation(&self) -> &Affiliation {
        &self.affiliation
    }

    /// Returns the hash ring of all members that are not [joining](Status::Joining). It is empty while this node is in no ring.
    /// Compare its [fingerprint](HashRing::fingerprint) to check whether two nodes place keys identically.
    #[must_use]
    pub fn ring(&self) -> &HashRing<RingMember> {
        &self.ring
    }

    /// Returns the cached fingerprint of [`ring`](Self::ring).
    #[must_use]
    pub fn fingerprint(&self) -> &Fingerprint {
        &self.fingerprint
    }

    /// Returns a key's preference list: its replicas, owner first, each with whether it is up. A down member keeps its place,
    /// and callers skip it.
    pub fn preference(&self, key: impl RingKey, replicas: usize) -> impl Iterator<Item = Preference<'_>> {
        let members = self.ring.replicas(key, replicas).filter_map(|node| self.member(&node.id));
        members.map(|member| Preference { member, up: member.is_up() })
    }

    /// The members by id, this node included. Empty while this node is in no ring.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The member of this id.
    #[must_use]
    pub fn member(&self, id: &NodeId) -> Option<&Member> {
        let at = self.members.binary_search_by(|member| member.id.cmp(id)).ok()?;
        self.members.get(at)
    }

    /// Returns the members that have conflicting concurrent versions. See [`Event::Conflict`](crate::Event::Conflict).
    #[must_use]
    pub fn conflicts(&self) -> &[NodeId] {
        &self.conflicts
    }

    /// Whether this node knows of any other, also of one that has left. That tells the last member of a ring from a node that has
    /// yet to meet it.
    #[must_use]
    pub fn knows_others(&self) -> bool {
        self.knows_others
    }
}

/// A node that belongs to the ring.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Its id.
    pub id: NodeId,
    /// Its address.
    pub address: Address,
    /// Its points on the ring; 0 is a member that owns nothing.
    pub weight: u32,
    /// Its failure domain.
    pub zone: Option<Zone>,
    /// Its status.
    pub status: Status,
    /// Its latest known incarnation.
    pub incarnation: Incarnation,
    /// Its state as this node sees it. Other nodes may see it differently for some seconds.
    pub liveness: Liveness,
    /// Its supported gossip protocol versions, once it has been heard from.
    pub protocols: Option<Protocols>,
    /// Its application's tags.
    pub tags: Arc<BTreeMap<String, String>>,
}

impl Member {
    /// Returns whether to send requests to the member: it has joined, is not draining, and is not down.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.status == Status::Member && self.liveness != Liveness::Down
    }
}

/// A replica in the order of preference for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Preference<'a> {
    /// The member.
    pub member: &'a Member,
    /// Whether to send requests to it, instead of skipping it.
    pub up: bool,
}

/// A member's lifecycle status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Status {
    /// It was inserted and has not been heard from: it owns no keys yet.
    Joining,
    /// It is a full member.
    Member,
    /// It is about to stop, and should be skipped. It keeps its place on the ring.
    Draining,
}

/// The result of a ring lookup: a member's id and address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RingMember {
    /// The member's id, which decides its place on the ring.
    pub id: NodeId,
    /// Its address.
    pub address: Address,
}

impl RingNode for RingMember {
    type Id<'a> = &'a [u8];

    fn ring_id(&self) -> &[u8] {
        self.id.as_str().as_bytes()
    }
}
