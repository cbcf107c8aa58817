//! What each operation writes.

use std::collections::{BTreeMap, BTreeSet};

use netcore::{Incarnation, NodeId};

use super::{Author, OnCommit, Transaction};
use crate::error::{AnnounceError, InsertError, JoinError, LeaveError, RemoveError, UpdateError};
use crate::proto::membership::Affiliation;
use crate::proto::ports::{Command, Insertion, Outcome, Token};
use crate::proto::roster::{Entry, Membership, Standing, TAG_BYTES_MAX, tag_bytes};
use crate::proto::rules::Rule;
use crate::ring_name::RingName;

impl Author<'_> {
    pub(super) fn operation(&mut self, token: Token, command: Command) -> Result<Transaction, Outcome> {
        let complete = |write: Result<Transaction, _>, outcome| {
            write.map(|write| Transaction { on_commit: OnCommit::Complete(token, outcome), ..write })
        };
        match command {
            Command::Insert { nodes, force } => {
                let write = self.insert(nodes, force).map_err(|error| Outcome::Insert(Err(error)));
                complete(write, |result| Outcome::Insert(result.map_err(Into::into)))
            }
            Command::Update { id, weight } => {
                let write = self.update(&id, weight).map_err(|error| Outcome::Update(Err(error)));
                complete(write, |result| Outcome::Update(result.map_err(Into::into)))
            }
            Command::Join { ring } => {
                let write = self.join(&ring).map_err(|error| Outcome::Join(Err(error)));
                complete(write, |result| Outcome::Join(result.map_err(Into::into)))
            }
            Command::Announce { draining, tags } => {
                let write = self.announce(draining, tags).map_err(|error| Outcome::Announce(Err(error)));
                complete(write, |result| Outcome::Announce(result.map_err(Into::into)))
            }
            Command::Tag { key, value } => {
                // Writes are decided one at a time, so these tags include every earlier change.
                let mut tags = self.identity.tags.clone();
                match value {
                    Some(value) => tags.insert(key, value),
                    None => tags.remove(&key),
                };
                self.operation(token, Command::Announce { draining: None, tags: Some(tags) })
            }
            Command::Remove { ids, force } => {
                let ids: BTreeSet<_> = ids.into_iter().collect();
                let write = self.remove(&ids).map_err(|error| Outcome::Remove(Err(error)))?;
                Ok(Transaction { on_commit: OnCommit::Removed { token, ids, force }, ..write })
            }
            Command::Leave { force } => {
                let write = self.leave().map_err(|error| Outcome::Leave(Err(error)))?;
                Ok(Transaction { on_commit: OnCommit::Leave { token, force }, ..write })
            }
            Command::Meet { .. } | Command::Propagated { .. } | Command::Stop => Err(Outcome::Stop),
        }
    }

    fn insert(&mut self, nodes: Vec<Insertion>, force: bool) -> Result<Transaction, InsertError> {
        if !self.is_staying() {
            return Err(InsertError::NotInRing);
        }
        // Each node is written once, as it is named last.
        let nodes: BTreeMap<_, _> = nodes.into_iter().map(|node| (node.id.clone(), node)).collect();
        for (id, node) in &nodes {
            if self.roster.is_member(id) && !force {
                return Err(InsertError::AlreadyMember { id: id.clone() });
            }
            if let Some(weight) = node.weight.filter(|weight| *weight > hashring::WEIGHT_MAX) {
                return Err(InsertError::WeightTooLarge { weight });
            }
        }
        let newcomers = nodes.keys().filter(|id| !self.roster.is_member(id)).count();
        if self.roster.members().count() + newcomers > self.settings.members_max {
            return Err(InsertError::TooManyMembers { max: self.settings.members_max });
        }
        let mut write = Transaction::default();
        for (id, Insertion { address, weight, zone, .. }) in nodes {
            let present = self.roster.get(&id).and_then(Entry::membership);
            let membership = Membership {
                incarnation: match present {
                    Some(present) => present.incarnation,
                    // Above the removal, or it would not count where that is still unknown.
                    None if self.roster.knows(&id) && self.keeps(Rule::InsertIsAboveRemoval) => {
                        Incarnation(self.roster.incarnation_of(&id).0.saturating_add(1))
                    }
                    None => Incarnation::default(),
                },
                weight: weight.or(present.map(|present| present.weight)).unwrap_or(self.settings.weight),
                address,
                zone: zone.or(present.and_then(|present| present.zone.clone())),
            };
            self.write(&mut write, &id, &Standing::Member(membership));
        }
        let points = self.points_with(&write);
        if points > hashring::POINTS_MAX as u64 {
            // The unused events would leave a gap in every context.
            self.identity.leave_actor();
            return Err(InsertError::TooManyPoints { points });
        }
        Ok(write)
    }

    fn update(&mut self, id: &NodeId, weight: u32) -> Result<Transaction, UpdateError> {
        if !self.is_staying() {
            return Err(UpdateError::NotInRing);
        }
        if weight > hashring::WEIGHT_MAX {
            return Err(UpdateError::WeightTooLarge { weight });
        }
        let membership = self.roster.get(id).and_then(Entry::membership);
        let membership = membership.ok_or_else(|| UpdateError::UnknownMember { id: id.clone() })?;
        // The incarnation stays, so that a change of weight never undoes a concurrent removal.
        let incarnation = match self.keeps(Rule::UpdateKeepsIncarnation) {
            true => membership.incarnation,
            false => Incarnation(self.roster.incarnation_of(id).0 + 1),
        };
        let standing = Standing::Member(Membership { weight, incarnation, ..membership.clone() });
        let mut write = Transaction::default();
        let is_less = weight <= membership.weight;
        self.write(&mut write, id, &standing);
        let points = self.points_with(&write);
        if points > hashring::POINTS_MAX as u64 && !is_less {
            self.identity.leave_actor();
            return Err(UpdateError::TooManyPoints { points });
        }
        Ok(write)
    }

    /// How many points the ring would have with this written, joining members included.
    fn points_with(&self, write: &Transaction) -> u64 {
        let weight = |entry: &Entry| entry.membership().map_or(0, |membership| u64::from(membership.weight));
        let present = self.roster.members().filter(|(id, _)| !write.records.contains_key(*id));
        let written = write.records.values().map(|record| weight(&Entry::new(record.clone())));
        present.map(|(_, entry)| weight(entry)).chain(written).sum()
    }

    fn remove(&mut self, ids: &BTreeSet<NodeId>) -> Result<Transaction, RemoveError> {
        if !self.is_staying() {
            return Err(RemoveError::NotInRing);
        }
        for id in ids {
            if *id == self.settings.id {
                return Err(RemoveError::Myself { id: id.clone() });
            }
            if !self.roster.is_member(id) {
                return Err(RemoveError::UnknownMember { id: id.clone() });
            }
        }
        let mut write = Transaction::default();
        for id in ids {
            let incarnation = match self.keeps(Rule::RemovalBearsHighest) {
                true => self.roster.incarnation_of(id),
                false => Incarnation::default(),
            };
            self.write(&mut write, id, &Standing::Removed { incarnation });
        }
        Ok(write)
    }

    fn leave(&mut self) -> Result<Transaction, LeaveError> {
        if !self.is_staying() {
            return Err(LeaveError::NotInRing);
        }
        self.identity.before_leave = self.roster.get(&self.settings.id).and_then(Entry::membership).cloned();
        let mut write = Transaction::default();
        let incarnation = self.identity.incarnation().max(self.roster.incarnation_of(&self.settings.id));
        self.write(&mut write, &self.settings.id, &Standing::Removed { incarnation });
        Ok(write)
    }

    /// Joins with a new incarnation, so that writes about the previous one do not apply.
    fn join(&mut self, ring: &RingName) -> Result<Transaction, JoinError> {
        if self.affiliation.ring().is_none() {
            self.identity.observe(self.roster.incarnation_of(&self.settings.id));
            self.mint();
            // It may have drained before it left.
            self.identity.draining = false;
        }
        self.found(ring)
    }

    pub(super) fn found(&mut self, ring: &RingName) -> Result<Transaction, JoinError> {
        if let Some(ring) = self.affiliation.ring() {
            return Err(JoinError::AlreadyIn { ring: ring.clone() });
        }
        let is_fresh = self.affiliation.last_ring() != Some(ring);
        if is_fresh {
            self.identity.forget_ring();
        }
        let affiliation = Some(Affiliation::In(ring.clone()));
        let mut write = Transaction { is_fresh, affiliation, ..Transaction::default() };
        self.write_membership(&mut write);
        Ok(write)
    }

    fn announce(
        &mut self,
        draining: Option<bool>,
        tags: Option<BTreeMap<String, String>>,
    ) -> Result<Transaction, AnnounceError> {
        if !self.is_staying() {
            return Err(AnnounceError::NotInRing);
        }
        if let Some(bytes) = tags.as_ref().map(tag_bytes).filter(|bytes| *bytes > TAG_BYTES_MAX) {
            return Err(AnnounceError::TagsTooLarge { bytes, max: TAG_BYTES_MAX });
        }
        self.identity.draining = draining.unwrap_or(self.identity.draining);
        if let Some(tags) = tags {
            self.identity.tags = tags;
        }
        let mut write = Transaction::default();
        self.write_own(&mut write);
        Ok(write)
    }

    /// Whether this node is in a ring and not about to leave it.
    fn is_staying(&self) -> bool {
        self.affiliation.ring().is_some() && !self.is_leaving
    }

    fn keeps(&self, rule: Rule) -> bool {
        self.settings.rules.keep(rule)
    }
}
