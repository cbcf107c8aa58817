//! The promises of an exclusive lock.

use super::{Operation, Promise, Violation};

/// What an exclusive lock promises. The key is the lock's name, and each operation outputs the fencing token.
///
/// - `two holders`: once a token was granted or used, no lower one is used.
/// - `token did not rise`: no token is granted twice, and a grant has a higher token than all grants before its request.
#[derive(Debug)]
pub enum Exclusive {}

/// An operation on a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Locking {
    /// Waits for the lock.
    Acquire,
    /// The holder has just made sure that it still holds the lock. Record it without waiting in between.
    Use,
    /// Gives the lock back.
    Release,
}

impl Promise for Exclusive {
    type Input = Locking;
    type Output = u64;

    fn check(operations: &[Operation<Locking, u64>]) -> Result<(), Violation> {
        let (mut last_used, mut grants) = (0, Vec::<(&Operation<_, _>, u64)>::new());
        for (index, operation) in operations.iter().enumerate() {
            match (operation.input, operation.output()) {
                (Locking::Use, Some(&token)) => {
                    let granted = grants.iter().filter(|(grant, _)| grant.precedes(operation));
                    let latest = granted.map(|(_, token)| *token).fold(last_used, u64::max);
                    if token < latest {
                        let message = format!("token {token} is still held after token {latest} was granted");
                        return Err(Violation::new("two holders", index, message));
                    }
                    last_used = token;
                }
                (Locking::Acquire, Some(&token)) => {
                    let conflicts = |(grant, other): &&(&Operation<_, _>, u64)| {
                        *other == token || (*other > token && grant.precedes(operation))
                    };
                    if let Some((_, other)) = grants.iter().find(conflicts) {
                        let message = format!("token {token} was granted after token {other}");
                        return Err(Violation::new("token did not rise", index, message));
                    }
                    grants.push((operation, token));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
