//! Holders and waiters. Every voter applies the same commands in the same order, and has the same state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use netcore::{NodeId, ServerName};
use serde::{Deserialize, Serialize};

use super::names::{Kind, Mode, RequestId, SessionId, Token};
use super::rules::{Rule, Rules};

/// The replicated state.
///
/// A free lock costs nothing: a name is stored only while it is held or awaited. Only the last token persists.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct State {
    last: Token,
    sessions: BTreeMap<SessionId, Session>,
    lines: BTreeMap<ServerName, Line>,
    /// An upper bound on the encoded size.
    bytes: usize,
    #[serde(skip)]
    rules: Rules,
}

/// A process that may hold locks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Session {
    node: NodeId,
    lease_ms: u64,
    requests: BTreeMap<RequestId, Request>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Request {
    name: ServerName,
    /// `None` while it waits.
    token: Option<Token>,
}

/// A name's holders, and its FIFO queue of waiters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// Lock or semaphore.
    pub kind: Kind,
    /// The holders.
    pub holders: BTreeMap<Token, Waiter>,
    /// The waiters.
    pub waiting: VecDeque<Waiter>,
}

/// A holder or a waiter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiter {
    /// The requesting session.
    pub session: SessionId,
    /// The request's id in that session.
    pub request: RequestId,
    /// The requested mode.
    pub mode: Mode,
}

/// A request for a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    /// The requesting session.
    pub session: SessionId,
    /// The request's id in that session.
    pub request: RequestId,
    /// The lock's name.
    pub name: ServerName,
    /// The requested mode.
    pub mode: Mode,
    /// Whether to queue if others hold the lock.
    pub waits: bool,
}

/// A command in the replicated log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A process begins a session.
    Open {
        /// The session's id.
        session: SessionId,
        /// The process's node.
        node: NodeId,
        /// How long the session lasts without a renewal, in milliseconds.
        lease_ms: u64,
    },
    /// Requests a lock.
    Ask(Ask),
    /// Releases a lock.
    Release {
        /// The lock's name.
        name: ServerName,
        /// The grant.
        token: Token,
    },
    /// Withdraws a request, whether it is waiting or granted.
    Withdraw {
        /// The requesting session.
        session: SessionId,
        /// The request.
        request: RequestId,
    },
    /// Ends a session, by its process.
    Close {
        /// The session.
        session: SessionId,
    },
    /// Ends a session that was not renewed, by the leader.
    Expire {
        /// The session.
        session: SessionId,
        /// The leader's term when it decided so.
        term: u64,
    },
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command was applied.
    Done,
    /// The lock was granted to the caller.
    Granted(Token),
    /// The request is queued.
    Waiting,
    /// Others hold it, and the caller did not want to wait.
    Held,
    /// The session has ended, or never existed.
    NoSession,
    /// The name is in use as another kind of lock.
    InUseAs(Kind),
    /// The token does not hold that name.
    NotHeld,
    /// The state has no capacity for more locks.
    Full,
}

/// A request that is no longer waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settled {
    /// The requesting session.
    pub session: SessionId,
    /// The request.
    pub request: RequestId,
    /// The grant, or `None` if the request was withdrawn.
    pub token: Option<Token>,
}

/// A grant of a session, as its renewal lists it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The request that it answers.
    pub request: RequestId,
    /// The lock.
    pub name: ServerName,
    /// Its token.
    pub token: Token,
}

impl State {
    /// A state without sessions, whose next token is above this one.
    pub(crate) fn continuing_after(last: Token) -> Self {
        Self { last, ..Self::default() }
    }

    /// Applies a command that was committed in `term`. Requests that stop waiting are added to `settled`.
    pub fn apply(&mut self, term: u64, command: &Command, settled: &mut Vec<Settled>) -> Outcome {
        match command {
            Command::Open { session, node, lease_ms } => self.open(*session, node, *lease_ms),
            Command::Ask(ask) => self.ask(ask, settled),
            Command::Release { name, token } => self.release(name, *token, settled),
            Command::Withdraw { session, request } => {
                self.withdraw(*session, *request, settled);
                Outcome::Done
            }
            Command::Close { session } => self.end(*session, settled),
            Command::Expire { session, term: decided } => {
                // Since then another leader may have renewed it.
                if *decided == term || !self.rules.keep(Rule::EndsInItsTerm) {
                    self.end(*session, settled);
                }
                Outcome::Done
            }
        }
    }

    fn open(&mut self, session: SessionId, node: &NodeId, lease_ms: u64) -> Outcome {
        if self.sessions.contains_key(&session) {
            return Outcome::Done;
        }
        if !self.takes(cost(node.as_str())) {
            return Outcome::Full;
        }
        let opened = Session { node: node.clone(), lease_ms, requests: BTreeMap::new() };
        self.sessions.insert(session, opened);
        Outcome::Done
    }

    fn ask(&mut self, ask: &Ask, settled: &mut Vec<Settled>) -> Outcome {
        let Some(session) = self.sessions.get(&ask.session) else { return Outcome::NoSession };
        if let Some(known) = session.requests.get(&ask.request) {
            return known.token.map_or(Outcome::Waiting, Outcome::Granted);
        }
        let kind = ask.mode.kind();
        if let Some(line) = self.lines.get(&ask.name) {
            if line.kind != kind {
                return Outcome::InUseAs(line.kind);
            }
            let is_free = line.waiting.is_empty() && line.admits(ask.mode);
            if !is_free && !ask.waits {
                return Outcome::Held;
            }
        }
        if !self.takes(cost(ask.name.as_str())) {
            return Outcome::Full;
        }
        let new_line = || Line { kind, holders: BTreeMap::new(), waiting: VecDeque::new() };
        let line = self.lines.entry(ask.name.clone()).or_insert_with(new_line);
        let waiter = Waiter { session: ask.session, request: ask.request, mode: ask.mode };
        if self.rules.keep(Rule::WaitInLine) || !line.admits(ask.mode) {
            line.waiting.push_back(waiter);
        } else {
            line.waiting.push_front(waiter);
        }
        let request = Request { name: ask.name.clone(), token: None };
        let session = self.sessions.get_mut(&ask.session).expect("it was there above");
        session.requests.insert(ask.request, request);
        self.grant(&ask.name, settled);
        let token = self.sessions[&ask.session].requests[&ask.request].token;
        token.map_or(Outcome::Waiting, Outcome::Granted)
    }

    fn release(&mut self, name: &ServerName, token: Token, settled: &mut Vec<Settled>) -> Outcome {
        let Some(line) = self.lines.get_mut(name) else { return Outcome::NotHeld };
        let released = match line.holders.remove(&token) {
            None if !self.rules.keep(Rule::ReleaseNamesToken) => {
                line.holders.pop_first().map(|(_, holder)| holder)
            }
            released => released,
        };
        let Some(holder) = released else { return Outcome::NotHeld };
        if let Some(session) = self.sessions.get_mut(&holder.session) {
            session.requests.remove(&holder.request);
        }
        self.bytes -= cost(name.as_str());
        self.grant(name, settled);
        Outcome::Done
    }

    fn withdraw(&mut self, session: SessionId, request: RequestId, settled: &mut Vec<Settled>) {
        if let Some(name) = self.remove(session, request, settled) {
            self.grant(&name, settled);
        }
    }

    /// Removes a request from its queue, without granting to others yet.
    fn remove(
        &mut self,
        session: SessionId,
        request: RequestId,
        settled: &mut Vec<Settled>,
    ) -> Option<ServerName> {
        let gone = self.sessions.get_mut(&session)?.requests.remove(&request)?;
        let line = self.lines.get_mut(&gone.name).expect("a request stands in the line of its name");
        match gone.token {
            Some(token) => drop(line.holders.remove(&token)),
            None => {
                line.waiting.retain(|waiter| (waiter.session, waiter.request) != (session, request));
                settled.push(Settled { session, request, token: None });
            }
        }
        self.bytes -= cost(gone.name.as_str());
        Some(gone.name)
    }

    fn end(&mut self, session: SessionId, settled: &mut Vec<Settled>) -> Outcome {
        let Some(ended) = self.sessions.get(&session) else { return Outcome::NoSession };
        let (node, requests) = (ended.node.clone(), ended.requests.keys().copied().collect::<Vec<_>>());
        // Remove all before granting, or the next grant might go to the same session.
        let names: BTreeSet<ServerName> =
            requests.into_iter().filter_map(|request| self.remove(session, request, settled)).collect();
        self.sessions.remove(&session);
        self.bytes -= cost(node.as_str());
        names.iter().for_each(|name| self.grant(name, settled));
        Outcome::Done
    }

    /// Grants to the waiters at the head of a queue that fit, and removes an unused name.
    fn grant(&mut self, name: &ServerName, settled: &mut Vec<Settled>) {
        let Some(line) = self.lines.get_mut(name) else { return };
        while let Some(first) = line.waiting.front().copied().filter(|first| line.admits(first.mode)) {
            line.waiting.pop_front();
            self.last.0 += 1;
            let (token, Waiter { session, request, .. }) = (self.last, first);
            line.holders.insert(token, first);
            let of_session = self.sessions.get_mut(&session).expect("only sessions wait");
            let granted = of_session.requests.get_mut(&request).expect("who waits has a request");
            granted.token = Some(token);
            settled.push(Settled { session, request, token: Some(token) });
        }
        if line.holders.is_empty() && line.waiting.is_empty() {
            self.lines.remove(name);
            if !self.rules.keep(Rule::TokensFence) {
                self.last = Token::default();
            }
        }
    }

    fn takes(&mut self, bytes: usize) -> bool {
        let fits = self.bytes + bytes <= BYTES_MAX;
        if fits {
            self.bytes += bytes;
        }
        fits
    }

    /// The sessions, and how long each lasts without a renewal.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, Duration)> {
        self.sessions.iter().map(|(id, session)| (*id, Duration::from_millis(session.lease_ms)))
    }

    /// A session's lease.
    #[must_use]
    pub fn lease(&self, session: SessionId) -> Option<Duration> {
        self.sessions.get(&session).map(|session| Duration::from_millis(session.lease_ms))
    }

    /// The node of a session's process.
    #[must_use]
    pub fn node(&self, session: SessionId) -> Option<&NodeId> {
        self.sessions.get(&session).map(|session| &session.node)
    }

    /// Whether a request is queued.
    #[must_use]
    pub fn is_waiting(&self, session: SessionId, request: RequestId) -> bool {
        let known = self.sessions.get(&session).and_then(|session| session.requests.get(&request));
        known.is_some_and(|request| request.token.is_none())
    }

    /// A session's grants. `None` if it has ended.
    #[must_use]
    pub fn grants(&self, session: SessionId) -> Option<Vec<Grant>> {
        let granted = |(request, of): (&RequestId, &Request)| {
            Some(Grant { request: *request, name: of.name.clone(), token: of.token? })
        };
        Some(self.sessions.get(&session)?.requests.iter().filter_map(granted).collect())
    }

    /// The names that are held or waited for.
    pub fn lines(&self) -> impl Iterator<Item = (&ServerName, &Line)> {
        self.lines.iter()
    }

    /// The holders and waiters of one name.
    #[must_use]
    pub fn line(&self, name: &ServerName) -> Option<&Line> {
        self.lines.get(name)
    }

    /// The highest token that was ever granted.
    #[must_use]
    pub fn last_token(&self) -> Token {
        self.last
    }

    #[cfg(feature = "sim")]
    pub(crate) fn with_rules(rules: Rules) -> Self {
        Self { rules, ..Self::default() }
    }
}

impl Line {
    /// Whether a request is compatible with the current holders.
    fn admits(&self, mode: Mode) -> bool {
        match mode {
            Mode::Write => self.holders.is_empty(),
            Mode::Read => self.holders.values().all(|holder| holder.mode == Mode::Read),
            Mode::Slot(of) => self.holders.len() < of.get() as usize,
        }
    }
}

/// An upper bound on the encoded size of a request or session with this name.
fn cost(name: &str) -> usize {
    2 * name.len() + 80
}

/// So that a snapshot of everything fits into one message of 4 MiB.
const BYTES_MAX: usize = 3 << 20;

#[cfg(test)]
mod tests;
