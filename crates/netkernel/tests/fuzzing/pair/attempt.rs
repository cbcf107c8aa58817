//! The handshakes of one end, which make its session or do not.

use std::time::Duration;

use netcore::DownReason;

use super::end::End;
use super::network::{Frame, Network};
use crate::proto::pair::{Claim, Decision, Handshake, PATIENCE, Phase};

/// One handshake at one of its ends.
pub(super) struct Attempt {
    connection: usize,
    by: Handshake,
    /// What the peer was told.
    incarnation: u32,
    /// The task that keeps a session waits for the outcome.
    pub(super) is_awaited: bool,
    step: Step,
    until: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    /// HELLO or WELCOME is out.
    Greets,
    /// It asks the rule whether it may go on.
    Claims,
    /// Another kernel has the session by this connection. It is to be heard more than so many times until then.
    Probes(usize, u64, Duration),
    /// FINISH is out.
    Asked(Claim),
    /// READY is out, and the dialer is to be heard until then.
    Ready(Claim, Duration),
    /// The peer has refused, and its own dial is to make the session until then.
    Refused(Duration),
    Over,
}

impl End {
    pub(super) fn dial(&mut self, is_awaited: bool, network: &mut Network) {
        self.dials += 1;
        let hello = Frame::Hello { kernel: self.kernel, connection: self.dials };
        let connection = network.dial(self.side, hello);
        let by = Handshake { is_ours: true, kernel: 0, connection: self.dials };
        let connected = network.now + 2 * network.connections[connection].way;
        self.begin(connection, by, is_awaited, connected + WHOLE, network);
    }

    pub(super) fn accept(&mut self, network: &mut Network) {
        while let Some((connection, hello)) = network.accept(self.side) {
            let Frame::Hello { kernel, connection: number } = hello else { continue };
            if self.has_shut_down {
                network.close(self.side, connection);
                continue;
            }
            network.send(self.side, connection, Frame::Welcome { kernel: self.kernel });
            let by = Handshake { is_ours: false, kernel, connection: number };
            self.begin(connection, by, false, network.now + WHOLE, network);
        }
    }

    fn begin(
        &mut self,
        connection: usize,
        by: Handshake,
        is_awaited: bool,
        until: Duration,
        network: &mut Network,
    ) {
        network.wake_at(until);
        let incarnation = self.incarnation;
        self.attempts.push_back(Attempt {
            connection,
            by,
            incarnation,
            is_awaited,
            step: Step::Greets,
            until,
        });
    }

    /// Every handshake goes on as far as it can.
    pub(super) fn attempt(&mut self, network: &mut Network) {
        for _ in 0..self.attempts.len() {
            let mut attempt = self.attempts.pop_front().expect("it was counted");
            while let Some(step) = self.proceed(&mut attempt, network) {
                attempt.step = step;
            }
            if attempt.step != Step::Over {
                self.attempts.push_back(attempt);
            }
        }
    }

    pub(super) fn give_up(&mut self, which: fn(&Attempt) -> bool, network: &mut Network) {
        for attempt in std::mem::take(&mut self.attempts) {
            if which(&attempt) {
                self.over(&attempt, false, network);
            } else {
                self.attempts.push_back(attempt);
            }
        }
    }

    /// The next step of a handshake, unless it waits.
    fn proceed(&mut self, attempt: &mut Attempt, network: &mut Network) -> Option<Step> {
        let (now, connection) = (network.now, attempt.connection);
        if attempt.step == Step::Over {
            return None;
        }
        if now >= attempt.until {
            return self.over(attempt, false, network);
        }
        match attempt.step {
            Step::Greets => match network.read(self.side, connection)? {
                Frame::Welcome { kernel } => attempt.by.kernel = kernel,
                Frame::Finish { lost } => self.lost_at_peer(attempt.by.kernel, &lost),
                _ => return self.over(attempt, false, network),
            },
            Step::Claims => return self.claim(attempt, network),
            Step::Probes(asked, heard, until) => {
                let session = self.sessions.front().filter(|session| session.connection == asked);
                if session.is_some_and(|session| session.heard > heard) {
                    return self.refuse(attempt, network);
                }
                if session.is_some() && now < until {
                    return None;
                }
                self.abort(DownReason::Restarted);
            }
            Step::Asked(claim) => return self.answered(attempt, claim, network),
            Step::Ready(claim, until) => {
                if now >= until || self.claim != Some(claim) {
                    return self.over(attempt, false, network);
                }
                return match network.read(self.side, connection)? {
                    Frame::Closed => self.over(attempt, false, network),
                    _ => self.session(attempt, claim, network),
                };
            }
            Step::Refused(until) => {
                let is_up = self.pair.phase() == Some(Phase::Up);
                return if is_up || now >= until { self.over(attempt, is_up, network) } else { None };
            }
            Step::Over => return None,
        }
        Some(Step::Claims)
    }

    /// FINISH has an answer. An aborted dial was not answered, and gives way to the peer's.
    fn answered(&mut self, attempt: &Attempt, claim: Claim, network: &mut Network) -> Option<Step> {
        let is_aborted = self.claim != Some(claim);
        let answer =
            if is_aborted { Frame::Unavailable } else { network.read(self.side, attempt.connection)? };
        match answer {
            Frame::Ready => {
                network.send(self.side, attempt.connection, Frame::Mark);
                self.session(attempt, claim, network)
            }
            Frame::Unavailable => {
                self.pair.release(claim);
                let until = network.now + PATIENCE;
                network.wake_at(until);
                Some(Step::Refused(until))
            }
            _ => self.over(attempt, false, network),
        }
    }

    fn claim(&mut self, attempt: &Attempt, network: &mut Network) -> Option<Step> {
        let (now, connection) = (network.now, attempt.connection);
        match (self.rule.claim)(&mut self.pair, self.claim, attempt.by, now) {
            Decision::Claimed(claim) => {
                self.claim = Some(claim);
                if self.has_shut_down || self.incarnation != attempt.incarnation {
                    self.pair.release(claim);
                    return self.refuse(attempt, network);
                }
                if attempt.by.is_ours {
                    let lost =
                        if self.rule.names_lost { self.lost.iter().copied().collect() } else { Vec::new() };
                    network.send(self.side, connection, Frame::Finish { lost });
                    return Some(Step::Asked(claim));
                }
                for frame in [Frame::Ready, Frame::Mark, Frame::Ping] {
                    network.send(self.side, connection, frame);
                }
                if !self.rule.hears {
                    return self.session(attempt, claim, network);
                }
                network.wake_at(now + PATIENCE);
                Some(Step::Ready(claim, now + PATIENCE))
            }
            Decision::Wait(at_most) => {
                network.wake_at(now + at_most);
                None
            }
            Decision::Connected if attempt.by.is_ours => self.over(attempt, true, network),
            Decision::Connected => {
                let up = self.up.expect("the pair has a session");
                network.send(self.side, up, Frame::Ping);
                self.refuse(attempt, network)
            }
            Decision::Crossed => self.refuse(attempt, network),
            Decision::Probe => {
                let is_probed = self.attempts.iter().any(|other| matches!(other.step, Step::Probes(..)));
                let Some(session) = self.sessions.front().filter(|_| !is_probed) else {
                    return self.refuse(attempt, network);
                };
                network.send(self.side, session.connection, Frame::Ping);
                network.wake_at(now + PATIENCE);
                Some(Step::Probes(session.connection, session.heard, now + PATIENCE))
            }
        }
    }

    /// The peer names the sessions that it has lost: if the present one is among them, it ends here too.
    fn lost_at_peer(&mut self, kernel: u64, lost: &[usize]) {
        if self.pair.kernel() == Some(kernel) && self.up.is_some_and(|up| lost.contains(&up)) {
            self.abort(DownReason::LinkLost);
        }
    }

    /// The handshake becomes the session, unless it was aborted.
    fn session(&mut self, attempt: &Attempt, claim: Claim, network: &mut Network) -> Option<Step> {
        if !self.up(claim, attempt.connection, attempt.by.kernel, network) {
            return self.over(attempt, false, network);
        }
        if attempt.is_awaited {
            self.dialed(true, network);
        }
        self.send(network);
        Some(Step::Over)
    }

    fn refuse(&mut self, attempt: &Attempt, network: &mut Network) -> Option<Step> {
        if !attempt.by.is_ours {
            network.send(self.side, attempt.connection, Frame::Unavailable);
        }
        self.over(attempt, false, network)
    }

    /// The handshake has made no session. `is_connected`: another has.
    fn over(&mut self, attempt: &Attempt, is_connected: bool, network: &mut Network) -> Option<Step> {
        if let Step::Asked(claim) | Step::Ready(claim, _) = attempt.step {
            self.pair.release(claim);
        }
        network.close(self.side, attempt.connection);
        if attempt.is_awaited {
            self.dialed(is_connected, network);
        }
        Some(Step::Over)
    }
}

/// How long a handshake may take in all.
const WHOLE: Duration = Duration::from_secs(3);
