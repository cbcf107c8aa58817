//! Deposits into the demo's durable accounts, through sessions of the command line, and their audit.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};
use testkit::{Fleet, PATIENCE, Process, until};

/// Callers that each make one deposit at a time. Dropping this stops them.
pub(super) struct Deposits {
    callers: Vec<JoinHandle<Result<Vec<Receipt>>>>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    acknowledged: AtomicUsize,
    is_stopping: AtomicBool,
}

/// An acknowledged deposit.
pub(super) struct Receipt {
    cents: u32,
    /// The reply: the account after this deposit.
    after: Value,
}

impl Deposits {
    /// Starts two callers with each binary. Each caller goes round these nodes.
    pub(super) fn start(fleet: &Fleet, binaries: [&Path; 2], nodes: &[&str]) -> Self {
        let shared = Arc::<Shared>::default();
        let start = |(at, binary): (usize, &Path)| {
            let sessions = nodes.iter().map(|id| fleet.command(binary, id)).collect();
            let (caller, shared) = (Caller { sessions, at, session: None }, Arc::clone(&shared));
            thread::spawn(move || caller.run(&shared))
        };
        Self { callers: binaries.repeat(2).into_iter().enumerate().map(start).collect(), shared }
    }

    pub(super) fn count(&self) -> usize {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits for about one further deposit into each account.
    pub(super) fn progress(&mut self) -> Result<()> {
        let wanted = self.count() + ACCOUNTS as usize;
        let progressed = until(PATIENCE, || (self.count() >= wanted).then_some(()).context("deposits stall"));
        // A caller only ends early with an error, which says more.
        match self.callers.iter().position(JoinHandle::is_finished) {
            Some(at) => receipts(self.callers.remove(at)).map(drop),
            None => progressed,
        }
    }

    /// Waits for the deposits in progress, so that each has its receipt.
    pub(super) fn stop(mut self) -> Result<Vec<Receipt>> {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        let all = self.callers.drain(..).map(receipts).collect::<Result<Vec<_>>>()?;
        Ok(all.into_iter().flatten().collect())
    }
}

impl Drop for Deposits {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
    }
}

fn receipts(caller: JoinHandle<Result<Vec<Receipt>>>) -> Result<Vec<Receipt>> {
    caller.join().map_err(|_| anyhow!("a caller has panicked"))?
}

struct Caller {
    /// The command that opens a session, for each node.
    sessions: Vec<Command>,
    at: usize,
    session: Option<Process>,
}

impl Caller {
    fn run(mut self, shared: &Shared) -> Result<Vec<Receipt>> {
        // No two deposits have the same amount, so a doubled one cannot hide a lost one.
        static CENTS: AtomicU32 = AtomicU32::new(1);
        let mut receipts = Vec::new();
        while !shared.is_stopping.load(Ordering::Relaxed) {
            let cents = CENTS.fetch_add(1, Ordering::Relaxed);
            let after = until(PATIENCE, || self.deposit(cents)).context("a deposit has failed")?;
            receipts.push(Receipt { cents, after });
            shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            if receipts.len() % SESSION_DEPOSITS == 0 {
                self.session = None;
            }
            thread::sleep(PAUSE);
        }
        Ok(receipts)
    }

    /// A failure ends the session. The retry goes to the next node, with the same idempotency key.
    fn deposit(&mut self, cents: u32) -> Result<Value> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => {
                self.at = (self.at + 1) % self.sessions.len();
                Process::spawn(self.sessions[self.at].stderr(Stdio::null()))?
            }
        };
        let (message, key) = (json!({"cents": cents}), account(cents));
        session.send(&format!("call accounts deposit '{message}' --key {key} --idempotency-key {cents}"))?;
        let mut answer = session.document()?;
        ensure!(answer["ok"] == true, "{answer}");
        self.session = Some(session);
        Ok(answer["data"].take())
    }
}

fn account(cents: u32) -> String {
    format!("account{}", cents % ACCOUNTS)
}

/// Checks that each acknowledged deposit was applied once, and returns their number.
///
/// An account's receipts must have the numbers 1, 2, 3, each must have raised the balance by its own amount, and the last must be stored.
pub(super) fn audit(mut receipts: Vec<Receipt>, stored: impl Fn(&str) -> Result<Value>) -> Result<u64> {
    receipts.sort_by_key(|receipt| receipt.after["deposits"].as_u64());
    let mut accounts = BTreeMap::<String, (u64, u64)>::new();
    let check = |key: &str, found: &Value, (deposits, cents): (u64, u64)| {
        let expected = json!({"deposits": deposits, "cents": cents});
        ensure!(*found == expected, "a deposit into `{key}` was lost or doubled: {found}, not {expected}");
        Ok(())
    };
    for Receipt { cents, after } in receipts {
        let replayed = accounts.entry(account(cents)).or_default();
        *replayed = (replayed.0 + 1, replayed.1 + u64::from(cents));
        check(&account(cents), &after, *replayed)?;
    }
    accounts.iter().try_for_each(|(key, replayed)| check(key, &stored(key)?, *replayed))?;
    Ok(accounts.values().map(|(deposits, _)| deposits).sum())
}

/// Enough for each of 16 shards to have some.
const ACCOUNTS: u32 = 64;
/// Then a caller moves to the next node, so a restarted node gets callers again.
const SESSION_DEPOSITS: usize = 50;
/// Unoptimised nodes share the machine with the callers.
const PAUSE: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_audit_finds_a_lost_and_a_doubled_deposit() {
        let state = |(deposits, cents): (u64, u64)| json!({"deposits": deposits, "cents": cents});
        let passes = |second, stored| {
            let receipts = [(1 + ACCOUNTS, second), (1, (1, 1))];
            let receipts = receipts.map(|(cents, after)| Receipt { cents, after: state(after) });
            audit(receipts.into(), |_| Ok(state(stored))).is_ok()
        };
        assert!(passes((2, 66), (2, 66)));
        assert!(!passes((1, 65), (1, 65)), "the first was lost");
        assert!(!passes((3, 67), (3, 67)), "the first was doubled");
        assert!(!passes((2, 66), (1, 1)), "the last was lost");
        assert!(!passes((2, 66), (3, 131)), "the last was doubled");
    }
}
