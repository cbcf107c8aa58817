//! The machine's use of its failure detector: it supplies the members, relays the messages, and applies the removal policy.

use std::collections::BTreeSet;
use std::time::Duration;

use netcore::{Incarnation, NodeId};

use super::swim::REPORTS_TAKEN_MAX;
use super::{FailureDetector, Input, Liveness, Mark, Outages, Output, Signal, Talk};
use crate::event::{Cause, Event};
use crate::message::{Message, Trailer};
use crate::proto::machine::Machine;
use crate::proto::ports::{Action, Command, Now, Token};
use crate::proto::roster::{Entry, OwnRecord, Record};
use crate::proto::settings::Settings;
use crate::proto::writing::Proposal;

/// The failure detector with the outages it has seen.
#[derive(Debug)]
pub(crate) struct Watch {
    detector: Box<dyn FailureDetector>,
    /// The local incarnation that the detector represents.
    local: Option<Incarnation>,
    pub(crate) outages: Outages,
}

impl Watch {
    pub(crate) fn new(settings: &Settings, seed: u64) -> Self {
        let detector = settings.detector.make(settings.id.clone(), seed ^ DETECTOR_SEED);
        Self { detector, local: None, outages: Outages::default() }
    }

    pub(crate) fn observe(&mut self, input: Input, now: Now) {
        self.detector.handle(input, now.mono_ms);
    }

    /// Runs the detector's timers. Returns whether any was due.
    pub(crate) fn wake(&mut self, now: Now) -> bool {
        let is_due = self.deadline_ms().is_some_and(|due| now.mono_ms >= due);
        if is_due {
            self.detector.wake(now.mono_ms);
        }
        is_due
    }

    pub(crate) fn deadline_ms(&self) -> Option<u64> {
        self.detector.deadline_ms()
    }

    /// What the detector thinks of a member.
    pub(crate) fn of(&self, id: &NodeId) -> Liveness {
        self.detector.liveness(id)
    }
}

impl Machine {
    /// Has the detector watch the node if it is a member that was heard from, and forget it if it is not.
    pub(crate) fn watch(&mut self, id: &NodeId, now: Now) {
        if *id == self.settings.id {
            return;
        }
        let in_ring = self.affiliation.ring().is_some();
        let run = self.roster.get(id).filter(|_| in_ring).and_then(Entry::own).map(|own| own.incarnation);
        match run {
            Some(incarnation) => {
                self.liveness.observe(Input::Member { id: id.clone(), incarnation }, now);
                if self.liveness.of(id) != Liveness::Down {
                    // A later incarnation is alive, regardless of the previous one's state.
                    self.liveness.outages.came_back(id);
                }
                self.read_marks(id);
                if self.links.is_up(id) {
                    self.liveness.outages.met(id);
                    self.liveness.observe(Input::Up { id: id.clone() }, now);
                }
            }
            None => {
                self.liveness.observe(Input::Gone { id: id.clone() }, now);
                self.liveness.outages.gone(id);
                if self.roster.get(id).and_then(Entry::removal).is_some_and(|(by, _)| by != id) {
                    self.liveness.outages.removed(id, now.mono_ms);
                }
            }
        }
    }

    /// The down members that the receiver of a message may hear of for the first time. A node that has restarted with a complete
    /// roster gets only a digest.
    pub(crate) fn trailer_of(&self, message: &Message) -> Trailer {
        let mut down = match message {
            Message::Digest(_)
            | Message::Delta(_)
            | Message::Snapshot(_)
            | Message::Meet(_)
            | Message::MeetAck(_) => self.liveness.detector.down_reports(),
            Message::Rumor { records, .. } => {
                let carried: BTreeSet<_> = records.iter().map(|record| &record.id).collect();
                let mut down = self.liveness.detector.down_reports();
                down.retain(|report| carried.contains(&report.id));
                down
            }
            _ => Vec::new(),
        };
        down.truncate(REPORTS_TAKEN_MAX);
        Trailer { down }
    }

    /// Adopts the reports on members that this node has never had a session with, before it publishes the view that has them. It has
    /// its own evidence about the others, which a member from the other side of a partition would report all at once.
    pub(crate) fn on_trailer(&mut self, from: &NodeId, Trailer { mut down }: Trailer, now: Now) {
        if down.is_empty() || !self.is_member(from) {
            return;
        }
        // The detector ignores reports on members that it does not watch yet.
        self.update_links(now);
        down.retain(|report| report.id != self.settings.id && !self.liveness.outages.has_met(&report.id));
        if !down.is_empty() {
            let signal = Signal { talk: Talk::Tell, news: down };
            self.liveness.observe(Input::Signal { from: from.clone(), signal }, now);
        }
    }

    /// Executes the detector's outputs. Returns the member that it probed first.
    pub(crate) fn follow_detector(&mut self, now: Now) -> Option<NodeId> {
        let mut probed = None;
        let incarnation = self.identity.published();
        if self.liveness.local != Some(incarnation) {
            self.liveness.local = Some(incarnation);
            self.liveness.observe(Input::Local { incarnation }, now);
        }
        while let Some(output) = self.liveness.detector.poll() {
            match output {
                Output::Send { to, signal } => {
                    let is_probe = matches!(signal.talk, Talk::Ping { .. });
                    self.send(&to, &Message::Liveness(signal));
                    probed = probed.or(is_probe.then_some(to));
                }
                Output::Changed { id, was, now } => self.liveness_changed(id, was, now),
                Output::Unheard { id } => self.out.act(Action::Doubt { id }),
            }
        }
        if self.affiliation.ring().is_none() {
            self.liveness.outages.clear();
        }
        if let Some(crossing) = self.liveness.outages.crossing() {
            let (reachable, members) = (crossing.reachable, crossing.members);
            self.out.emit(match crossing.into_minority {
                true => Event::MinorityPartition { reachable, members },
                false => Event::MajorityReachable { reachable, members },
            });
        }
        probed
    }

    fn liveness_changed(&mut self, id: NodeId, was: Liveness, now: Liveness) {
        let Some(entry) = self.roster.get(&id) else { return };
        let (address, run) = (entry.address().cloned(), entry.own().map(|own| own.incarnation));
        if was == Liveness::Down {
            self.liveness.outages.came_back(&id);
        }
        self.read_marks(&id);
        self.out.changed.get_or_insert(Cause::Local);
        match (now, address, run) {
            (Liveness::Suspect, ..) => self.out.emit(Event::Suspect { id }),
            (Liveness::Down, ..) => {
                let members: Vec<_> = self.roster.joined().cloned().collect();
                self.liveness.outages.went_down(&id, members.into_iter());
                if !self.liveness.detector.has_stopped(&id) {
                    self.out.act(Action::Doubt { id: id.clone() });
                }
                self.out.emit(Event::Down { id });
            }
            (Liveness::Alive, Some(address), Some(incarnation)) if was == Liveness::Down => {
                self.out.emit(Event::MemberUp { id, address, incarnation });
            }
            (Liveness::Alive, ..) => self.out.emit(Event::Trusted { id }),
        }
    }

    /// Records a member's stop and veto. Draining is not a stop: that member may be running on the other side of a partition.
    fn read_marks(&mut self, id: &NodeId) {
        let Some(own) = self.roster.get(id).and_then(Entry::own) else { return };
        let has_stopped = Mark::Stopped.is_on(own) || self.liveness.detector.has_stopped(id);
        self.liveness.outages.set_stopped(id, has_stopped);
        self.liveness.outages.set_veto(id, Mark::Veto.is_on(own));
    }

    /// Sends the last own record of this incarnation. It need not be stored, because the next start has a higher incarnation.
    pub(crate) fn publish_stop(&mut self) {
        let Some(entry) = self.roster.get(&self.settings.id).filter(|_| self.ring().is_some()) else {
            return;
        };
        let Some(own) = entry.own().filter(|own| own.incarnation == self.identity.incarnation()) else {
            return;
        };
        let own = OwnRecord {
            version: self.identity.next_own_version(),
            extension: Mark::Stopped.before(&self.settings.extension),
            ..own.clone()
        };
        let record = Record { own: Some(own), ..entry.record().clone() };
        let rumour = Message::Rumor { records: vec![record], facts: Vec::new() };
        for member in self.links.partners().to_vec() {
            self.send(&member, &rumour);
        }
    }

    /// Publishes or withdraws this node's veto.
    fn update_veto(&mut self) {
        let vetoes = self.liveness.outages.must_veto();
        if vetoes != self.identity.vetoes && self.leaving.is_none() && self.stopping.is_none() {
            self.identity.vetoes = vetoes;
            self.writer.push(Proposal::Announce);
        }
    }

    /// Whether a down member has said goodbye, or was about to stop. Either protects it from removal.
    fn has_stopped(&self, id: &NodeId) -> bool {
        let is_draining = self.roster.get(id).and_then(Entry::own).is_some_and(|own| own.draining);
        is_draining || self.liveness.detector.has_stopped(id)
    }

    /// Asks the policy, while there is a reason to.
    pub(crate) fn consider_removals(&mut self, now: Now) {
        let settled_ms = self.liveness.detector.settled_ms(self.roster.joined().count());
        self.liveness.outages.count(
            now.mono_ms,
            self.settings.sync_ms.saturating_mul(3).max(GAP_MS),
            settled_ms,
        );
        self.update_veto();
        if self.liveness.outages.is_vetoed() {
            return;
        }
        if self.liveness.outages.is_over() || !self.writer.is_idle() || self.stopping.is_some() {
            return;
        }
        let heard: Vec<_> = self.roster.joined().cloned().collect();
        let is_before = |id: &&NodeId| **id < self.settings.id && self.liveness.of(id) != Liveness::Down;
        let rank = heard.iter().filter(is_before).count();
        self.liveness.outages.heard(heard.into_iter());
        let settled = Duration::from_millis(settled_ms);
        let outage = self.liveness.outages.outage(rank, |id| self.has_stopped(id), settled);
        let mut ids = self.settings.removal.remove(&outage);
        ids.retain(|id| self.liveness.of(id) == Liveness::Down && self.is_member(id));
        if !ids.is_empty() {
            tracing::warn!(
                ?ids,
                reachable = outage.reachable,
                members = outage.members,
                "removing members that are down"
            );
            self.writer.push(Proposal::Operation(Token::NOBODY, Command::Remove { ids, force: false }));
        }
    }
}

/// Members are checked about once a second, so a longer gap means that this node was paused.
const GAP_MS: u64 = 10_000;

/// Separates the detector's random sequence from the machine's.
const DETECTOR_SEED: u64 = 0x11fe_6a2d_57a3_e955;
