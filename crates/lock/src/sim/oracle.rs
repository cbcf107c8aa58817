//! The checker of locks. It makes no exceptions.

use std::collections::BTreeMap;

use netcore::ServerName;

use crate::proto::{Mode, RequestId, SessionId, State, Token, Waiter};

/// A request for a lock.
pub(super) type Request = (SessionId, RequestId);

#[derive(Debug, Default)]
pub(super) struct Oracle {
    /// The order in which requests were committed.
    arrivals: BTreeMap<Request, u64>,
    arrived: u64,
    last_token: Token,
    counters: BTreeMap<ServerName, Counter>,
    pub(super) accepted: u64,
    pub(super) refused: u64,
}

/// The resource that a lock protects: a counter that checks fencing tokens, as the guide tells users to.
#[derive(Debug, Default)]
struct Counter {
    value: u64,
    fence: Token,
}

impl Oracle {
    /// A request enters the queue of its lock.
    pub(super) fn arrived(&mut self, request: Request) {
        self.arrived += 1;
        self.arrivals.insert(request, self.arrived);
    }

    /// A grant must have the highest token so far, and must not overtake a request that still waits in `state`.
    pub(super) fn granted(&mut self, request: Request, token: Token, state: &State) -> Result<(), String> {
        let last = std::mem::replace(&mut self.last_token, token);
        if token <= last {
            return Err(format!("token {token} is granted after token {last}"));
        }
        let is_earlier = |waiter: &Waiter| {
            self.arrivals.get(&(waiter.session, waiter.request)) < self.arrivals.get(&request)
        };
        match state
            .lines()
            .find(|(_, line)| line.holders.contains_key(&token) && line.waiting.iter().any(is_earlier))
        {
            Some((name, _)) => Err(format!("a waiter was overtaken at `{name}`")),
            None => Ok(()),
        }
    }

    /// Reads a counter, and fences off lower tokens. `None` if this token is fenced off itself.
    pub(super) fn claim(&mut self, name: ServerName, token: Token) -> Option<u64> {
        let counter = self.counters.entry(name).or_default();
        counter.fence = counter.fence.max(token);
        (counter.fence == token).then_some(counter.value)
    }

    /// A holder writes what it has read plus one. If the counter accepts that, it must not undo another increment.
    pub(super) fn write(&mut self, name: ServerName, token: Token, value: u64) -> Result<(), String> {
        let counter = self.counters.entry(name).or_default();
        if token < counter.fence {
            self.refused += 1;
            return Ok(());
        }
        self.accepted += 1;
        let before = std::mem::replace(&mut counter.value, value);
        if value == before + 1 {
            Ok(())
        } else {
            Err(format!("a write was lost: token {token} writes {value} over {before}"))
        }
    }
}

/// The locks that all processes believe they hold at one moment must be compatible.
pub(super) fn check_holders(believed: &[(&ServerName, Mode, Token)]) -> Result<(), String> {
    for (name, mode, _) in believed {
        let holders = believed.iter().filter(|(other, ..)| other == name).map(|(.., token)| token.0);
        let (count, tokens) = (holders.clone().count(), || holders.collect::<Vec<_>>());
        match mode {
            Mode::Write if count > 1 => {
                return Err(format!("`{name}` has two holders, with tokens {:?}", tokens()));
            }
            Mode::Slot(slots) if count > slots.get() as usize => {
                return Err(format!("`{name}` has more holders than slots, with tokens {:?}", tokens()));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Once no process wants a lock any more, all must be free.
pub(super) fn check_end(state: &State) -> Result<(), String> {
    match state.lines().next() {
        Some((name, line)) => Err(format!("`{name}` is held by nobody, and not free: {line:?}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
