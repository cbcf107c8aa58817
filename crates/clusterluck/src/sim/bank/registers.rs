//! The bank's load on registers.

use std::collections::BTreeMap;
use std::time::Duration;

use durable::{Error, Read, Registers, Version};

use crate::sim::World;
use crate::sim::history::Model;

/// Reads, sets, removes and conditionally sets a few registers, twice a second. Each must be linearizable.
///
/// It runs for ever, and panics outside a simulation. Give every caller the same registers, which nothing else uses.
pub async fn registers(registers: Registers<u64>) {
    let world = World::current().expect("a workload runs in a simulation");
    let (history, mut random) = (world.history::<Register>(), world.random());
    let mut last_read: BTreeMap<String, (Option<u64>, Version)> = BTreeMap::new();
    loop {
        tokio::time::sleep(Duration::from_millis(1 + random.below(1_000))).await;
        let key = format!("register{}", random.below(REGISTERS));
        let (expected, version) = last_read.get(&key).copied().unwrap_or((None, Version::ABSENT));
        let access = match random.below(8) {
            0 => Access::Remove,
            1 => Access::Set(history.unique()),
            2 | 3 => Access::Swap { expected, new: history.unique() },
            _ => Access::Get,
        };
        let operation = history.begin(&key, access);
        let written = |_| Answer::Written;
        let result = match access {
            Access::Get => registers.get(&key).await.map(|read: Read<u64>| {
                last_read.insert(key, (read.value().copied(), read.version()));
                Answer::Value(read.into_value())
            }),
            Access::Set(value) => registers.set(&key, value).await.map(written),
            Access::Remove => registers.remove(&key).await.map(written),
            Access::Swap { new, .. } => registers.set(&key, new).if_version(version).await.map(written),
        };
        match result {
            Ok(answer) => operation.done(answer),
            Err(Error::Conflict { .. }) => operation.done(Answer::Conflict),
            Err(error) => operation.failed(error.executed(), error),
        }
    }
}

/// The sequential model. No value is written twice, so a value stands for its version.
#[derive(Default, Clone, PartialEq, Eq, Hash)]
struct Register(Option<u64>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    Get,
    Set(u64),
    Remove,
    Swap { expected: Option<u64>, new: u64 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Value(Option<u64>),
    Written,
    Conflict,
}

impl Model for Register {
    type Input = Access;
    type Output = Answer;

    fn apply(&mut self, access: &Access) -> Answer {
        self.0 = match *access {
            Access::Get => return Answer::Value(self.0),
            Access::Swap { expected, .. } if expected != self.0 => return Answer::Conflict,
            Access::Set(new) | Access::Swap { new, .. } => Some(new),
            Access::Remove => None,
        };
        Answer::Written
    }
}

const REGISTERS: u64 = 3;

#[cfg(test)]
mod tests {
    use super::Access::{Get, Remove, Set, Swap};
    use super::Answer::{Conflict, Value, Written};
    use super::*;
    use crate::sim::history::{Operation, Outcome, Promise};

    /// The verdict on operations that were made one after the other, once the register was set to 1.
    fn passes(steps: &[(Access, Answer)]) -> bool {
        let operation = |(position, (access, answer)): (u64, &(Access, Answer))| {
            let mut operation = Operation::begun(*access, 2 * position);
            (operation.outcome, operation.ended) = (Outcome::Done(*answer), 2 * position + 1);
            operation
        };
        let operations: Vec<_> = (0..).zip([(Set(1), Written)].iter().chain(steps)).map(operation).collect();
        Register::check(&operations).is_ok()
    }

    #[test]
    fn the_check_finds_each_broken_promise() {
        let swap = |new| Swap { expected: Some(1), new };
        assert!(passes(&[(swap(2), Written), (swap(3), Conflict), (Remove, Written), (Get, Value(None))]));
        assert!(!passes(&[(Set(2), Written), (Get, Value(Some(1)))]), "stale");
        assert!(!passes(&[(Remove, Written), (Get, Value(Some(1)))]), "returned after its removal");
        assert!(!passes(&[(swap(2), Written), (swap(3), Written)]), "two swaps of one version");
        assert!(!passes(&[(swap(2), Conflict)]), "a conflict without a write");
    }
}
