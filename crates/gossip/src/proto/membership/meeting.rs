//! Meeting: identifying the node at an address, and exchanging the full state with it. The same mechanism detects a live
//! duplicate of this node.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use netcore::{Address, Incarnation, NodeId};

use super::Affiliation;
use crate::error::MeetError;
use crate::event::Event;
use crate::message::{Header, Message};
use crate::proto::machine::Machine;
use crate::proto::ports::{Action, DialError, DialId, Now, Outcome, Token};
use crate::proto::roster::Record;
use crate::proto::writing::Proposal;

/// The dials of this node, and what each is for.
#[derive(Debug, Default)]
pub(crate) struct Meetings {
    next: u64,
    pending: BTreeMap<DialId, Meet>,
    /// Checks for a live duplicate of this node.
    pub(crate) probe: Option<DuplicateProbe>,
    /// Nodes that were removed and have not acknowledged it, and where they were last.
    pub(crate) uninformed: BTreeMap<NodeId, Address>,
    /// Dials that notify them, with their deadlines.
    notices: BTreeMap<DialId, (NodeId, u64)>,
}

#[derive(Debug)]
struct Meet {
    /// The caller, unless this node meets by itself.
    token: Option<Token>,
    address: Address,
    expected: Option<NodeId>,
    /// The node that answered the dial.
    peer: Option<NodeId>,
    /// Why the last dial failed.
    failure: Option<String>,
    deadline_ms: u64,
    retry_ms: u64,
    dialing: bool,
}

impl Meetings {
    fn next_dial(&mut self) -> DialId {
        self.next += 1;
        DialId(self.next)
    }

    /// A dial that notifies a removed node.
    pub(super) fn begin_notice(&mut self, id: &NodeId, now_ms: u64, within_ms: u64) -> DialId {
        let dial = self.next_dial();
        self.notices.retain(|_, (_, until_ms)| *until_ms >= now_ms);
        self.notices.insert(dial, (id.clone(), now_ms + within_ms));
        dial
    }

    pub(super) fn forget_removed(&mut self) {
        self.uninformed.clear();
        self.notices.clear();
    }

    /// The address of a node with a meet in progress. Its session is kept until the meet ends.
    pub(crate) fn wants(&self, id: &NodeId) -> Option<Address> {
        self.pending.values().find(|meet| meet.peer.as_ref() == Some(id)).map(|meet| meet.address.clone())
    }

    /// The nodes that were sent this node's state and have not answered. They may count it as a member already.
    pub(crate) fn greeted(&self) -> Vec<NodeId> {
        self.pending.values().filter_map(|meet| meet.peer.clone()).collect()
    }

    /// Whether a meet with this node is in progress.
    pub(crate) fn is_meeting(&self, id: &NodeId) -> bool {
        self.pending.values().any(|meet| meet.expected.as_ref() == Some(id))
    }

    /// The next deadline of a meet.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        let due =
            |meet: &Meet| if meet.dialing { meet.deadline_ms } else { meet.deadline_ms.min(meet.retry_ms) };
        self.pending.values().map(due).min()
    }
}

/// A dial of an address under which this node may be running a second time.
#[derive(Debug)]
pub(crate) struct DuplicateProbe {
    pub(crate) dial: DialId,
    address: Address,
    /// The incarnation that was seen.
    incarnation: Incarnation,
}

impl Machine {
    pub(crate) fn start_meet(
        &mut self,
        token: Option<Token>,
        address: Address,
        expected: Option<NodeId>,
        now: Now,
    ) {
        let dial = self.meetings.next_dial();
        let (deadline_ms, retry_ms) = (now.mono_ms + self.settings.meet_ms, now.mono_ms);
        let meet = Meet {
            token,
            address,
            expected,
            peer: None,
            failure: None,
            deadline_ms,
            retry_ms,
            dialing: false,
        };
        self.meetings.pending.insert(dial, meet);
    }

    /// Advances each meet: it dials, sends or times out.
    pub(crate) fn continue_meets(&mut self, now: Now) {
        let mut dials = Vec::new();
        let mut greetings = Vec::new();
        let mut late = Vec::new();
        for (dial, meet) in &mut self.meetings.pending {
            if now.mono_ms >= meet.deadline_ms {
                late.push(*dial);
            } else if now.mono_ms >= meet.retry_ms && !meet.dialing {
                meet.retry_ms = now.mono_ms + MEET_RETRY_MS;
                match &meet.peer {
                    Some(peer) => greetings.push(peer.clone()),
                    None => {
                        meet.dialing = true;
                        dials.push(Action::Dial {
                            dial: *dial,
                            address: meet.address.clone(),
                            expected: meet.expected.clone(),
                            within_ms: meet.deadline_ms - now.mono_ms,
                        });
                    }
                }
            }
        }
        dials.into_iter().for_each(|dial| self.out.act(dial));
        for peer in greetings {
            let everything = self.snapshot();
            self.send(&peer, &Message::Meet(everything));
        }
        for dial in late {
            self.end_meet(dial, |meet| match (&meet.peer, &meet.failure) {
                (None, Some(reason)) => {
                    Err(MeetError::Unreachable { address: meet.address.clone(), reason: reason.clone() })
                }
                _ => Err(MeetError::NoAnswer { address: meet.address.clone() }),
            });
        }
    }

    pub(crate) fn on_dialed(&mut self, dial: DialId, result: Result<NodeId, DialError>, now: Now) {
        if self.meetings.probe.as_ref().is_some_and(|probe| probe.dial == dial) {
            return self.on_probed(result, now);
        }
        if let Some((id, _)) = self.meetings.notices.remove(&dial) {
            if result.is_ok() {
                self.send_removal(&id);
            }
            return;
        }
        let Some(meet) = self.meetings.pending.get_mut(&dial) else { return };
        meet.dialing = false;
        match result {
            Err(DialError::Myself) => self.end_meet(dial, |_| Ok(())),
            Ok(id) if id == self.settings.id => self.end_meet(dial, |_| Ok(())),
            Ok(id) => {
                meet.peer = Some(id.clone());
                meet.retry_ms = now.mono_ms;
                self.links.touch(id);
                // The link has to be wanted before the first frame goes out on it.
                self.update_links(now);
                self.continue_meets(now);
            }
            Err(DialError::Duplicate) => {
                meet.failure = Some("another live node has this node's id".to_owned());
            }
            Err(DialError::OtherNode { found }) => self.end_meet(dial, |meet| {
                Err(MeetError::OtherNode { address: meet.address.clone(), found: found.clone() })
            }),
            Err(DialError::Failed { reason }) => meet.failure = Some(reason),
        }
    }

    pub(crate) fn end_meets_with(
        &mut self,
        peer: &NodeId,
        result: impl Fn(&Address) -> Result<(), MeetError>,
    ) {
        let with_peer = |(dial, meet): (&DialId, &Meet)| (meet.peer.as_ref() == Some(peer)).then_some(*dial);
        let ended: Vec<_> = self.meetings.pending.iter().filter_map(with_peer).collect();
        for dial in ended {
            self.end_meet(dial, |meet| result(&meet.address));
        }
    }

    fn end_meet(&mut self, dial: DialId, result: impl Fn(&Meet) -> Result<(), MeetError>) {
        let Some(meet) = self.meetings.pending.remove(&dial) else { return };
        let result = result(&meet);
        if let Some(peer) = &meet.peer {
            self.links.touch(peer.clone());
        }
        if let Some(token) = meet.token {
            let own = self.roster.get(&self.settings.id);
            let facts = own.map_or_default(|entry| entry.record().facts().collect());
            let result = result.map(|()| self.spreading.propagation.begin(facts));
            self.out.complete(token, Outcome::Meet(result));
        }
    }

    /// This node is out of the ring, which ends every meet.
    pub(crate) fn end_meets(&mut self) {
        let meets: Vec<_> = self.meetings.pending.keys().copied().collect();
        meets.into_iter().for_each(|dial| self.end_meet(dial, |_| Err(MeetError::Evicted)));
    }

    pub(crate) fn on_stranger(&mut self, from: &NodeId, header: &Header) {
        // A removed node that has moved to another ring needs no notification.
        self.meetings.uninformed.remove(from);
        let ring = self.ring().cloned();
        self.end_meets_with(from, |address| {
            let address = address.clone();
            Err(match &header.ring {
                Some(theirs) if Some(theirs) != ring.as_ref() => {
                    MeetError::ForeignRing { address, ring: theirs.clone() }
                }
                Some(_) => MeetError::ConfigMismatch { address },
                None => MeetError::PeerNotInRing { address },
            })
        });
    }
}

impl Machine {
    /// Looks for an own record that this boot did not write. It comes from an older incarnation whose clock was ahead, or from
    /// a live duplicate.
    pub(crate) fn check_own_record(&mut self, record: &Record) {
        let Some(theirs) = &record.own else { return };
        let mine = self.roster.get(&self.settings.id).and_then(|entry| entry.record().own.as_ref());
        let foreign = match theirs.age().cmp(&self.identity.age()) {
            Ordering::Less => false,
            Ordering::Equal => mine != Some(theirs),
            Ordering::Greater => true,
        };
        if foreign {
            self.on_other_run(theirs.incarnation, theirs.address.clone());
        }
    }

    fn on_other_run(&mut self, incarnation: Incarnation, address: Address) {
        self.identity.observe(incarnation);
        if address == self.settings.address {
            // No other process can listen at this address.
            self.writer.push(Proposal::Mint);
        } else {
            self.probe_own_address(address, incarnation);
        }
    }

    /// Checks whether a duplicate of this node answers at the address.
    pub(crate) fn probe_own_address(&mut self, address: Address, incarnation: Incarnation) {
        if self.meetings.probe.is_none() {
            let dial = self.meetings.next_dial();
            self.meetings.probe = Some(DuplicateProbe { dial, address: address.clone(), incarnation });
            let expected = Some(self.settings.id.clone());
            self.out.act(Action::Dial { dial, address, expected, within_ms: PROBE_MS });
        }
    }

    fn on_probed(&mut self, result: Result<NodeId, DialError>, now: Now) {
        let Some(DuplicateProbe { address, incarnation, .. }) = self.meetings.probe.take() else { return };
        if let Err(DialError::OtherNode { found }) = &result
            && self.is_member(found)
        {
            // Addresses were reassigned. Each member is at another's old address, and none knows the new ones.
            self.start_meet(None, address, Some(found.clone()), now);
        }
        match result {
            Ok(id) if id == self.settings.id => self.withdraw(),
            Err(DialError::Duplicate) => self.withdraw(),
            Ok(_) | Err(_) => {
                let is_above = self.identity.published() > incarnation;
                self.writer.push(if is_above { Proposal::Announce } else { Proposal::Mint });
            }
        }
    }

    pub(crate) fn on_refused_as_duplicate(&mut self, incumbent: Incarnation) {
        if incumbent > self.identity.incarnation() {
            // The peer did not check whether the incumbent is alive. It would do so for a newer incarnation.
            self.identity.observe(incumbent);
            self.writer.push(Proposal::Mint);
        } else if self.identity.is_another(incumbent) {
            // This node was rejected as the newer incarnation, so the incumbent was checked and is alive.
            self.withdraw();
        }
    }

    fn withdraw(&mut self) {
        if let Some(ring) = self.ring().cloned() {
            self.leave_ring(Affiliation::Withdrawn(ring));
        }
        self.out.emit(Event::DuplicateId { id: self.settings.id.clone() });
    }
}

/// The pause between attempts of a meet.
const MEET_RETRY_MS: u64 = 500;

/// The timeout for dialing a possible duplicate.
const PROBE_MS: u64 = 1_000;
