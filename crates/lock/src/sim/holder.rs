//! A process that requests locks and writes under them, and is paused and partitioned at the worst moments.

use std::num::NonZeroU32;
use std::time::Duration;

use netcore::ServerName;
use sim::Random;

use crate::proto::{Ask, Asked, Command, Grant, Mode, Outcome, RequestId, Rules, SessionId, Tenure, Token};

/// One process.
#[derive(Debug)]
pub(super) struct Holder {
    pub(super) clock: Drifting,
    pub(super) session: Option<(SessionId, Tenure)>,
    pub(super) job: Job,
    /// The process is paused until then, while its clock keeps running.
    pub(super) paused_until: u64,
    /// It reaches this voter alone, or none, until then.
    pub(super) side: Option<(Option<usize>, u64)>,
    /// When it last asked for a session or its renewal.
    renewed_at: u64,
    rules: Rules,
}

/// A process's current task.
#[derive(Debug)]
pub(super) enum Job {
    Idle,
    Asking { ask: Ask, since: u64, sent: u64 },
    Holding { name: ServerName, mode: Mode, token: Token, read: Option<u64>, is_written: bool },
}

/// A process's next action.
#[derive(Debug)]
pub(super) enum Action {
    Send(Query),
    /// Also sends a late duplicate, as if the first reply was lost.
    SendTwice(Query),
    Claim(ServerName, Token),
    Write {
        name: ServerName,
        token: Token,
        value: u64,
    },
    Lost,
}

/// A request to a voter.
#[derive(Debug, Clone)]
pub(super) enum Query {
    Do(Command, Duration),
    Renew(SessionId, Asked),
}

/// A voter's reply.
#[derive(Debug, Clone)]
pub(super) enum Answer {
    Opened(SessionId, Duration),
    Asked { session: SessionId, request: RequestId, outcome: Outcome },
    Renewed { session: SessionId, asked: Asked, grants: Option<Vec<Grant>> },
}

/// A clock that drifts, in parts per million.
#[derive(Debug, Clone, Copy)]
pub(super) struct Drifting(pub(super) i64);

impl Drifting {
    /// Less than half a percent, so that two differ by less than one.
    pub(super) fn new(random: &mut Random) -> Self {
        Self(i64::try_from(random.below(9_800)).expect("a small number") - 4_900)
    }

    pub(super) fn at(self, now: u64) -> Duration {
        let now = i64::try_from(now).expect("a run lasts minutes");
        Duration::from_micros((now + now * self.0 / 1_000_000).unsigned_abs())
    }
}

impl Holder {
    pub(super) fn new(random: &mut Random, rules: Rules) -> Self {
        let clock = Drifting::new(random);
        Self { clock, session: None, job: Job::Idle, paused_until: 0, side: None, renewed_at: 0, rules }
    }

    /// The lock that it believes it certainly holds now.
    pub(super) fn believes(&self, now: u64) -> Option<(&ServerName, Mode, Token)> {
        let Job::Holding { name, mode, token, .. } = &self.job else { return None };
        let (_, tenure) = self.session.as_ref()?;
        tenure.holds(*token, self.clock.at(now)).then_some((name, *mode, *token))
    }

    /// Runs its next step.
    pub(super) fn step(
        &mut self,
        now: u64,
        fresh: SessionId,
        is_calm: bool,
        random: &mut Random,
    ) -> Vec<Action> {
        let clock = self.clock.at(now);
        let mut deeds = Vec::new();
        if self.session.as_ref().is_some_and(|(_, tenure)| tenure.until() <= clock) {
            deeds.extend(self.end());
        }
        let Some((session, tenure)) = &mut self.session else {
            if now >= self.renewed_at + 1_000_000 || self.renewed_at == 0 {
                self.renewed_at = now;
                let node = netcore::NodeId::new("n").expect("a short name");
                let lease_ms = u64::try_from(LEASE.as_millis()).expect("some seconds");
                let open = Command::Open { session: fresh, node, lease_ms };
                deeds.push(Action::Send(Query::Do(open, clock)));
            }
            return deeds;
        };
        if now >= self.renewed_at + 3_300_000 {
            self.renewed_at = now;
            deeds.push(Action::Send(Query::Renew(*session, tenure.begin_renewal(clock))));
        }
        match &mut self.job {
            Job::Idle if !is_calm && !random.one_in(3) => {
                let (name, mode) = match random.below(8) {
                    0 | 1 => ("pool", Mode::Slot(SLOTS)),
                    choice => {
                        (LOCKS[random.index(LOCKS.len())], if choice < 4 { Mode::Read } else { Mode::Write })
                    }
                };
                let name = ServerName::new(name).expect("a short name");
                let ask = Ask { session: *session, request: tenure.ask(), name, mode, waits: true };
                deeds.push(Action::Send(Query::Do(Command::Ask(ask.clone()), clock)));
                self.job = Job::Asking { ask, since: now, sent: now };
            }
            Job::Asking { ask, since, .. } if now > *since + 8_000_000 || random.one_in(60) => {
                tenure.give_up(ask.request);
                let withdraw = Command::Withdraw { session: *session, request: ask.request };
                deeds.push(Action::Send(Query::Do(withdraw, clock)));
                self.job = Job::Idle;
            }
            Job::Asking { ask, sent, .. } if now > *sent + 2_000_000 => {
                *sent = now;
                deeds.push(Action::Send(Query::Do(Command::Ask(ask.clone()), clock)));
            }
            Job::Holding { token, .. } if !tenure.holds(*token, clock) => {
                self.job = Job::Idle;
                deeds.push(Action::Lost);
            }
            Job::Holding { mode: Mode::Write, name, token, read: None, .. } => {
                deeds.push(Action::Claim(name.clone(), *token));
            }
            Job::Holding { mode: Mode::Write, name, token, read: Some(read), is_written } if !*is_written => {
                *is_written = true;
                deeds.push(Action::Write { name: name.clone(), token: *token, value: *read + 1 });
            }
            Job::Holding { name, token, .. } if random.one_in(2) => {
                tenure.release(*token);
                let release = Query::Do(Command::Release { name: name.clone(), token: *token }, clock);
                deeds.push(if random.one_in(4) { Action::SendTwice(release) } else { Action::Send(release) });
                self.job = Job::Idle;
            }
            _ => {}
        }
        deeds
    }

    fn end(&mut self) -> Option<Action> {
        self.session = None;
        self.renewed_at = 0;
        let was_holding = matches!(self.job, Job::Holding { .. });
        self.job = Job::Idle;
        was_holding.then_some(Action::Lost)
    }

    /// Handles a reply. Returns whether it got a lock.
    pub(super) fn receive(&mut self, now: u64, answer: Answer) -> (bool, Vec<Action>) {
        let clock = self.clock.at(now);
        match answer {
            Answer::Opened(id, asked) if self.session.is_none() => {
                self.session = Some((id, Tenure::with_rules(LEASE, asked, self.rules)));
                (false, Vec::new())
            }
            Answer::Asked { session, request, outcome } => {
                let Some((id, tenure)) = &mut self.session else { return (false, Vec::new()) };
                let Job::Asking { ask, .. } = &self.job else { return (false, Vec::new()) };
                if *id != session || ask.request != request {
                    return (false, Vec::new());
                }
                match outcome {
                    Outcome::Granted(token) if tenure.granted(request, ask.name.clone(), token) => {
                        let (name, mode) = (ask.name.clone(), ask.mode);
                        self.job = Job::Holding { name, mode, token, read: None, is_written: false };
                        (true, Vec::new())
                    }
                    Outcome::NoSession => (false, self.end().into_iter().collect()),
                    _ => (false, Vec::new()),
                }
            }
            Answer::Renewed { session, asked, grants } => {
                let Some((_, tenure)) = self.session.as_mut().filter(|(id, _)| *id == session) else {
                    return (false, Vec::new());
                };
                let Some(grants) = grants else { return (false, self.end().into_iter().collect()) };
                let renewed = tenure.renewed(asked, clock, &grants);
                let release =
                    |(name, token)| Action::Send(Query::Do(Command::Release { name, token }, clock));
                (false, renewed.strays.into_iter().map(release).collect())
            }
            Answer::Opened(..) => (false, Vec::new()),
        }
    }
}

pub(super) const LEASE: Duration = Duration::from_secs(10);
const LOCKS: [&str; 2] = ["billing", "reports"];
const SLOTS: NonZeroU32 = NonZeroU32::new(2).expect("not zero");
