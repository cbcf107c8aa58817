//! Incoming frames: the sender is classified, and the message is dispatched.

use netcore::NodeId;

use crate::event::Event;
use crate::message::{Frame, FrameError, Header, Message};
use crate::proto::liveness::Input as Observed;
use crate::proto::machine::Machine;
use crate::proto::membership::Affiliation;
use crate::proto::ports::Now;
use crate::proto::roster::{Entry, Record, Roster};
use crate::proto::rules::Rule;

/// The sender's standing, which determines whether its records are merged.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// It is a member, according to the local record merged with the frame's.
    Member,
    /// It left the ring itself: only its own record and the leaves of others are merged.
    Leaver,
    /// It was a member once: nothing is merged.
    Removed,
    /// Its record names an event that was not seen here: it is asked first.
    Unknown,
}

impl Verdict {
    fn of(roster: &Roster, from: &NodeId, header: &Header, message: &Message) -> Self {
        let keeps = |rule| roster.rules.keep(rule);
        let here = roster.get(from);
        let is_news = |record: &&Record| record.versions.siblings().any(|(dot, _)| !roster.has_seen_dot(dot));
        let brought = message.records().iter().find(|record| record.id == *from).filter(is_news);
        let tried = brought.filter(|_| keeps(Rule::BroughtIsTried));
        let trial = tried.and_then(|brought| roster.trial(brought).ok()?.0);
        let entry = trial.as_ref().or(here);
        let is_past =
            |dot| here.is_some_and(|here| here.versions().contains(dot)) || roster.has_seen_dot(dot);
        let was_here = here.is_some() || !header.own.is_empty();
        if !keeps(Rule::RemovedBringsNothing) || entry.is_some_and(|entry| entry.membership().is_some()) {
            Self::Member
        } else if entry.is_some_and(Entry::has_left) && matches!(message, Message::Rumor { .. }) {
            Self::Leaver
        } else if brought.is_some() || was_here && header.own.iter().all(is_past) {
            Self::Removed
        } else if keeps(Rule::UnknownIsPulled) {
            Self::Unknown
        } else {
            Self::Removed
        }
    }
}

impl Machine {
    pub(crate) fn on_frame(&mut self, from: &NodeId, bytes: &[u8], now: Now) {
        let (Frame { header, message }, trailer) = match Frame::decode_within(self.settings.protocols, bytes)
        {
            Ok(decoded) => decoded,
            Err(error) => {
                self.out.stats.bad_frames += 1;
                return self.out.emit(Event::BadFrame { id: from.clone(), error });
            }
        };
        let capacity = &mut self.spreading.capacity;
        if !capacity.admits(&message, bytes.len(), &self.roster, &self.settings, now) {
            self.out.stats.crowded_frames += 1;
            return self.out.emit(Event::BadFrame { id: from.clone(), error: FrameError::NoRoom });
        }
        match message {
            _ if *from == self.settings.id || matches!(self.affiliation, Affiliation::Withdrawn(_)) => {}
            Message::Stranger => self.on_stranger(from, &header),
            Message::Invite(record) => self.on_invite(from, &header, *record, now),
            Message::InviteRefused(reason) => self.on_invite_refused(from, &header, reason),
            message if self.ring().is_none() => self.answer_from_outside(from, &header, &message),
            message if self.is_foreign(from, &header) => {
                self.out.stats.foreign_frames += 1;
                if !matches!(message, Message::Gone { .. } | Message::YouAreRemoved { .. }) {
                    self.send(from, &Message::Stranger);
                }
            }
            Message::Gone { record, floor, members } => {
                self.on_gone(from, record.as_deref(), floor.as_deref(), &members, now);
            }
            Message::YouAreRemoved { record, covered, floor } => {
                self.on_removed(from, record.as_deref(), &covered, floor.as_deref(), now);
            }
            Message::Goodbye if self.is_of_earlier_run(from, &header) || !self.is_member(from) => {}
            Message::Goodbye => {
                self.links.set_down(from);
                self.place(from);
                self.liveness.observe(Observed::Goodbye { id: from.clone() }, now);
                self.out.emit(Event::Goodbye { id: from.clone() });
            }
            message => {
                self.on_message(from, &header, message, now);
                self.on_trailer(from, trailer, now);
            }
        }
    }

    /// Whether a later incarnation of the sender is known.
    fn is_of_earlier_run(&self, from: &NodeId, header: &Header) -> bool {
        let known = self.roster.get(from).and_then(Entry::own);
        known.is_some_and(|own| own.incarnation > header.incarnation)
    }

    /// Whether the frame has a different ring or layout. If so, emits an event.
    fn is_foreign(&mut self, from: &NodeId, header: &Header) -> bool {
        if header.ring.as_ref() != self.ring() {
            self.out.emit(Event::ForeignRing { id: from.clone(), ring: header.ring.clone() });
            true
        } else if header.layout != self.settings.layout {
            self.out.emit(Event::ConfigMismatch { id: from.clone() });
            true
        } else {
            false
        }
    }

    /// A frame of this ring, whose sender has to be judged.
    fn on_message(&mut self, from: &NodeId, header: &Header, message: Message, now: Now) {
        self.send_own_record(from, header);
        match (Verdict::of(&self.roster, from, header, &message), message) {
            (Verdict::Removed, _) => self.send_removed(from, header),
            (Verdict::Leaver, Message::Rumor { mut records, mut facts }) => {
                let is_leave = |record: &Record| matches!(self.roster.trial(record), Ok((Some(entry), _)) if entry.has_left());
                records.retain(|record| record.id == *from || is_leave(record));
                facts.retain(|fact| fact.id == *from);
                self.on_leaver(from, &records, facts, now);
            }
            (_, Message::Digest(digest)) => self.on_digest(from, &digest),
            (verdict, Message::Liveness(signal)) => {
                if verdict != Verdict::Member {
                    self.pull_in_return(from);
                }
                self.liveness.observe(Observed::Signal { from: from.clone(), signal }, now);
            }
            (Verdict::Unknown | Verdict::Leaver, _) => self.pull_in_return(from),
            (Verdict::Member, message) => self.on_trusted(from, message, now),
        }
    }

    /// Whether the frame's sender was removed. If so, notifies it.
    pub(crate) fn turns_away(&mut self, from: &NodeId, header: &Header, message: &Message) -> bool {
        let is_removed = Verdict::of(&self.roster, from, header, message) == Verdict::Removed;
        if is_removed {
            self.send_removed(from, header);
        }
        is_removed
    }

    fn send_removed(&mut self, from: &NodeId, header: &Header) {
        self.out.stats.refused_frames += 1;
        let record = self.roster.get(from).map(|entry| Box::new(entry.record().clone()));
        let floor = self.roster.floor(from).map(|floor| Box::new(floor.clone()));
        self.send(from, &Message::YouAreRemoved { record, covered: header.own.clone(), floor });
    }

    fn on_trusted(&mut self, from: &NodeId, message: Message, now: Now) {
        match message {
            Message::SyncHash(theirs) => self.on_hash(from, theirs, now),
            Message::Delta(delta) => self.on_delta(from, delta, now),
            Message::Snapshot(snapshot) => self.on_snapshot(from, snapshot, now),
            Message::Rumor { records, facts } => self.on_rumour(from, &records, facts, now),
            Message::Known { learned, already } => {
                learned.iter().for_each(|fact| self.spreading.rumours.acknowledged(fact, from, false));
                already.iter().for_each(|fact| self.spreading.rumours.acknowledged(fact, from, true));
                if learned.iter().chain(&already).any(|fact| fact.id == *from) {
                    self.meetings.uninformed.remove(from);
                }
                self.spreading.propagation.acknowledged(from, &learned);
                self.spreading.propagation.acknowledged(from, &already);
            }
            Message::Meet(snapshot) => {
                self.on_snapshot(from, snapshot, now);
                let answer = self.snapshot();
                self.send(from, &Message::MeetAck(answer));
            }
            Message::MeetAck(snapshot) => {
                self.on_snapshot(from, snapshot, now);
                self.end_meets_with(from, |_| Ok(()));
            }
            Message::Stored { state, members } => self.on_acknowledged(from, state, &members),
            // Answered before the sender was judged.
            Message::Digest(_)
            | Message::Invite(_)
            | Message::InviteRefused(_)
            | Message::YouAreRemoved { .. }
            | Message::Gone { .. }
            | Message::Goodbye
            | Message::Liveness(_)
            | Message::Stranger => {}
        }
    }

    /// Sends a node its own record, if that has a later incarnation than the frame.
    pub(crate) fn send_own_record(&mut self, from: &NodeId, header: &Header) {
        if self.is_of_earlier_run(from, header) {
            let record = self.roster.get(from).map(|entry| entry.record().clone());
            self.send(from, &Message::Rumor { records: record.into_iter().collect(), facts: Vec::new() });
        }
    }
}
