//! One record in the roster, and what it means: the policy that chooses between concurrent versions.

use std::sync::Arc;

use netcore::{Address, Incarnation, NodeId};

use super::{
    Actor, Dot, Ended, Fact, Floor, Hash, Membership, OwnRecord, OwnVersion, Record, Seen, Standing, Version,
    Versions, What,
};
use crate::proto::rules::{Rule, Rules};

/// A record with what is derived from it.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    record: Record,
    /// The floor of an earlier removal, whose tombstone was collected.
    floor: Option<Arc<Floor>>,
    /// The events of removals that a later version replaced. They are not stored, because anti-entropy repairs their loss after
    /// a restart.
    replaced_removals: Vec<Dot>,
    rules: Rules,
}

impl Entry {
    pub(crate) fn new(record: Record) -> Self {
        Self { record, floor: None, replaced_removals: Vec::new(), rules: Rules::default() }
    }

    /// The same entry in a roster with this floor and these rules.
    pub(crate) fn under(self, floor: Option<Arc<Floor>>, rules: Rules) -> Self {
        Self { floor, rules, ..self }
    }

    /// Takes retired actors out of what the record has seen, unless a version of one is left.
    pub(crate) fn forget(&mut self, seen: &Seen) {
        let is_retired = |(actor, last): &(&Actor, u64)| seen.is_retired(**actor, *last);
        let retired: Vec<_> =
            self.versions().context().iter().filter(is_retired).map(|(actor, _)| *actor).collect();
        retired.iter().for_each(|actor| {
            self.record.versions.retire(actor);
        });
        self.replaced_removals.retain(|dot| !seen.is_retired(dot.actor, dot.counter()));
    }

    /// The events of removals that a later version replaced here. A node that has not seen one of them is sent the record.
    pub(crate) fn replaced_removals(&self) -> &[Dot] {
        &self.replaced_removals
    }

    /// Remembers the removals of the entry `before` that this one replaced.
    pub(crate) fn remember_replaced_removals(&mut self, before: &Self) {
        let is_replaced = |(dot, version): &(&Dot, &Version)| {
            matches!(version.standing, Standing::Removed { .. }) && self.versions().get(dot).is_none()
        };
        let replaced = before.versions().siblings().filter(is_replaced).map(|(dot, _)| *dot);
        let mut events: Vec<_> = before.replaced_removals.iter().copied().chain(replaced).collect();
        events.sort_unstable();
        events.dedup();
        let over = events.len().saturating_sub(REPLACED_REMOVALS_MAX);
        events.drain(..over);
        self.replaced_removals = events;
    }

    pub(crate) fn record(&self) -> &Record {
        &self.record
    }

    pub(crate) fn versions(&self) -> &Versions {
        &self.record.versions
    }

    /// What the entry adds to the live hash: the versions that decide its membership, and the own record. Removals and beaten
    /// versions add nothing, because one replica may have collected them and another not.
    pub(crate) fn live_hash(&self) -> Hash {
        let Some(membership) = self.membership() else { return Hash::default() };
        let counts = |version: &Version| matches!(&version.standing, Standing::Member(other) if other.incarnation == membership.incarnation);
        let versions: Vec<_> = self.versions().siblings().filter(|(_, version)| counts(version)).collect();
        Hash::of(&(&self.record.id, versions, &self.record.own))
    }

    /// The winning version. A removal beats memberships of the same or an older incarnation. Among memberships, the highest
    /// incarnation wins, and then the highest (stamp, actor). No clock is read, so all nodes with the same writes choose the
    /// same version.
    pub(crate) fn chosen(&self) -> Option<(&Dot, &Version)> {
        let is_removal = |version: &Version| matches!(version.standing, Standing::Removed { .. });
        let beats = self.rules.keep(Rule::RemovalBeatsMember);
        let removed = self.versions().values().filter(|version| beats && is_removal(version));
        let removed = removed.map(|version| version.standing.incarnation()).max();
        let dead = removed.max(self.floor().map(|floor| floor.incarnation));
        let rank = |(dot, version): &(&Dot, &Version)| {
            let incarnation = version.standing.incarnation();
            let is_live = !is_removal(version) && Some(incarnation) > dead;
            let counts = is_live || is_removal(version);
            let newest = self.rules.keep(Rule::HighestIncarnationWins).then_some(incarnation);
            let latest = self.rules.keep(Rule::LatestStampWins).then_some(version.stamp);
            (counts, is_live, newest, latest, dot.actor, dot.counter)
        };
        self.versions().siblings().max_by_key(rank)
    }

    fn floor(&self) -> Option<&Floor> {
        self.floor.as_deref().filter(|_| self.rules.keep(Rule::FloorKills))
    }

    /// Whether the floor beats every version.
    pub(crate) fn is_dead(&self) -> bool {
        let is_beaten = |version: &Version, floor: &Floor| {
            matches!(version.standing, Standing::Member(_))
                && version.standing.incarnation() <= floor.incarnation
        };
        self.floor().is_some_and(|floor| self.versions().values().all(|version| is_beaten(version, floor)))
    }

    /// How the node belongs to the ring, if it does.
    pub(crate) fn membership(&self) -> Option<&Membership> {
        match &self.chosen()?.1.standing {
            Standing::Member(membership) => {
                let floor = self.floor().map(|floor| floor.incarnation);
                Some(membership).filter(|membership| Some(membership.incarnation) > floor)
            }
            Standing::Removed { .. } => None,
        }
    }

    /// The remover, and the highest incarnation that the removal beats.
    pub(crate) fn removal(&self) -> Option<(&NodeId, Incarnation)> {
        let version = self.chosen()?.1;
        let floor = self.floor().map(|floor| (&floor.by, floor.incarnation));
        match version.standing {
            Standing::Removed { incarnation } => Some((&version.by, incarnation)),
            Standing::Member(_) => floor.filter(|(_, floor)| version.standing.incarnation() <= *floor),
        }
    }

    /// Whether the node wrote its own removal.
    pub(crate) fn has_left(&self) -> bool {
        self.removal().is_some_and(|(by, _)| *by == self.record.id)
    }

    /// Actors that the node retired last.
    pub(crate) fn ended(&self) -> &[Ended] {
        self.record.own.as_ref().map_or(&[], |own| &own.ended)
    }

    /// The node's own record, if its membership admits that incarnation. A record from before a removal does not describe the
    /// member of today. It stays stored, because merging would depend on the order otherwise.
    pub(crate) fn own(&self) -> Option<&OwnRecord> {
        let floor = self.membership()?.incarnation;
        self.record.own.as_ref().filter(|own| own.incarnation >= floor)
    }

    /// The age of the newest own record, admitted or not.
    pub(crate) fn own_age(&self) -> Option<OwnVersion> {
        self.record.own.as_ref().map(OwnRecord::age)
    }

    /// Where the node is reached, if it belongs to the ring.
    pub(crate) fn address(&self) -> Option<&Address> {
        let membership = self.membership()?;
        Some(self.own().map_or(&membership.address, |own| &own.address))
    }

    /// The highest incarnation of the node that the record names.
    pub(crate) fn incarnation(&self) -> Incarnation {
        let roster = self.versions().values().map(|version| version.standing.incarnation()).max();
        let own = self.record.own.as_ref().map(|own| own.incarnation);
        roster.max(own).unwrap_or_default()
    }

    /// Whether concurrent versions differ in what they set, so that choosing one overrides another.
    pub(crate) fn is_conflicting(&self) -> bool {
        // Incarnation and stamp differ between any two writes, and the own record overrides the address.
        let meaning = |version: &Version| match &version.standing {
            Standing::Member(Membership { weight, address, zone, .. }) => {
                Some((*weight, zone.clone(), self.own().is_none().then(|| address.clone())))
            }
            Standing::Removed { .. } => None,
        };
        let mut meanings = self.versions().values().map(meaning);
        let first = meanings.next();
        meanings.any(|meaning| Some(meaning) != first)
    }

    /// Whether the record has the fact, or a later write that replaced it.
    pub(crate) fn covers(&self, fact: &Fact) -> bool {
        match fact.what {
            What::Roster(dot) => self.versions().contains(&dot),
            What::Own(age) => self.own_age() >= Some(age),
        }
    }

    /// Merges another replica's record of the same node, and returns what was new. `None` if one event wrote two different
    /// versions; then nothing changed.
    pub(crate) fn merge(&mut self, other: &Record) -> Option<Vec<Fact>> {
        let news: Vec<_> = other.facts().filter(|fact| !self.covers(fact)).collect();
        if !self.record.versions.sync(&other.versions).ok()? && news.is_empty() {
            return Some(news);
        }
        if let Some(theirs) = &other.own {
            self.offer_own(theirs.clone());
        }
        Some(news)
    }

    fn offer_own(&mut self, theirs: OwnRecord) {
        // Two different records of the same age come from duplicate nodes. Any deterministic order works until one withdraws.
        let rank = |own: &OwnRecord| (own.age(), own.address.clone(), Hash::of(own));
        if self.record.own.as_ref().is_none_or(|mine| rank(mine) < rank(&theirs)) {
            self.record.own = Some(theirs);
        }
    }
}

/// Replaced removals remembered of one node. Older ones have reached everyone.
const REPLACED_REMOVALS_MAX: usize = 16;
