//! How far the operations of this node have spread.

use std::collections::{BTreeMap, BTreeSet};

use netcore::NodeId;

use crate::error::PropagationError;
use crate::proto::ports::{Operation, Reach, Token};
use crate::proto::roster::Fact;

/// The operations of this boot that callers may still wait for.
#[derive(Debug, Default)]
pub(crate) struct Propagation {
    next: u64,
    spreading: BTreeMap<Operation, Spread>,
    waiting: Vec<Waiting>,
}

/// How far one operation has spread.
#[derive(Debug)]
struct Spread {
    facts: Vec<Fact>,
    /// The facts that each member has not acknowledged yet.
    missing: BTreeMap<NodeId, BTreeSet<Fact>>,
}

#[derive(Debug)]
struct Waiting {
    token: Token,
    operation: Operation,
    reach: Reach,
    deadline_ms: u64,
    ask_ms: u64,
}

impl Propagation {
    /// Remembers a new operation by the facts it made.
    pub(crate) fn begin(&mut self, facts: Vec<Fact>) -> Operation {
        let operation = Operation(self.next);
        self.next += 1;
        self.spreading.insert(operation, Spread { facts, missing: BTreeMap::new() });
        if self.spreading.len() > REMEMBERED_MAX {
            self.spreading.pop_first();
        }
        operation
    }

    /// `peer` has these facts.
    pub(crate) fn acknowledged(&mut self, peer: &NodeId, facts: &[Fact]) {
        for Spread { facts: made, missing } in self.spreading.values_mut() {
            if facts.iter().any(|fact| made.contains(fact)) {
                let missing = missing.entry(peer.clone()).or_insert_with(|| made.iter().cloned().collect());
                missing.retain(|fact| !facts.contains(fact));
            }
        }
    }

    /// How many of `members` have all of the operation.
    pub(crate) fn reached(&self, operation: Operation, members: &[NodeId]) -> usize {
        let spread = self.spreading.get(&operation);
        spread.map_or(0, |spread| members.iter().filter(|member| spread.reached(member)).count())
    }

    /// The `members` that have not acknowledged all of the operation, and its facts.
    pub(crate) fn unreached(&self, operation: Operation, members: &[NodeId]) -> (Vec<NodeId>, Vec<Fact>) {
        let Some(spread) = self.spreading.get(&operation) else { return Default::default() };
        let unreached = members.iter().filter(|member| !spread.reached(member)).cloned().collect();
        (unreached, spread.facts.clone())
    }

    /// Starts to wait. `false` if the operation is not remembered.
    pub(crate) fn wait(
        &mut self,
        token: Token,
        operation: Operation,
        reach: Reach,
        deadline_ms: u64,
    ) -> bool {
        let known = self.spreading.contains_key(&operation);
        if known {
            self.waiting.push(Waiting { token, operation, reach, deadline_ms, ask_ms: 0 });
        }
        known
    }

    /// Ends the waits that are over: acknowledged, too late, or forgotten. `reachable` are the `members` that are not down.
    pub(crate) fn ended(
        &mut self,
        now_ms: u64,
        members: &[NodeId],
        reachable: &[NodeId],
    ) -> Vec<(Token, Result<(), PropagationError>)> {
        let mut ended = Vec::new();
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain(|wait| {
            let (asked, needed) = match wait.reach {
                Reach::All => (members, members.len()),
                Reach::Reachable => (reachable, reachable.len()),
                Reach::Members(count) => (members, count.min(members.len())),
            };
            let acknowledged = self.reached(wait.operation, asked);
            let result = if !self.spreading.contains_key(&wait.operation) {
                Err(PropagationError::Forgotten)
            } else if acknowledged >= needed {
                Ok(())
            } else if now_ms >= wait.deadline_ms {
                Err(PropagationError::Deadline { acknowledged, needed })
            } else {
                return true;
            };
            ended.push((wait.token, result));
            false
        });
        self.waiting = waiting;
        ended
    }

    pub(crate) fn set_reach(&mut self, token: Token, reach: Reach) {
        self.waiting.iter_mut().filter(|wait| wait.token == token).for_each(|wait| wait.reach = reach);
    }

    /// Ends a wait without a result.
    pub(crate) fn forget(&mut self, token: Token) {
        self.waiting.retain(|wait| wait.token != token);
    }

    /// Whether any caller is waiting.
    pub(crate) fn is_waited_for(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Ends every wait, because this node is in no ring any more.
    pub(crate) fn abandon(&mut self) -> Vec<(Token, Result<(), PropagationError>)> {
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        waiting.map(|wait| (wait.token, Err(PropagationError::NotInRing))).collect()
    }

    /// The operations to send again now, because a caller waits for them.
    pub(crate) fn due(&mut self, now_ms: u64) -> Vec<Operation> {
        let due = self.waiting.iter_mut().filter(|wait| wait.ask_ms <= now_ms);
        due.map(|wait| {
            wait.ask_ms = now_ms + ASK_MS;
            wait.operation
        })
        .collect()
    }

    /// The next deadline of a wait.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.waiting.iter().map(|wait| wait.deadline_ms.min(wait.ask_ms)).min()
    }
}

impl Spread {
    fn reached(&self, member: &NodeId) -> bool {
        self.facts.is_empty() || self.missing.get(member).is_some_and(BTreeSet::is_empty)
    }
}

/// Propagation remembered.
const REMEMBERED_MAX: usize = 256;

/// The pause before an operation that a caller waits for is sent again.
const ASK_MS: u64 = 300;
