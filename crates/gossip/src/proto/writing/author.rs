//! The content of local writes. It is computed from the roster when the write's turn comes.

use std::collections::{BTreeMap, BTreeSet};

use netcore::{Incarnation, NodeId};

use super::Identity;
use super::identity::Attributes;
use crate::error::{LeaveError, Unavailable};
use crate::message::InviteRefusal;
use crate::proto::liveness::Mark;
use crate::proto::membership::Affiliation;
use crate::proto::ports::{Command, Now, Operation, Outcome, Token};
use crate::proto::random::Random;
use crate::proto::roster::{Entry, Membership, OwnRecord, Record, Roster, Standing, Version};
use crate::proto::settings::Settings;
use crate::ring_name::RingName;

/// A local write that waits for its turn.
#[derive(Debug, Clone)]
pub(crate) enum Proposal {
    /// Of a command. If it cannot be stored, the caller gets the error.
    Operation(Token, Command),
    /// Found the ring that the configuration names, at the first start.
    Found(RingName),
    /// Return into the ring that this node left, or that removed an earlier run of it.
    Rejoin(RingName),
    /// Write the own record of this incarnation.
    Announce,
    /// Write the own record of a new incarnation.
    Mint,
    /// Take back a leave that too few members acknowledged.
    Return(Token, LeaveError),
    /// Return into the ring that removed this node and invites it again.
    Accept { record: Box<Record>, from: NodeId },
    /// Merge the versions that several incarnations of this node wrote.
    Gather,
    /// Write the zone that this node was started with.
    Move,
    /// Take the weight this node was inserted with, and only then ask the inserter for the ring.
    Adopt { weight: u32, from: NodeId },
    /// Take an incarnation above all known ones while outside the ring. Then refuse the invitation, or report that this node is
    /// gone.
    Supersede { to: NodeId, refusal: Option<InviteRefusal> },
    /// Remove a node that refused its invitation.
    Uninvite { id: NodeId, incarnation: Incarnation, reason: InviteRefusal },
}

impl Proposal {
    /// Whether both are the same upkeep, so that one of them is enough.
    pub(crate) fn is_same_upkeep(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Announce, Self::Announce)
            | (Self::Mint, Self::Mint)
            | (Self::Gather, Self::Gather)
            | (Self::Move, Self::Move)
            | (Self::Accept { .. }, Self::Accept { .. })
            | (Self::Rejoin(_), Self::Rejoin(_))
            | (Self::Adopt { .. }, Self::Adopt { .. })
            | (Self::Supersede { .. }, Self::Supersede { .. }) => true,
            (Self::Uninvite { id, .. }, Self::Uninvite { id: other, .. }) => id == other,
            _ => false,
        }
    }
}

/// The atomic change that a write applies once it is stored.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) records: BTreeMap<NodeId, Record>,
    pub(crate) affiliation: Option<Affiliation>,
    /// Whether it starts from an empty roster, because the ring is another one.
    pub(crate) is_fresh: bool,
    pub(crate) on_commit: OnCommit,
    /// The attributes to restore if the write fails.
    pub(crate) undo: Attributes,
}

impl Transaction {
    /// Whether only a member writes this.
    pub(crate) fn is_of_member(&self) -> bool {
        self.affiliation.is_none() && !matches!(self.on_commit, OnCommit::Refuse(..))
    }
}

/// What follows once a write is on disk.
#[derive(Debug, Default)]
pub(crate) enum OnCommit {
    #[default]
    Nothing,
    Complete(Token, fn(Result<Operation, Unavailable>) -> Outcome),
    Removed {
        token: Token,
        ids: BTreeSet<NodeId>,
        force: bool,
    },
    Leave {
        token: Token,
        force: bool,
    },
    Returned(Token, LeaveError),
    Pull(NodeId),
    Uninvited(NodeId, InviteRefusal),
    Refuse(NodeId, Option<InviteRefusal>),
}

/// What becomes of a proposal.
#[derive(Debug)]
pub(crate) enum Decision {
    /// This is written. If that fails, the proposal, if any, is tried again.
    Write(Transaction, Option<Proposal>),
    /// The command cannot be executed.
    Reject(Token, Outcome),
    /// There is nothing to write any more.
    Drop,
}

/// Turns proposals into transactions. It reads the state of the node, and uses up events, stamps and incarnations.
#[derive(Debug)]
pub(crate) struct Author<'a> {
    pub(super) settings: &'a Settings,
    pub(super) affiliation: &'a Affiliation,
    pub(super) roster: &'a Roster,
    pub(super) identity: &'a mut Identity,
    pub(super) random: &'a mut Random,
    /// Whether this node is leaving.
    pub(super) is_leaving: bool,
    pub(super) now: Now,
}

impl Author<'_> {
    pub(crate) fn decide(&mut self, proposal: Proposal) -> Decision {
        let undo = self.identity.attributes();
        let (write, again) = match proposal {
            Proposal::Operation(token, command) => match self.operation(token, command) {
                Ok(write) => (Some(write), None),
                Err(outcome) => return Decision::Reject(token, outcome),
            },
            Proposal::Found(ref ring) => (self.found(ring).ok(), Some(proposal)),
            // The incarnation is there, only its record is missing.
            Proposal::Mint => (self.upkeep(proposal), Some(Proposal::Announce)),
            proposal => (self.upkeep(proposal.clone()), Some(proposal)),
        };
        let Some(mut write) = write else { return Decision::Drop };
        self.name_actor(&mut write);
        Decision::Write(Transaction { undo, ..write }, again)
    }

    /// The writes that no command asked for.
    fn upkeep(&mut self, proposal: Proposal) -> Option<Transaction> {
        let local = self.settings.id.clone();
        let mut write = Transaction::default();
        let is_of_member =
            !matches!(proposal, Proposal::Accept { .. } | Proposal::Supersede { .. } | Proposal::Rejoin(_));
        if is_of_member && self.affiliation.ring().is_none() {
            return None;
        }
        match proposal {
            Proposal::Announce => self.write_own(&mut write),
            Proposal::Mint => {
                // A new incarnation ends all sessions. Another write may already have created one since this was proposed.
                self.mint_if_superseded();
                self.write_own(&mut write);
            }
            Proposal::Rejoin(ring) => {
                self.identity.observe(self.roster.incarnation_of(&local));
                self.mint_if_superseded();
                write.affiliation = Some(Affiliation::In(ring));
                self.write_membership(&mut write);
            }
            Proposal::Return(token, error) => {
                self.mint();
                match self.identity.before_leave.clone() {
                    Some(before) => self.write_membership_as(&mut write, before.weight, before.zone),
                    None => self.write_membership(&mut write),
                }
                write.on_commit = OnCommit::Returned(token, error);
            }
            Proposal::Accept { record, from } => {
                let Affiliation::Evicted(ring) = self.affiliation else { return None };
                let (entry, _) = self.roster.trial(&record).ok()?;
                let entry = entry?;
                // An invitation from before the removal changes nothing.
                let membership = entry.membership()?;
                self.identity.observe(membership.incarnation);
                write.affiliation = Some(Affiliation::In(ring.clone()));
                write.records.insert(local, Record { own: None, ..entry.record().clone() });
                write.on_commit = OnCommit::Pull(from);
                self.mint();
                self.write_own(&mut write);
            }
            Proposal::Supersede { to, refusal } => {
                if self.affiliation.ring().is_some() {
                    return None;
                }
                self.mint_if_superseded();
                write.on_commit = OnCommit::Refuse(to, refusal);
            }
            Proposal::Gather => {
                let chosen = self.roster.concurrent_own_writes(&local)?;
                let by = local.clone();
                let is_gathered = |version: &Version| version.by == by || *version == chosen;
                self.write_over(&mut write, &local, &chosen.standing, is_gathered);
            }
            Proposal::Adopt { weight, from } => {
                let membership = self.roster.get(&local)?.membership()?;
                if membership.weight == weight {
                    return None;
                }
                let standing = Standing::Member(Membership { weight, ..membership.clone() });
                self.write(&mut write, &local, &standing);
                write.on_commit = OnCommit::Pull(from);
            }
            Proposal::Move => {
                let membership = self.roster.get(&local)?.membership()?;
                let zone = self.settings.zone.clone();
                let standing = Standing::Member(Membership { zone, ..membership.clone() });
                self.write(&mut write, &local, &standing);
            }
            Proposal::Uninvite { id, incarnation: refused, reason } => {
                let entry = self.roster.get(&id).filter(|entry| entry.membership().is_some())?;
                if entry.own().is_some_and(|own| own.incarnation > refused) {
                    return None;
                }
                let incarnation = self.roster.incarnation_of(&id);
                self.write(&mut write, &id, &Standing::Removed { incarnation });
                write.on_commit = OnCommit::Uninvited(id, reason);
            }
            Proposal::Operation(..) | Proposal::Found(_) => return None,
        }
        Some(write)
    }

    pub(super) fn mint(&mut self) {
        self.identity.mint(self.now.wall_ms, self.random);
    }

    /// Takes an incarnation above all known ones, unless the current one already is.
    fn mint_if_superseded(&mut self) {
        if self.identity.is_superseded() {
            self.mint();
        }
    }
}

// Records.
impl Author<'_> {
    /// Writes this node into the roster, under its present incarnation, and its own record.
    pub(super) fn write_membership(&mut self, write: &mut Transaction) {
        self.write_membership_as(write, self.settings.weight, self.settings.zone.clone());
    }

    fn write_membership_as(&mut self, write: &mut Transaction, weight: u32, zone: Option<Box<str>>) {
        let membership = Membership {
            incarnation: self.identity.incarnation(),
            weight,
            address: self.settings.address.clone(),
            zone,
        };
        self.write(write, &self.settings.id, &Standing::Member(membership));
        self.write_own(write);
    }

    /// Writes the roster record of a node, replacing every version there is.
    pub(super) fn write(&mut self, write: &mut Transaction, id: &NodeId, standing: &Standing) {
        self.write_over(write, id, standing, |_| true);
    }

    /// The same, replacing only these versions.
    fn write_over(
        &mut self,
        write: &mut Transaction,
        id: &NodeId,
        standing: &Standing,
        replaces: impl Fn(&Version) -> bool,
    ) {
        let empty = Roster::default();
        for _ in 0..ACTORS_TRIED {
            let version = Version {
                standing: standing.clone(),
                stamp: self.identity.stamps.tick(self.now.wall_ms),
                by: self.settings.id.clone(),
                extension: self.settings.extension.clone(),
            };
            let dot = self.identity.next_dot(self.random);
            let roster = if write.is_fresh { &empty } else { self.roster };
            if let Some(record) = roster.written(id, dot, version, &replaces) {
                write.records.insert(id.clone(), record);
                return;
            }
            // A peer claims to have seen this event before it happened. A fresh actor has no history.
            self.identity.leave_actor();
        }
    }

    /// Writes the actor into the own record before any of its writes are published.
    fn name_actor(&mut self, write: &mut Transaction) {
        let is_out = matches!(write.on_commit, OnCommit::Leave { .. } | OnCommit::Refuse(..));
        let known = self.roster.get(&self.settings.id).map(Entry::record);
        let own = write.records.get(&self.settings.id).or(known).and_then(|record| record.own.as_ref());
        if !is_out && own.is_some_and(|own| own.actor != self.identity.actor()) {
            self.write_own(write);
        }
    }

    /// Writes the own record of this node.
    pub(super) fn write_own(&mut self, write: &mut Transaction) {
        let local = &self.settings.id;
        let known = self.roster.get(local).map(Entry::record);
        let Some(record) = write.records.get(local).or(known) else { return };
        let own = OwnRecord {
            incarnation: self.identity.incarnation(),
            version: self.identity.next_own_version(),
            address: self.settings.address.clone(),
            protocols: self.settings.protocols,
            draining: self.identity.draining,
            tags: self.identity.tags.clone(),
            actor: self.identity.actor(),
            ended: self.identity.ended().to_vec(),
            extension: match self.identity.vetoes {
                true => Mark::Veto.before(&self.settings.extension),
                false => self.settings.extension.clone(),
            },
        };
        let record = Record { own: Some(own), ..record.clone() };
        write.records.insert(record.id.clone(), record);
    }
}

/// Actors tried for one write. A random one that is taken already does not happen twice.
const ACTORS_TRIED: usize = 4;
