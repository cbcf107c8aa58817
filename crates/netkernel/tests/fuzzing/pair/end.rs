//! One end of a pair: what `mesh::dialer`, `mesh::handshake` and `mesh::session` do around the rule, without tasks and I/O.

use std::collections::VecDeque;
use std::time::Duration;

use netcore::DownReason;

use super::attempt::Attempt;
use super::network::{Frame, Network};
use crate::proto::backoff::Backoff;
use crate::proto::pair::{Claim, Closing, Decision, Handshake, PATIENCE, Pair, Phase};

/// The rule, of which tests leave clauses out.
#[derive(Clone, Copy)]
pub(super) struct Rule {
    /// Decides about a handshake, given the last claim.
    pub(super) claim: fn(&mut Pair, Option<Claim>, Handshake, Duration) -> Decision,
    /// FINISH names the sessions that broke.
    pub(super) names_lost: bool,
    /// An acceptor uses a session when it has heard the dialer.
    pub(super) hears: bool,
}

pub(super) const RULE: Rule =
    Rule { claim: |pair, _, by, now| pair.claim(by, PATIENCE, now), names_lost: true, hears: true };

/// A kernel, as far as its one peer is concerned.
pub(super) struct End {
    pub(super) side: usize,
    pub(super) kernel: u64,
    pub(super) incarnation: u32,
    pub(super) rule: Rule,
    pub(super) pair: Pair,
    /// The last claim, unless its handshake or session was aborted.
    pub(super) claim: Option<Claim>,
    pub(super) attempts: VecDeque<Attempt>,
    pub(super) sessions: VecDeque<Session>,
    /// The connection of the session that was published as up.
    pub(super) up: Option<usize>,
    pub(super) lost: VecDeque<usize>,
    pub(super) dials: u64,
    pub(super) has_shut_down: bool,
    dialer: Dialer,
    backoff: Backoff,
    sent: u32,
    /// The last message that was read, and the kernel that had sent it.
    read: (u64, u32),
}

/// The task that keeps a session.
enum Dialer {
    Off,
    /// Waits for the end of a session that was made then.
    Rests(Option<Duration>),
    WaitsUntil(Duration),
    Dials,
}

pub(super) struct Session {
    pub(super) connection: usize,
    claim: Claim,
    kernel: u64,
    /// How often anything was heard, and when last.
    pub(super) heard: u64,
    heard_at: Duration,
    /// Until when a heartbeat is to be answered.
    pinged: Option<Duration>,
    has_said_goaway: bool,
    has_messages: bool,
}

impl End {
    pub(super) fn new(side: usize, kernel: u64, rule: Rule) -> Self {
        Self {
            side,
            kernel,
            incarnation: 0,
            rule,
            pair: Pair::new(side == 0),
            claim: None,
            attempts: VecDeque::new(),
            sessions: VecDeque::new(),
            up: None,
            lost: VecDeque::new(),
            dials: 0,
            has_shut_down: false,
            dialer: Dialer::Off,
            backoff: Backoff::new(BACKOFF_FIRST, BACKOFF_MAX),
            sent: 0,
            read: (0, 0),
        }
    }

    /// Does all that there is to do now.
    pub(super) fn run(&mut self, network: &mut Network) {
        loop {
            let before = (self.pair.phase(), self.claim);
            self.accept(network);
            for _ in 0..self.sessions.len() {
                let session = self.sessions.pop_front().and_then(|session| self.live(session, network));
                self.sessions.extend(session);
            }
            self.attempt(network);
            self.keep(network);
            if before == (self.pair.phase(), self.claim) {
                return;
            }
        }
    }

    /// Keeps a session from now on.
    pub(super) fn connect(&mut self) {
        if matches!(self.dialer, Dialer::Off) && !self.has_shut_down {
            self.dialer = Dialer::Rests(None);
        }
    }

    fn keep(&mut self, network: &mut Network) {
        let (now, phase) = (network.now, self.pair.phase());
        match self.dialer {
            Dialer::Rests(since) if phase.is_none() => {
                if since.is_none_or(|since| now - since >= BACKOFF_MAX) {
                    self.backoff.reset();
                    self.wait(Duration::ZERO, network);
                } else {
                    self.pause(network);
                }
            }
            Dialer::WaitsUntil(_) if phase == Some(Phase::Up) => self.dialer = Dialer::Rests(Some(now)),
            Dialer::WaitsUntil(until) if now >= until && phase.is_none() => {
                self.dialer = Dialer::Dials;
                self.dial(true, network);
            }
            _ => {}
        }
    }

    fn pause(&mut self, network: &mut Network) {
        let wait = self.backoff.next(network.random.next());
        self.wait(wait, network);
    }

    fn wait(&mut self, wait: Duration, network: &mut Network) {
        let head_start = if self.side == 0 { TICK } else { HEAD_START };
        let until = network.now + wait + head_start;
        self.dialer = Dialer::WaitsUntil(until);
        network.wake_at(until);
    }

    /// The dial that the dialer waits for has an outcome.
    pub(super) fn dialed(&mut self, has_session: bool, network: &mut Network) {
        if matches!(self.dialer, Dialer::Dials) {
            if has_session {
                self.dialer = Dialer::Rests(Some(network.now));
            } else {
                self.pause(network);
            }
        }
    }

    /// Both ends know of the session. False if it was aborted meanwhile.
    pub(super) fn up(&mut self, claim: Claim, connection: usize, kernel: u64, network: &mut Network) -> bool {
        if self.claim != Some(claim) || !self.pair.up(claim) {
            return false;
        }
        assert_eq!(self.up, None, "end {} is up twice", self.side);
        self.up = Some(connection);
        network.connections[connection].used[self.side] = true;
        network.wake_at(network.now + IDLE);
        self.sessions.push_back(Session {
            connection,
            claim,
            kernel,
            heard: 0,
            heard_at: network.now,
            pinged: None,
            has_said_goaway: false,
            has_messages: false,
        });
        true
    }

    /// What a session does now; `None` if it has ended.
    fn live(&mut self, mut session: Session, network: &mut Network) -> Option<Session> {
        while let Some(frame) = network.read(self.side, session.connection) {
            (session.heard, session.heard_at, session.pinged) = (session.heard + 1, network.now, None);
            match frame {
                Frame::Message(number) => self.message(&mut session, number),
                Frame::Ping => network.send(self.side, session.connection, Frame::Pong),
                Frame::Goaway => {
                    self.pair.close(Closing { reason: DownReason::Closed, drain: false });
                    session.say_goaway(self.side, network);
                    return self.down(&session, false, network);
                }
                Frame::Closed => return self.down(&session, true, network),
                _ => {}
            }
            network.wake_at(network.now + IDLE);
        }
        let is_stuck = session.has_said_goaway && network.now >= session.heard_at + STALL;
        let is_silent = session.pinged.is_some_and(|until| network.now >= until);
        if self.claim != Some(session.claim) || is_stuck || is_silent {
            return self.down(&session, true, network);
        }
        if session.pinged.is_none() && network.now >= session.heard_at + IDLE {
            network.send(self.side, session.connection, Frame::Ping);
            session.pinged = Some(network.now + ANSWER);
            network.wake_at(network.now + ANSWER);
        }
        Some(session)
    }

    fn message(&mut self, session: &mut Session, number: u32) {
        assert_eq!(self.up, Some(session.connection), "end {} reads by another session", self.side);
        let (kernel, last) = self.read;
        let follows = if session.has_messages { number == last + 1 } else { number > last };
        assert!(follows || kernel != session.kernel, "end {} reads {number} after {last}", self.side);
        (self.read, session.has_messages) = ((session.kernel, number), true);
    }

    fn down(&mut self, session: &Session, broke: bool, network: &mut Network) -> Option<Session> {
        assert_eq!(self.up.take(), Some(session.connection), "end {} is down twice", self.side);
        let connection = &network.connections[session.connection];
        let is_for_nothing = broke && connection.used == [true; 2] && !connection.is_faulty;
        assert!(!is_for_nothing, "end {} breaks a session that both ends use", self.side);
        if broke {
            self.lost.push_back(session.connection);
            self.lost.drain(..self.lost.len().saturating_sub(LOST_MAX));
        }
        network.close(self.side, session.connection);
        self.pair.release(session.claim);
        None
    }

    pub(super) fn send(&mut self, network: &mut Network) {
        if let Some(connection) = self.up.filter(|_| self.pair.phase() == Some(Phase::Up)) {
            self.sent += 1;
            network.send(self.side, connection, Frame::Message(self.sent));
        }
    }

    /// Ends the session, or its handshake, at once.
    pub(super) fn abort(&mut self, reason: DownReason) {
        self.pair.close(Closing { reason, drain: false });
        self.claim = None;
    }

    /// Closes the session in good order, or gives its handshake up.
    fn close(&mut self, network: &mut Network) {
        if self.pair.close(Closing { reason: DownReason::Disconnected, drain: true }) {
            self.sessions.iter_mut().for_each(|session| session.say_goaway(self.side, network));
        } else {
            self.claim = None;
        }
    }

    /// Does not dial any more.
    pub(super) fn forget(&mut self, network: &mut Network) {
        self.dialer = Dialer::Off;
        self.give_up(|attempt| attempt.is_awaited, network);
    }

    pub(super) fn disconnect(&mut self, network: &mut Network) {
        self.forget(network);
        self.close(network);
    }

    pub(super) fn raise_incarnation(&mut self, network: &mut Network) {
        self.incarnation += 1;
        self.close(network);
    }

    pub(super) fn shut_down(&mut self, network: &mut Network) {
        self.has_shut_down = true;
        self.disconnect(network);
        self.give_up(|_| true, network);
    }
}

impl Session {
    fn say_goaway(&mut self, side: usize, network: &mut Network) {
        if !self.has_said_goaway {
            (self.has_said_goaway, self.heard_at) = (true, network.now);
            network.send(side, self.connection, Frame::Goaway);
            network.wake_at(network.now + STALL);
        }
    }
}

const TICK: Duration = Duration::from_millis(1);
// As the driver has them.
const HEAD_START: Duration = Duration::from_millis(10);
const BACKOFF_FIRST: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
const IDLE: Duration = Duration::from_secs(15);
const ANSWER: Duration = Duration::from_secs(5);
const STALL: Duration = Duration::from_secs(10);
const LOST_MAX: usize = 8;
