//! The bank's load and its check outside a simulation, for callers of real processes.

use std::collections::BTreeMap;
use std::time::Duration;

use durable::Durable;
use genserver::Executed;
use netkernel::host::watch;

use super::{ACCOUNTS, Account, Effect, Order, Orders, choose, name, place};
use crate::sim::history::{Operation, Outcome, Promise};
use crate::sim::{Random, Result};

/// The history of all callers in this process. Operations are ordered by their execution here, never by a clock. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub struct Recording(watch::Sender<History>);

#[derive(Debug, Default)]
struct History {
    position: u64,
    operations: BTreeMap<String, Vec<Operation<Effect, u64>>>,
    acknowledged: usize,
    /// The first result that no fault explains.
    violation: Option<String>,
}

impl Recording {
    /// As [`load`](super::load), in real time and twenty times a second. Dropping it leaves an operation with an unknown outcome.
    pub async fn load(self, accounts: Durable<Account>, mut random: Random) {
        loop {
            tokio::time::sleep(Duration::from_millis(1 + random.below(100))).await;
            let (key, order) = choose(&accounts, &mut random, false);
            self.record(&accounts, key, order, random.one_in(8)).await;
        }
    }

    /// Reads every account until that succeeds, so that the history shows a lost last write. Call it after the faults.
    pub async fn read_all(&self, accounts: &Durable<Account>) {
        for key in (0..ACCOUNTS).map(name) {
            while !self.record(accounts, key.clone(), Order::Read, false).await {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }

    /// Waits until this number of further operations have succeeded.
    pub async fn progress(&self, operations: usize) {
        let wanted = self.0.borrow().acknowledged + operations;
        drop(self.0.subscribe().wait_for(|history| history.acknowledged >= wanted).await);
    }

    /// Checks that the orders of each account have returned 1, 2, 3 in real-time order. Returns how many operations have succeeded,
    /// and how many were begun.
    ///
    /// # Errors
    ///
    /// The first promise that is broken.
    pub fn check(&self) -> Result<(usize, usize)> {
        let history = self.0.borrow();
        history.violation.clone().map_or(Ok(()), Err)?;
        for (key, operations) in &history.operations {
            Orders::check(operations).map_err(|violation| {
                let around = operations.iter().skip(violation.operation.saturating_sub(8)).take(12);
                let around: Vec<String> = around.map(|operation| format!("{operation:?}")).collect();
                let culprit = &operations[violation.operation];
                format!("{key} is {}: {culprit:?}, among\n{}", violation.rule, around.join("\n"))
            })?;
        }
        Ok((history.acknowledged, history.operations.values().map(Vec::len).sum()))
    }

    /// Returns whether the order has succeeded.
    async fn record(
        &self,
        accounts: &Durable<Account>,
        key: String,
        order: Order,
        is_repeated: bool,
    ) -> bool {
        let (index, position) = self.change(|history| history.begin(&key, Effect::of(&order)));
        let (result, is_same) = place(accounts, &key, order, is_repeated.then(|| position.to_string())).await;
        self.change(|history| history.end(&key, index, &result, is_same));
        result.is_ok()
    }

    fn change<T: Default>(&self, change: impl FnOnce(&mut History) -> T) -> T {
        let mut result = T::default();
        self.0.send_modify(|history| result = change(history));
        result
    }
}

impl History {
    /// Returns the operation's index among those of its key, and its position.
    fn begin(&mut self, key: &str, effect: Effect) -> (usize, u64) {
        self.position += 1;
        let operations = self.operations.entry(key.to_owned()).or_default();
        operations.push(Operation::begun(effect, self.position));
        (operations.len() - 1, self.position)
    }

    fn end(
        &mut self,
        key: &str,
        index: usize,
        result: &std::result::Result<u64, durable::Error>,
        is_same: bool,
    ) {
        self.position += 1;
        let operation = &mut self.operations.get_mut(key).expect("it has begun")[index];
        operation.returned = self.position;
        match result {
            Ok(orders) => (operation.outcome, operation.ended) = (Outcome::Done(*orders), self.position),
            Err(error) if error.executed() == Executed::No => {
                (operation.outcome, operation.ended) = (Outcome::Refused, self.position);
            }
            Err(_) => {}
        }
        self.acknowledged += usize::from(result.is_ok());
        if !is_same {
            self.violation.get_or_insert(format!("{key}: calls with one idempotency key got two replies"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict on orders that were made one after the other.
    fn passes(results: &[std::result::Result<u64, durable::Error>], is_same: bool) -> bool {
        let recording = Recording::default();
        for result in results {
            recording.change(|history| {
                let (index, _) = history.begin("a", Effect::Count);
                history.end("a", index, result, is_same);
            });
        }
        recording.check().is_ok()
    }

    #[test]
    fn the_check_finds_each_broken_promise() {
        let (refused, unknown) =
            (durable::Error::Overloaded, durable::Error::Unknown { reason: String::new() });
        assert!(passes(&[Ok(1), Err(unknown), Ok(3), Err(refused.clone()), Ok(4)], true));
        assert!(!passes(&[Ok(1), Ok(1)], true), "lost");
        assert!(!passes(&[Ok(1), Ok(3)], true), "doubled");
        assert!(!passes(&[Ok(2), Ok(1)], true), "out of real-time order");
        assert!(!passes(&[Err(refused), Ok(2)], true), "refused, and executed");
        assert!(!passes(&[Ok(1)], false), "two replies");
    }
}
