//! The membership of one node as a pure state machine: events and the time in, actions and a deadline out.

use netcore::NodeId;

use crate::error::{MeetError, PropagationError, StartError, Unavailable};
use crate::message::{Frame, Header, Message};
use crate::proto::forgetting::Forgetting;
use crate::proto::links::{LinkChange, Links};
use crate::proto::liveness::{Input as Observed, Watch};
use crate::proto::membership::{Affiliation, Leaving, Meetings};
use crate::proto::ports::{Action, Command, Input, Now, Outbox, Outcome, Token};
use crate::proto::random::Random;
use crate::proto::roster::{Entry, Protocols, Roster};
use crate::proto::settings::Settings;
use crate::proto::spreading::Spreading;
use crate::proto::writing::{Identity, Image, Proposal, Writer};

/// The membership of one node.
///
/// It has no clock, disk, network or randomness of its own. Its driver calls [`handle`](Self::handle) for each event, and
/// [`wake`](Self::wake) at [`deadline_ms`](Self::deadline_ms). After each call, the driver executes all actions from
/// [`poll_action`](Self::poll_action) in order.
///
/// Each field owns the state of one concern. This type's methods handle events that affect several.
#[derive(Debug)]
pub struct Machine {
    pub(crate) settings: Settings,
    pub(crate) affiliation: Affiliation,
    pub(crate) identity: Identity,
    pub(crate) roster: Roster,
    pub(crate) links: Links,
    pub(crate) writer: Writer,
    pub(crate) spreading: Spreading,
    pub(crate) meetings: Meetings,
    pub(crate) leaving: Option<Leaving>,
    pub(crate) forgetting: Forgetting,
    pub(crate) liveness: Watch,
    pub(crate) random: Random,
    pub(crate) out: Outbox,
    /// The callers that wait for the pending stop.
    pub(crate) stopping: Option<Token>,
    pub(crate) stopped: bool,
}

// The life of a node.
impl Machine {
    /// The machine of a node that starts now, with the state it stored before, if any. `seed` must be unpredictable and
    /// different at every boot: actors are drawn from it.
    ///
    /// # Errors
    ///
    /// [`StartError::OtherNode`] or [`StartError::OtherRing`] if the state is not this node's or ring's.
    pub fn new(settings: Settings, state: Option<Image>, seed: u64, now: Now) -> Result<Self, StartError> {
        let mut random = Random::new(seed);
        let first_sync_ms = now.mono_ms + random.below(settings.sync_ms);
        let stored = state.as_ref().map(|image| image.incarnation);
        let mut machine = Self {
            affiliation: Affiliation::Outside,
            identity: Identity::boot(stored, settings.tags.clone(), now.wall_ms, &mut random),
            roster: Roster::new(settings.rules),
            links: Links::default(),
            writer: Writer::default(),
            spreading: Spreading::new(first_sync_ms),
            meetings: Meetings::default(),
            leaving: None,
            forgetting: Forgetting::default(),
            liveness: Watch::new(&settings, seed),
            random,
            out: Outbox::default(),
            stopping: None,
            stopped: false,
            settings,
        };
        match state {
            Some(image) => machine.resume(image, now)?,
            None => {
                if let Some(ring) = machine.settings.ring.clone() {
                    machine.writer.push(Proposal::Found(ring));
                }
            }
        }
        machine.finish(now);
        Ok(machine)
    }

    /// Restores a stored state.
    fn resume(&mut self, image: Image, now: Now) -> Result<(), StartError> {
        if image.id != self.settings.id {
            return Err(StartError::OtherNode { stored: image.id, local: self.settings.id.clone() });
        }
        match (image.affiliation.last_ring(), self.settings.ring.clone()) {
            (Some(stored), Some(configured)) if *stored != configured => {
                return Err(StartError::OtherRing { stored: stored.clone(), configured });
            }
            (None, Some(ring)) => self.writer.push(Proposal::Found(ring)),
            _ => {}
        }
        self.roster = image.roster(self.settings.rules);
        self.identity.resume(&self.roster, &image.id);
        self.writer.resume(self.roster.seen_hash());
        self.resume_forgetting(&image, now);
        self.meetings.uninformed = self.roster.removed_by_others().collect();
        self.affiliation = match image.affiliation {
            // A withdrawn node tries again after a restart, because the duplicate may be gone.
            Affiliation::In(ring) | Affiliation::Withdrawn(ring) if self.is_member(&image.id) => {
                Affiliation::In(ring)
            }
            Affiliation::In(ring) | Affiliation::Withdrawn(ring) => Affiliation::Left(ring),
            other => other,
        };
        if let Affiliation::Left(ring) | Affiliation::Evicted(ring) = &self.affiliation
            && self.settings.rejoins
        {
            self.writer.push(Proposal::Rejoin(ring.clone()));
        }
        if self.affiliation.ring().is_some() {
            let membership = self.roster.get(&image.id).and_then(Entry::membership);
            let known = membership.and_then(|membership| membership.zone.as_ref());
            self.identity.has_moved = self.settings.zone.is_some() && self.settings.zone.as_ref() != known;
            self.spreading.listen_until(now.mono_ms + self.settings.quiet_ms);
            if image.address == self.settings.address {
                self.writer.push(Proposal::Announce);
            } else {
                self.probe_own_address(image.address, image.incarnation);
            }
            self.affiliation_changed();
        }
        Ok(())
    }

    /// Handles an event.
    pub fn handle(&mut self, input: Input, now: Now) {
        if self.stopped {
            return;
        }
        match input {
            Input::Frame { from, bytes } => self.on_frame(&from, &bytes, now),
            Input::Up { id } => self.on_up(&id, now),
            Input::Down { id } => {
                self.links.set_down(&id);
                self.place(&id);
                self.links.disagrees(&id);
                self.liveness.observe(Observed::Down { id }, now);
            }
            Input::Refused { id } => self.liveness.observe(Observed::Refused { id }, now),
            Input::RefusedAsDuplicate { incumbent } => self.on_refused_as_duplicate(incumbent),
            Input::Dialed { dial, result } => self.on_dialed(dial, result, now),
            Input::Stored { image, result } => self.on_stored(image, result, now),
            Input::Command { token, command } => self.on_command(token, command, now),
        }
        self.finish(now);
    }

    /// Runs the timers that are due.
    pub fn wake(&mut self, now: Now) {
        if self.stopped {
            return;
        }
        let sync_due_ms = self.sync_due_ms();
        let probed = if self.liveness.wake(now) { self.follow_detector(now) } else { None };
        // Early, if a member is probed anyway.
        let early_ms = self.patience_ms().min(EARLY_MS);
        let next_sync_ms = self.spreading.next_sync_ms;
        let goes_along = probed.is_some() && now.mono_ms.saturating_add(early_ms) >= next_sync_ms;
        if goes_along || now.mono_ms >= sync_due_ms {
            // Jitter keeps nodes that started together from running anti-entropy in lockstep.
            let jitter = self.random.below(self.settings.sync_ms / 5 + 1);
            let pause_ms = self.settings.sync_ms - self.settings.sync_ms / 10 + jitter;
            self.spreading.begin_period(now.mono_ms + pause_ms);
            self.compare_with_someone(probed.as_ref(), now);
            self.collect_garbage(now);
            self.consider_removals(now);
            self.out.act(Action::Reconcile);
        }
        self.finish(now);
    }

    /// Returns the next action for the driver.
    pub fn poll_action(&mut self) -> Option<Action> {
        self.out.next()
    }

    /// Returns when [`wake`](Self::wake) must be called next, on the clock of [`Now::mono_ms`].
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        if self.stopped {
            return None;
        }
        let in_ring = self.affiliation.ring().is_some();
        let due = [
            self.spreading.rumours_due_ms().filter(|_| in_ring),
            self.liveness.deadline_ms().filter(|_| in_ring),
            in_ring.then(|| self.sync_due_ms()),
            self.meetings.due_ms(),
            self.spreading.propagation.due_ms(),
            self.writer.due_ms(),
        ];
        due.into_iter().flatten().min()
    }

    /// When the next anti-entropy round is due. It waits briefly for an imminent probe, so that both share one wake-up and one
    /// record.
    fn sync_due_ms(&self) -> u64 {
        let due_ms = self.spreading.next_sync_ms;
        let in_sight = due_ms..=due_ms.saturating_add(self.patience_ms());
        self.liveness.deadline_ms().filter(|probe_ms| in_sight.contains(probe_ms)).unwrap_or(due_ms)
    }

    /// By how much a comparison may come late.
    fn patience_ms(&self) -> u64 {
        self.settings.sync_ms / 4
    }

    /// Everything that follows from what just happened, in an order that lets each step see the one before.
    pub(crate) fn finish(&mut self, now: Now) {
        self.check_own_membership();
        if self.identity.has_moved && !self.spreading.is_quiet(now) {
            self.identity.has_moved = false;
            self.writer.push(Proposal::Move);
        }
        self.begin_writes(now);
        self.update_links(now);
        self.follow_detector(now);
        self.spread_rumours(now);
        self.follow_operations(now);
        self.continue_meets(now);
        self.flush(now);
        self.out.publish();
    }
}

// Links.
impl Machine {
    fn on_up(&mut self, id: &NodeId, now: Now) {
        self.links.set_up(id.clone());
        self.place(id);
        self.liveness.observe(Observed::Up { id: id.clone() }, now);
        if self.is_member(id) {
            self.liveness.outages.met(id);
        }
        match self.roster.has_joined(id).filter(|_| self.ring().is_some()) {
            Some(false) => self.invite(id),
            Some(true) if self.spreading.greetings.take(now.mono_ms) => self.compare_with(id, now),
            Some(true) | None => {}
        }
    }

    /// Lists a node among the partners, or the joining members, if it is one.
    pub(crate) fn place(&mut self, id: &NodeId) {
        let has_joined = self.roster.has_joined(id).filter(|_| *id != self.settings.id);
        self.links.place(id, has_joined);
    }

    /// Brings the links of touched nodes in line with the roster.
    pub(crate) fn update_links(&mut self, now: Now) {
        let in_ring = self.affiliation.ring().is_some();
        for id in self.links.take_touched() {
            if id == self.settings.id {
                continue;
            }
            self.place(&id);
            self.watch(&id, now);
            if self.spreading.leavers.contains_key(&id) {
                // The session has yet to carry the acknowledgement.
                continue;
            }
            let entry = self.roster.get(&id).filter(|_| in_ring);
            let wanted = entry.and_then(Entry::address).cloned().or_else(|| self.meetings.wants(&id));
            match self.links.want(&id, wanted.as_ref()) {
                Some(LinkChange::Connect(address)) => {
                    self.out.act(Action::Connect { id: id.clone(), address });
                }
                Some(LinkChange::Disconnect) => {
                    self.out.act(Action::Disconnect { id: id.clone(), drain: true });
                }
                None => {}
            }
            if in_ring && self.roster.has_joined(&id) == Some(false) && self.links.is_up(&id) {
                self.invite(&id);
            }
        }
    }
}

// Commands, and the stop.
impl Machine {
    fn on_command(&mut self, token: Token, command: Command, now: Now) {
        match command {
            Command::Meet { .. } if self.ring().is_none() => {
                self.out.complete(token, Outcome::Meet(Err(MeetError::NotInRing)));
            }
            Command::Meet { address, expected }
                if address == self.settings.address
                    && expected.as_ref().is_none_or(|id| *id == self.settings.id) =>
            {
                let operation = self.spreading.propagation.begin(Vec::new());
                self.out.complete(token, Outcome::Meet(Ok(operation)));
            }
            Command::Meet { address, expected } => self.start_meet(Some(token), address, expected, now),
            Command::Propagated { operation, reach, within_ms } => {
                let deadline_ms = now.mono_ms.saturating_add(within_ms);
                if self.ring().is_none() {
                    self.out.complete(token, Outcome::Propagated(Err(PropagationError::NotInRing)));
                } else if !self.spreading.propagation.wait(token, operation, reach, deadline_ms) {
                    self.out.complete(token, Outcome::Propagated(Err(PropagationError::Forgotten)));
                }
            }
            Command::Stop => self.stop(token, now),
            command if self.stopping.is_some() || self.writer.is_full() => {
                let why = if self.stopping.is_some() { Unavailable::Stopped } else { Unavailable::Busy };
                self.out.complete(token, command.unavailable(why));
            }
            command => self.writer.push(Proposal::Operation(token, command)),
        }
    }

    /// Notifies the members, and stops once everything is on disk.
    fn stop(&mut self, token: Token, now: Now) {
        if self.ring().is_some() {
            for member in self.links.partners().to_vec() {
                self.send(&member, &Message::Goodbye);
            }
        }
        self.liveness.observe(Observed::Stopping, now);
        self.spreading.rumours.clear();
        self.stopping = Some(token);
        self.writer.mark_dirty(None);
    }

    /// Completes a pending stop once the state is stored, or has failed to store.
    pub(crate) fn stop_when_stored(&mut self) {
        if !(self.writer.is_idle() || self.writer.is_failing()) {
            return;
        }
        if let Some(token) = self.stopping.take() {
            self.publish_stop();
            if let Some(leaving) = self.leaving.take() {
                self.spreading.propagation.forget(leaving.token);
                self.out.complete(leaving.token, Outcome::Leave(Err(Unavailable::Interrupted.into())));
            }
            self.stopped = true;
            self.out.complete(token, Outcome::Stop);
            self.out.act(Action::Stopped);
        }
    }
}

// Sending.
impl Machine {
    pub(crate) fn header(&self) -> Header {
        let own = self.roster.get(&self.settings.id);
        let own = own.map(|entry| entry.versions().siblings().map(|(dot, _)| *dot).collect());
        Header {
            ring: self.affiliation.last_ring().cloned(),
            layout: self.settings.layout,
            incarnation: self.identity.published(),
            own: own.unwrap_or_default(),
        }
    }

    pub(crate) fn send(&mut self, to: &NodeId, message: &Message) {
        self.send_as(to, &self.header(), message);
    }

    pub(crate) fn send_as(&mut self, to: &NodeId, header: &Header, message: &Message) {
        let bytes = Frame::encode_as(self.version_for(to), header, message, &self.trailer_of(message));
        let ahead = matches!(message, Message::Liveness(_));
        self.out.act(Action::Send { to: to.clone(), bytes, ahead });
    }

    /// The newest protocol version that both nodes support, or the oldest until the peer is heard from.
    fn version_for(&self, peer: &NodeId) -> u8 {
        let Protocols { oldest, newest } = self.settings.protocols;
        let theirs = self.roster.get(peer).and_then(|entry| entry.record().own.as_ref());
        theirs.map_or(oldest, |own| own.protocols.newest.clamp(oldest, newest))
    }
}

/// By how much a comparison may come early to go along with a probe.
const EARLY_MS: u64 = 250;
