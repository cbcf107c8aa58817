//! What can be read from a machine: its members, the events it has seen, its counters.

use std::sync::Arc;

use netcore::{Address, Incarnation, NodeId};

use crate::proto::liveness::Liveness;
use crate::proto::machine::Machine;
use crate::proto::membership::Affiliation;
use crate::proto::ports::{Now, Stats};
use crate::proto::roster::{Entry, Floor, Hash, Record, Roster};
use crate::proto::rules::Rule;
use crate::proto::writing::Image;
use crate::ring_name::RingName;
use crate::view::{Member, Status};

impl Machine {
    /// Returns this node's relation to its ring.
    #[must_use]
    pub fn affiliation(&self) -> &Affiliation {
        &self.affiliation
    }

    /// Returns this node's published incarnation.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.identity.published()
    }

    /// Returns the counters of rare events.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.out.stats
    }

    /// The hashes of the events seen, and of the members' records. Nodes with equal first hashes have equal second hashes.
    #[must_use]
    pub fn hashes(&self) -> (Hash, Hash) {
        (self.roster.seen_hash(), self.roster.live_hash())
    }

    /// The roster events this node has seen.
    #[must_use]
    pub fn context(&self) -> &super::Context {
        self.roster.context()
    }

    /// The members by id; none while this node is in no ring.
    pub fn members(&self) -> impl Iterator<Item = Member> + '_ {
        let in_ring = self.affiliation.ring().is_some();
        let members = self.roster.members().filter(move |_| in_ring);
        members.filter_map(|(id, entry)| Some(Member { liveness: self.liveness.of(id), ..member(entry)? }))
    }

    /// Every record by id, including those of removed nodes.
    pub fn records(&self) -> impl Iterator<Item = &Record> + '_ {
        self.roster.iter().map(|(_, entry)| entry.record())
    }

    /// The actors that are retired, with their last events.
    pub fn retired(&self) -> impl Iterator<Item = super::Ended> + '_ {
        self.roster.retired()
    }

    /// Whether another node has a record or a floor.
    pub(crate) fn knows_others(&self) -> bool {
        self.roster.entries.keys().chain(self.roster.floors.keys()).any(|id| *id != self.settings.id)
    }

    /// The members that concurrent writes describe differently.
    pub fn conflicts(&self) -> impl Iterator<Item = &NodeId> + '_ {
        let in_ring = self.affiliation.ring().is_some();
        let conflicting = self.roster.iter().filter(|(_, entry)| entry.is_conflicting());
        conflicting.filter(move |_| in_ring).map(|(id, _)| id)
    }

    /// Returns whether the machine has stopped permanently.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Returns a snapshot of the current state, for storage.
    #[must_use]
    pub fn image(&self, now: Now) -> Image {
        self.image_of(&self.roster, self.affiliation.clone(), now)
    }
}

// For the rest of the crate.
impl Machine {
    pub(crate) fn image_of(&self, roster: &Roster, affiliation: Affiliation, now: Now) -> Image {
        let floor = |floor: &Arc<Floor>| {
            (Arc::clone(floor), self.forgetting.floor_left_ms(&floor.id, &self.settings, now))
        };
        Image {
            id: self.settings.id.clone(),
            address: self.settings.address.clone(),
            affiliation,
            incarnation: self.identity.incarnation(),
            context: roster.context().clone(),
            entries: roster.entries().cloned().collect(),
            floors: roster.floors().map(floor).collect(),
            retired: roster
                .retired()
                .map(|ended| (ended, self.forgetting.retired_left_ms(ended.actor, &self.settings, now)))
                .collect(),
        }
    }

    /// Whether it is in no ring, and is about to found or rejoin one by itself.
    pub(crate) fn is_entering(&self) -> bool {
        self.ring().is_none() && self.writer.is_announcing()
    }

    /// The nodes to keep a session to, and where they are.
    pub(crate) fn wanted_links(&self) -> impl Iterator<Item = (&NodeId, &Address)> {
        self.links.wanted()
    }

    pub(crate) fn wants_link(&self, id: &NodeId) -> bool {
        self.links.is_wanted(id)
    }

    /// Whether a removed node has yet to acknowledge its removal.
    pub(crate) fn is_notifying(&self, id: &NodeId) -> bool {
        self.meetings.uninformed.contains_key(id)
    }

    /// The incarnation of a removed node's floor.
    #[cfg(feature = "sim")]
    pub(crate) fn dead_upto(&self, id: &NodeId) -> Option<Incarnation> {
        self.roster.floor(id).map(|floor| floor.incarnation)
    }

    pub(crate) fn ring(&self) -> Option<&RingName> {
        self.affiliation.ring()
    }

    pub(crate) fn is_member(&self, id: &NodeId) -> bool {
        self.roster.is_member(id)
    }

    /// Whether there is no other member, joining ones included.
    pub(crate) fn is_alone(&self) -> bool {
        self.roster.members().all(|(id, _)| *id == self.settings.id)
    }

    pub(crate) fn keeps(&self, rule: Rule) -> bool {
        self.settings.rules.keep(rule)
    }

    /// The other members that have been heard from.
    pub(crate) fn others(&self) -> Vec<NodeId> {
        self.roster.joined().filter(|id| **id != self.settings.id).cloned().collect()
    }
}

/// The member that a record describes, if it describes one.
fn member(entry: &Entry) -> Option<Member> {
    let membership = entry.membership()?;
    let own = entry.own();
    Some(Member {
        id: entry.record().id.clone(),
        address: entry.address()?.clone(),
        weight: membership.weight,
        zone: membership.zone.as_deref().map(hashring::Zone::new),
        status: match own {
            None => Status::Joining,
            Some(own) if own.draining => Status::Draining,
            Some(_) => Status::Member,
        },
        incarnation: own.map_or(membership.incarnation, |own| own.incarnation),
        liveness: Liveness::Alive,
        protocols: own.map(|own| own.protocols),
        tags: own.map_or_default(|own| own.tags.clone().into()),
    })
}
