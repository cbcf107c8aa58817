//! The simulated network, voters and faults.

use std::collections::VecDeque;

use netcore::ServerName;
use sim::Random;
use sim::cores::Environment;

use super::holder::{Action, Answer, Drifting, Holder, Job, Query};
use super::oracle::{Oracle, check_end, check_holders};
use super::{Report, Scenario, Violation};
use crate::proto::{Command, Leases, Outcome, Renewal, Rules, SessionId, Settled, State};

pub(super) struct World {
    seed: u64,
    env: Environment<SimEvent>,
    voters: Vec<Voter>,
    /// The actual leader.
    leader: usize,
    term: u64,
    /// The committed state.
    state: State,
    /// The leader's uncommitted entries.
    pending: VecDeque<Entry>,
    holders: Vec<Holder>,
    oracle: Oracle,
    report: Report,
}

struct Voter {
    clock: Drifting,
    /// The term in which it leads, as far as it knows.
    leads: Option<u64>,
    leases: Leases,
    /// Its state when it was partitioned.
    copy: State,
}

#[derive(Debug, Clone)]
struct Entry {
    term: u64,
    command: Command,
    from: Option<(usize, std::time::Duration)>,
}

#[derive(Debug)]
enum SimEvent {
    /// A process runs its next step.
    Step(usize),
    /// A request reaches a voter.
    Arrive {
        from: usize,
        to: usize,
        question: Query,
    },
    /// The leader's next entry is committed.
    Commit {
        term: u64,
    },
    /// A leader checks its sessions.
    Tick(usize),
    /// Its decision to expire a session enters the log.
    Expire {
        voter: usize,
        command: Command,
    },
    /// A majority has confirmed a leader, or not.
    Confirmed {
        voter: usize,
        term: u64,
        from: usize,
        question: Query,
    },
    Answer {
        to: usize,
        answer: Answer,
    },
    /// A write reaches the value.
    Write {
        name: ServerName,
        token: crate::proto::Token,
        value: u64,
    },
    /// Another voter leads.
    Elect,
    /// The voter learns that it is no longer the leader.
    Depose {
        voter: usize,
        term: u64,
    },
}

impl World {
    pub(super) fn new(Scenario { seed, without, trace }: Scenario) -> Self {
        let (mut env, rules) = (Environment::new(seed, trace), Rules::without(without));
        let voter = |random: &mut Random| Voter {
            clock: Drifting::new(random),
            leads: None,
            leases: Leases::with_rules(rules),
            copy: State::default(),
        };
        let voters = (0..VOTERS).map(|_| voter(&mut env.random)).collect();
        let holders = (0..HOLDERS).map(|_| Holder::new(&mut env.random, rules)).collect();
        Self {
            seed,
            env,
            voters,
            leader: 0,
            term: 0,
            state: State::with_rules(rules),
            pending: VecDeque::new(),
            holders,
            oracle: Oracle::default(),
            report: Report { runs: 1, ..Report::default() },
        }
    }

    pub(super) fn run(mut self) -> Result<Report, Violation> {
        match self.play() {
            Ok(()) => {
                Ok(Report { written: self.oracle.accepted, refused: self.oracle.refused, ..self.report })
            }
            Err(what) => {
                Err(Violation { seed: self.seed, what: format!("after {} ms: {what}", self.env.now / 1_000) })
            }
        }
    }

    fn play(&mut self) -> Result<(), String> {
        self.env.after(0, SimEvent::Elect);
        (0..VOTERS).for_each(|voter| self.env.after(1, SimEvent::Tick(voter)));
        (0..HOLDERS).for_each(|holder| self.env.after(2, SimEvent::Step(holder)));
        while let Some(happening) = self.env.next_until(ENDS_AT) {
            let now = self.env.now;
            self.env.trace(|| format!("{happening:?}"));
            self.happen(happening)?;
            check_holders(
                &self.holders.iter().filter_map(|holder| holder.believes(now)).collect::<Vec<_>>(),
            )?;
        }
        check_end(&self.state)
    }

    fn is_calm(&self) -> bool {
        self.env.now > CALM_AT
    }

    /// Delays a message, occasionally by seconds.
    fn deliver(&mut self, message: SimEvent) {
        let is_late = !self.is_calm() && self.env.random.one_in(40);
        self.env.within(200, if is_late { 4_000_000 } else { 20_000 }, message);
    }

    fn deliver_or_lose(&mut self, message: SimEvent) {
        if self.is_calm() || !self.env.random.one_in(30) {
            self.deliver(message);
        }
    }

    fn happen(&mut self, happening: SimEvent) -> Result<(), String> {
        match happening {
            SimEvent::Step(at) => self.step(at),
            SimEvent::Arrive { from, to, question } => self.arrive(from, to, question),
            SimEvent::Commit { term } if term == self.term => {
                if let Some(entry) = self.pending.pop_front() {
                    self.apply(entry)?;
                }
            }
            SimEvent::Tick(voter) => self.tick(voter),
            SimEvent::Expire { voter, command } if voter == self.leader => {
                self.write(command, None);
            }
            SimEvent::Confirmed { voter, term, from, question } => {
                self.confirmed((voter, term), from, &question);
            }
            SimEvent::Answer { to, answer } => {
                let paused_until = self.holders[to].paused_until;
                if paused_until > self.env.now {
                    self.env.after(paused_until - self.env.now, SimEvent::Answer { to, answer });
                    return Ok(());
                }
                let (is_granted, deeds) = self.holders[to].receive(self.env.now, answer);
                self.report.granted += u64::from(is_granted);
                self.do_all(to, deeds);
            }
            SimEvent::Write { name, token, value } => self.oracle.write(name, token, value)?,
            SimEvent::Elect => self.elect()?,
            SimEvent::Depose { voter, term } if self.voters[voter].leads == Some(term) => {
                self.voters[voter].leads = None;
            }
            _ => {}
        }
        Ok(())
    }

    fn step(&mut self, at: usize) {
        let (now, is_calm) = (self.env.now, self.is_calm());
        let holder = &mut self.holders[at];
        if holder.paused_until > now {
            let delay = holder.paused_until - now;
            return self.env.after(delay, SimEvent::Step(at));
        }
        if holder.side.is_some_and(|(_, until)| until < now || is_calm) {
            holder.side = None;
        }
        let fresh = SessionId(self.env.number());
        let deeds = self.holders[at].step(now, fresh, is_calm, &mut self.env.random);
        // A pause does most harm to a holder whose renewal is on its way.
        let is_renewing = deeds.iter().any(|deed| matches!(deed, Action::Send(Query::Renew(..))));
        let is_exposed = is_renewing && self.holders[at].believes(now).is_some();
        self.do_all(at, deeds);
        if !is_calm && self.env.random.one_in(if is_exposed { 3 } else { 100 }) {
            self.report.pauses += u64::from(self.holders[at].believes(now).is_some());
            self.holders[at].paused_until = now + self.env.random.below(15_000_000);
        }
        if !is_calm && self.env.random.one_in(150) {
            self.holders[at].side = Some((None, now + self.env.random.below(15_000_000)));
        }
        self.env.within(20_000, 150_000, SimEvent::Step(at));
    }

    fn do_all(&mut self, at: usize, deeds: Vec<Action>) {
        for deed in deeds {
            match deed {
                Action::Send(question) => self.send(at, question),
                Action::SendTwice(question) => {
                    self.send(at, question.clone());
                    self.env.within(0, 1_000_000, SimEvent::Arrive { from: at, to: self.leader, question });
                }
                Action::Claim(name, token) => {
                    let value = self.oracle.claim(name, token);
                    if let Job::Holding { read, is_written, .. } = &mut self.holders[at].job {
                        // A higher token has fenced this holder off, so it releases the lock.
                        (*read, *is_written) = (value.or(Some(0)), value.is_none());
                    }
                }
                Action::Write { name, token, value } => self.deliver(SimEvent::Write { name, token, value }),
                Action::Lost => self.report.lost += 1,
            }
        }
    }

    fn send(&mut self, from: usize, question: Query) {
        let to = match self.holders[from].side {
            Some((None, _)) => return,
            Some((Some(voter), _)) => voter,
            None => self.leader,
        };
        self.deliver_or_lose(SimEvent::Arrive { from, to, question });
    }

    fn arrive(&mut self, from: usize, to: usize, question: Query) {
        let Some(term) = self.voters[to].leads else { return };
        match question {
            // A partitioned leader's entries are never committed.
            Query::Do(command, asked) if to == self.leader => self.write(command, Some((from, asked))),
            Query::Do(..) => {}
            Query::Renew(session, _) => {
                let voter = &mut self.voters[to];
                let now = voter.clock.at(self.env.now);
                if !voter.leases.renew(term, now, session, super::holder::LEASE) {
                    return;
                }
                self.env.within(500, 5_000, SimEvent::Confirmed { voter: to, term, from, question });
            }
        }
    }

    fn confirmed(&mut self, (voter, term): (usize, u64), from: usize, question: &Query) {
        let Query::Renew(session, asked) = *question else { return };
        let leads = voter == self.leader && term == self.term;
        let Voter { leases, copy, .. } = &self.voters[voter];
        let grants = match leases.answer(leads, if leads { &self.state } else { copy }, session) {
            Renewal::NotLeader => return,
            Renewal::NoSession => None,
            Renewal::Renewed(grants) => Some(grants),
        };
        self.deliver(SimEvent::Answer { to: from, answer: Answer::Renewed { session, asked, grants } });
    }

    fn write(&mut self, command: Command, from: Option<(usize, std::time::Duration)>) {
        self.pending.push_back(Entry { term: self.term, command, from });
        self.env.within(1_000, 5_000, SimEvent::Commit { term: self.term });
    }

    fn apply(&mut self, Entry { term, command, from }: Entry) -> Result<(), String> {
        if let Command::Ask(ask) = &command
            && !self.state.is_waiting(ask.session, ask.request)
        {
            self.oracle.arrived((ask.session, ask.request));
        }
        let mut settled = Vec::new();
        let outcome = self.state.apply(term, &command, &mut settled);
        for Settled { session, request, token } in settled {
            let Some(token) = token else { continue };
            self.oracle.granted((session, request), token, &self.state)?;
            let of_session = |holder: &Holder| holder.session.as_ref().is_some_and(|(id, _)| *id == session);
            if let Some(to) = self.holders.iter().position(of_session) {
                let answer = Answer::Asked { session, request, outcome: Outcome::Granted(token) };
                self.answer(to, answer);
            }
        }
        let Some((to, asked)) = from else { return Ok(()) };
        match command {
            Command::Open { session, .. } => self.answer(to, Answer::Opened(session, asked)),
            Command::Ask(ask) if outcome != Outcome::Waiting => {
                self.answer(to, Answer::Asked { session: ask.session, request: ask.request, outcome });
            }
            _ => {}
        }
        Ok(())
    }

    fn answer(&mut self, to: usize, answer: Answer) {
        self.deliver_or_lose(SimEvent::Answer { to, answer });
    }

    fn tick(&mut self, at: usize) {
        self.env.after(100_000, SimEvent::Tick(at));
        let Some(term) = self.voters[at].leads else { return };
        let state = if at == self.leader { &self.state } else { &self.voters[at].copy };
        let sessions: Vec<_> = state.sessions().collect();
        let voter = &mut self.voters[at];
        let expired = voter.leases.expired(term, voter.clock.at(self.env.now), sessions.into_iter());
        for session in expired {
            self.report.expired += 1;
            // A busy process may take seconds from a decision to the log.
            let delay = if self.env.random.one_in(10) { self.env.random.below(5_000_000) } else { 0 };
            self.env.after(delay, SimEvent::Expire { voter: at, command: Command::Expire { session, term } });
        }
    }

    fn elect(&mut self) -> Result<(), String> {
        let before = self.leader;
        if self.term > 0 {
            self.voters[before].copy = self.state.clone();
        }
        // The new leader has some of the old leader's entries, and applies them first.
        let kept = self.env.random.index(self.pending.len() + 1);
        let entries: Vec<Entry> = self.pending.drain(..).take(kept).collect();
        for entry in entries {
            self.apply(entry)?;
        }
        if let Some(term) = self.voters[before].leads {
            let learns = self.env.random.below(12_000_000);
            self.env.after(learns, SimEvent::Depose { voter: before, term });
            // Some processes are on the old leader's side.
            for holder in &mut self.holders {
                if self.env.random.one_in(3) {
                    holder.side = Some((Some(before), self.env.now + learns));
                }
            }
        }
        self.leader = (before + 1 + self.env.random.index(VOTERS - 1)) % VOTERS;
        self.term += 1;
        self.voters[self.leader].leads = Some(self.term);
        self.report.elections += 1;
        if !self.is_calm() {
            self.env.within(1_000_000, 15_000_000, SimEvent::Elect);
        }
        Ok(())
    }
}

const VOTERS: usize = 3;
const HOLDERS: usize = 5;
/// After this there are no faults or new requests, and all locks are released. The rest lasts over two leases.
const CALM_AT: u64 = 120_000_000;
const ENDS_AT: u64 = CALM_AT + 45_000_000;
