//! Invitations, leaves and removals of this node, and the related notifications.

use netcore::{Address, NodeId};
use serde::{Deserialize, Serialize};

use crate::error::{LeaveError, MeetError, PropagationError};
use crate::event::Event;
use crate::message::{Header, InviteRefusal, Message};
use crate::proto::liveness::Liveness;
use crate::proto::machine::Machine;
use crate::proto::ports::{Action, Now, Operation, Outcome, Reach, Token};
use crate::proto::roster::{Dot, Entry, Fact, Floor, Record};
use crate::proto::rules::Rule;
use crate::proto::writing::Proposal;
use crate::ring_name::RingName;

mod meeting;

pub(crate) use meeting::Meetings;

/// This node's relation to a ring.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Affiliation {
    /// It never was in one. It refuses invitations until it joins.
    #[default]
    Outside,
    /// It is a member.
    In(RingName),
    /// It was removed by another node. It returns when it is invited again, or when it joins.
    Evicted(RingName),
    /// It left voluntarily. It refuses invitations until it joins.
    Left(RingName),
    /// Another live node already had its id. It sends nothing.
    Withdrawn(RingName),
}

impl Affiliation {
    /// The ring it is in.
    #[must_use]
    pub fn ring(&self) -> Option<&RingName> {
        match self {
            Self::In(ring) => Some(ring),
            _ => None,
        }
    }

    /// The ring it is in, or was in last.
    #[must_use]
    pub fn last_ring(&self) -> Option<&RingName> {
        match self {
            Self::Outside => None,
            Self::In(ring) | Self::Evicted(ring) | Self::Left(ring) | Self::Withdrawn(ring) => Some(ring),
        }
    }
}

/// A leave that waits for acknowledgements.
#[derive(Debug)]
pub(crate) struct Leaving {
    pub(crate) token: Token,
    pub(crate) operation: Operation,
}

// Invitations.
impl Machine {
    pub(crate) fn invite(&mut self, id: &NodeId) {
        if let Some(entry) = self.roster.get(id) {
            let record = Box::new(entry.record().clone());
            self.send(id, &Message::Invite(record));
        }
    }

    pub(crate) fn on_invite(&mut self, from: &NodeId, header: &Header, record: Record, now: Now) {
        if record.id != self.settings.id {
            return;
        }
        let refusal = match (&self.affiliation, &header.ring) {
            (_, Some(_)) if header.layout != self.settings.layout => Some(InviteRefusal::Layout),
            (Affiliation::In(mine) | Affiliation::Evicted(mine), Some(theirs)) if mine == theirs => None,
            (Affiliation::In(mine), _) => Some(InviteRefusal::OtherRing { ring: mine.clone() }),
            _ => Some(InviteRefusal::NotInRing),
        };
        if let Some(refusal) = refusal {
            return match self.is_superseded_by(&record) {
                true => self.supersede(&record, from, Some(refusal)),
                false => self.send(from, &Message::InviteRefused(refusal)),
            };
        }
        if self.ring().is_some() && self.turns_away(from, header, &Message::Invite(Box::new(record.clone())))
        {
            return;
        }
        if let Affiliation::Evicted(_) = self.affiliation {
            return match self.is_readmitted_by(&record) {
                true => self.writer.push(Proposal::Accept { record: Box::new(record), from: from.clone() }),
                // The inserter did not know of the removal, which beats its write. Now it learns of it.
                false => self.send_gone(from),
            };
        }
        // A lone founder adopts the weight with which it was inserted, because its own is only a default. It must do so before
        // it announces itself, or its own weight would look like a later write.
        let weight_in = |entry: &Entry| entry.membership().map(|membership| membership.weight);
        if let Some(weight) = weight_in(&Entry::new(record.clone()))
            && self.is_alone()
            && self.roster.get(&self.settings.id).and_then(weight_in) != Some(weight)
        {
            return self.writer.push(Proposal::Adopt { weight, from: from.clone() });
        }
        self.merge_records(from, &[record], now);
        self.pull(from);
    }

    /// Whether the invitation makes this node a member, with all that is known here.
    fn is_readmitted_by(&self, record: &Record) -> bool {
        let trial = self.roster.trial(record).ok().and_then(|(entry, _)| entry);
        trial.is_some_and(|entry| entry.membership().is_some())
    }

    /// Whether this node is outside the ring, and others know a later incarnation of it.
    fn is_superseded_by(&self, record: &Record) -> bool {
        self.ring().is_none()
            && record.own.as_ref().is_some_and(|own| own.incarnation > self.identity.published())
    }

    /// Takes an incarnation above all known ones, and answers once that is stored, because others ignore earlier incarnations.
    /// It does not if the known incarnation has another address, since that may be alive.
    fn supersede(&mut self, record: &Record, to: &NodeId, refusal: Option<InviteRefusal>) {
        if record.own.as_ref().is_some_and(|own| own.address == self.settings.address) {
            self.identity.observe(Entry::new(record.clone()).incarnation());
            self.writer.push(Proposal::Supersede { to: to.clone(), refusal });
        } else if let Some(refusal) = refusal {
            self.send(to, &Message::InviteRefused(refusal));
        }
    }

    /// Answers a member of the ring this node was in: it does not accept the invitation, or is gone.
    pub(crate) fn refuse(&mut self, to: &NodeId, refusal: Option<InviteRefusal>) {
        // An insert that came while it was leaving counts as an invitation, and is refused.
        let is_invited = self.is_member(&self.settings.id).then_some(InviteRefusal::NotInRing);
        match refusal.or(is_invited) {
            Some(refusal) => self.send(to, &Message::InviteRefused(refusal)),
            None => self.send_gone(to),
        }
    }

    pub(crate) fn on_invite_refused(&mut self, from: &NodeId, header: &Header, reason: InviteRefusal) {
        let entry = self.roster.get(from).filter(|_| self.affiliation.ring().is_some());
        // A refusal that was overtaken by a join has an older incarnation than the known one.
        let is_present = |entry: &Entry| entry.own().is_none_or(|own| own.incarnation <= header.incarnation);
        match entry.filter(|entry| entry.membership().is_some()).map(is_present) {
            Some(true) => {
                let incarnation = header.incarnation;
                self.writer.push(Proposal::Uninvite { id: from.clone(), incarnation, reason });
            }
            // Or the node restarted from an older state. It must refuse again with a higher incarnation.
            Some(false) => self.send_own_record(from, header),
            None => {}
        }
    }
}

// Leaving and being removed.
impl Machine {
    /// Dials a removed node until it acknowledges its removal. The members share the work, so each dials less often in a larger
    /// ring.
    pub(crate) fn notify_removed(&mut self, now: Now) {
        if self.meetings.uninformed.is_empty() || !self.keeps(Rule::RemovedIsTold) {
            return;
        }
        let members = self.roster.members().count() as u64;
        if self.random.below(members) > 0 {
            return;
        }
        let uninformed: Vec<_> =
            self.meetings.uninformed.iter().map(|(id, address)| (id.clone(), address.clone())).collect();
        if let Some((id, address)) = self.random.pick(&uninformed).cloned() {
            let dial = self.meetings.begin_notice(&id, now.mono_ms, NOTICE_MS);
            self.out.act(Action::Dial { dial, address, expected: Some(id), within_ms: NOTICE_MS });
        }
    }

    pub(crate) fn send_removal(&mut self, id: &NodeId) {
        if let Some(entry) = self.roster.get(id).filter(|entry| entry.removal().is_some()) {
            let facts = entry.record().facts().collect();
            self.send_rumour(id, facts);
        }
    }

    /// Answers a frame while this node is in no ring. Members of its previous ring learn that it is gone, and other senders are
    /// rejected.
    pub(crate) fn answer_from_outside(&mut self, from: &NodeId, header: &Header, message: &Message) {
        let is_answer = matches!(
            message,
            Message::Gone { .. } | Message::YouAreRemoved { .. } | Message::Goodbye | Message::Known { .. }
        );
        let was_here = header.ring.is_some() && header.ring.as_ref() == self.affiliation.last_ring();
        if is_answer || !self.keeps(Rule::GoneIsAnswered) {
            return;
        }
        if let Message::Rumor { records, facts } = message
            && facts.is_empty()
            && let Some(record) = records.iter().find(|record| record.id == self.settings.id)
        {
            // The sender shows it what is known of it.
            if self.is_superseded_by(record) {
                return self.supersede(record, from, None);
            }
        }
        if was_here {
            return self.refuse(from, None);
        }
        let header = Header { ring: None, ..self.header() };
        self.send_as(from, &header, &Message::Stranger);
    }

    pub(crate) fn send_gone(&mut self, to: &NodeId) {
        let record = self.roster.get(&self.settings.id).map(|entry| Box::new(entry.record().clone()));
        let floor = self.roster.floor(&self.settings.id).map(|floor| Box::new(floor.clone()));
        let known = self.roster.members().filter(|(id, _)| *id != to);
        let known = known.filter_map(|(id, entry)| Some((id.clone(), entry.address()?.clone())));
        let members = self.random.sample(known.collect(), GONE_MEMBERS);
        self.send(to, &Message::Gone { record, floor, members });
    }

    pub(crate) fn on_gone(
        &mut self,
        from: &NodeId,
        record: Option<&Record>,
        floor: Option<&Floor>,
        members: &[(NodeId, Address)],
        now: Now,
    ) {
        if record.is_some_and(|record| record.id != *from) || floor.is_some_and(|floor| floor.id != *from) {
            return;
        }
        if let Some(floor) = floor {
            self.merge_floors(from, std::slice::from_ref(floor), now);
        }
        if let Some(record) = record {
            self.merge_records(from, std::slice::from_ref(record), now);
        }
        self.end_meets_with(from, |address| Err(MeetError::PeerNotInRing { address: address.clone() }));
        self.meetings.uninformed.remove(from);
        if self.is_member(from) {
            // It started from a state older than its return, and does not remember that. It decides whether to stay.
            self.invite(from);
        }
        // Only a node that knows no others meets these members, and only unknown ones. Otherwise two isolated nodes would
        // redirect each other forever.
        if self.others().is_empty() {
            let is_new = |id: &NodeId| self.roster.get(id).is_none() && !self.meetings.is_meeting(id);
            let unknown: Vec<_> =
                members.iter().filter(|(id, _)| is_new(id)).take(GONE_MEETS).cloned().collect();
            for (id, address) in unknown {
                self.start_meet(None, address, Some(id), now);
            }
        }
    }

    pub(crate) fn on_removed(
        &mut self,
        from: &NodeId,
        record: Option<&Record>,
        covered: &[Dot],
        floor: Option<&Floor>,
        now: Now,
    ) {
        if let Some(floor) = floor.filter(|floor| floor.id == self.settings.id) {
            self.merge_floors(from, std::slice::from_ref(floor), now);
        }
        if let Some(record) = record.filter(|record| record.id == self.settings.id) {
            self.merge_records(from, std::slice::from_ref(record), now);
        }
        let own = self.roster.get(&self.settings.id);
        let is_covered = |entry: &Entry| {
            let mut dots = entry.versions().siblings().map(|(dot, _)| dot);
            dots.all(|dot| covered.contains(dot)) || !self.keeps(Rule::RemovalCoversOwn)
        };
        if record.is_none() && own.is_some_and(|own| own.membership().is_some() && is_covered(own)) {
            self.on_own_removal();
        }
    }

    /// Leaves the ring if another node wrote the tombstone of this one.
    pub(crate) fn check_own_membership(&mut self) {
        if self.ring().is_none()
            || self.leaving.is_some()
            || self.writer.is_announcing()
            || self.meetings.probe.is_some()
        {
            return;
        }
        let Some(entry) = self.roster.get(&self.settings.id) else { return self.on_own_removal() };
        if entry.removal().is_some() {
            self.on_own_removal();
        } else if entry.own().is_none() {
            // It was removed and inserted again before it learned of either. Only a newer incarnation is admitted.
            self.identity.observe(entry.incarnation());
            self.writer.push(Proposal::Mint);
        }
    }

    /// Handles this node's removal. It leaves the ring, unless an earlier incarnation was removed and it is configured to
    /// rejoin.
    fn on_own_removal(&mut self) {
        let removal = self.roster.get(&self.settings.id).and_then(Entry::removal);
        let removal = removal.map(|(_, incarnation)| incarnation);
        let floor = self.roster.floor(&self.settings.id).map(|floor| floor.incarnation);
        let is_of_another = removal.max(floor).is_none_or(|removal| self.identity.is_another(removal));
        match self.ring().cloned().filter(|_| self.settings.rejoins && is_of_another) {
            Some(ring) => self.writer.push(Proposal::Rejoin(ring)),
            None => self.evict(),
        }
    }

    fn evict(&mut self) {
        if let Some(ring) = self.ring().cloned() {
            self.identity.observe(self.roster.incarnation_of(&self.settings.id));
            self.leave_ring(Affiliation::Evicted(ring.clone()));
            self.out.emit(Event::Evicted { ring });
        }
    }

    /// This node is in no ring from now on.
    pub(crate) fn leave_ring(&mut self, affiliation: Affiliation) {
        self.affiliation = affiliation;
        self.affiliation_changed();
        if let Some(Leaving { token, .. }) = self.leaving.take() {
            self.spreading.propagation.forget(token);
            self.out.complete(token, Outcome::Leave(Err(LeaveError::NotInRing)));
        }
        self.spreading.rumours.clear();
        self.spreading.leavers.clear();
        self.meetings.forget_removed();
        self.meetings.probe = None;
        // Its own record names the actor no more, so the members may retire that.
        self.identity.leave_actor();
        self.identity.vetoes = false;
        self.writer.cancel_announcements();
        for (token, result) in self.spreading.propagation.abandon() {
            self.out.complete(token, Outcome::Propagated(result));
        }
        self.end_meets();
    }

    /// The tombstone of this node's leave is on disk. It goes to the others, and waits for them unless forced.
    pub(crate) fn on_leave_stored(&mut self, token: Token, force: bool, facts: &[Fact], now: Now) {
        if self.ring().is_none() {
            return self.out.complete(token, Outcome::Leave(Err(LeaveError::NotInRing)));
        }
        // They wait for an acknowledgement that may never be sent.
        for id in std::mem::take(&mut self.spreading.leavers).into_keys() {
            self.send_gone(&id);
            self.links.touch(id);
        }
        let others = self.others();
        let operation = self.spreading.propagation.begin(facts.to_vec());
        if force || (others.is_empty() && self.meetings.greeted().is_empty()) {
            for to in self.random.choose(self.links.partners(), LEAVE_ACKNOWLEDGED_BY) {
                self.send_rumour(&to, facts.to_vec());
            }
            return self.leave_done(token, operation);
        }
        let reach = self.leave_reach();
        self.spreading.propagation.wait(token, operation, reach, now.mono_ms + self.settings.leave_ms);
        self.leaving = Some(Leaving { token, operation });
    }

    /// Members that are down or have left meanwhile cannot answer. One answer is still required, or no member would learn of the leave.
    pub(crate) fn leave_reach(&self) -> Reach {
        let reachable = self.others().iter().filter(|id| self.liveness.of(id) != Liveness::Down).count();
        Reach::Members(reachable.clamp(1, LEAVE_ACKNOWLEDGED_BY))
    }

    pub(crate) fn on_leave_acknowledged(&mut self, result: &Result<(), PropagationError>) {
        let Some(Leaving { token, operation }) = self.leaving.take() else { return };
        match result {
            Ok(()) => self.leave_done(token, operation),
            &Err(PropagationError::Deadline { acknowledged, needed }) => {
                let error = LeaveError::NotAcknowledged { acknowledged, needed };
                self.writer.push(Proposal::Return(token, error));
            }
            Err(_) => self.out.complete(token, Outcome::Leave(Err(LeaveError::NotInRing))),
        }
    }

    fn leave_done(&mut self, token: Token, operation: Operation) {
        if let Some(ring) = self.ring().cloned() {
            self.leave_ring(Affiliation::Left(ring));
            self.out.emit(Event::Left { id: self.settings.id.clone() });
            self.out.complete(token, Outcome::Leave(Ok(operation)));
        }
    }
}

/// Members that have to acknowledge a leave.
const LEAVE_ACKNOWLEDGED_BY: usize = 3;

/// Members that a node outside names to one that did not know that it is gone.
const GONE_MEMBERS: usize = 16;

/// How many of these the receiver meets.
const GONE_MEETS: usize = 3;

/// How long a dial to a removed node may take.
const NOTICE_MS: u64 = 1_000;
