//! Runs of the demo's workflow, each of which stays in flight while nodes are replaced.
//!
//! Its two steps ask a warehouse, which answers a request only after the next replacement. Then the run pays in a transaction.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use testkit::{Fleet, PATIENCE, until};

use super::repairs::{self, Batch};

pub(super) struct Orders {
    warehouse: TcpListener,
    /// The steps by their idempotency keys, with whether they get an answer.
    steps: BTreeMap<String, bool>,
    started: u64,
}

impl Orders {
    /// It fills the buyer's account.
    pub(super) fn new(fleet: &Fleet, program: &Path, via: &str) -> Result<Self> {
        let warehouse = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        warehouse.set_nonblocking(true)?;
        let deposit = [
            "call",
            "accounts",
            "deposit",
            r#"{"cents": 1000000}"#,
            "--key",
            "ada",
            "--idempotency-key",
            "1",
        ];
        until(PATIENCE, || fleet.ask(program, via, &deposit))?;
        Ok(Self { warehouse, steps: BTreeMap::new(), started: 0 })
    }

    /// Lets each run take one step, and starts some more.
    pub(super) fn advance(&mut self, fleet: &Fleet, program: &Path, via: &str) -> Result<()> {
        self.steps.values_mut().for_each(|is_answered| *is_answered = true);
        let port = self.warehouse.local_addr()?.port().to_string();
        for _ in 0..AT_ONCE {
            self.started += 1;
            let start = ["workflow", "start", KIND, &self.started.to_string(), &port];
            until(PATIENCE, || fleet.ask(program, via, &start))?;
        }
        self.serve()
    }

    /// Lets all runs end, and checks that each has paid once and has had one idempotency key for each step. Returns their number.
    ///
    /// The finished `batches` have the same kind, and have paid the same shop.
    pub(super) fn audit(
        mut self,
        fleet: &Fleet,
        program: &Path,
        via: &str,
        batches: &[Batch],
    ) -> Result<u64> {
        let runs = self.started + repairs::RUNS * batches.len() as u64;
        let ask = |words: &[&str]| fleet.ask(program, via, words);
        until(PATIENCE, || {
            self.steps.values_mut().for_each(|is_answered| *is_answered = true);
            self.serve()?;
            let _nothing_may_be_retrying = ask(&["workflow", "retry", KIND]);
            let completed = ask(&["workflow", "list", KIND, "--status", "completed", "--max", "1000"])?;
            let count = completed["runs"].as_array().map_or(0, Vec::len) as u64;
            ensure!(count == runs, "{count} of {runs} runs have completed");
            Ok(())
        })?;
        check(
            self.started,
            self.steps.len() as u64,
            self.started + batches.iter().map(Batch::payments).sum::<u64>(),
            &ask(&["call", "accounts", "balance", "--key", "shop"])?,
        )?;
        Ok(runs)
    }

    /// A request that gets no answer fails, and is retried.
    fn serve(&mut self) -> Result<()> {
        while let Ok((connection, _)) = self.warehouse.accept() {
            let Some(key) = idempotency_key(&connection).context("reading from a node")? else { continue };
            if *self.steps.entry(key).or_default() {
                let _its_node_may_have_stopped = (&connection).write_all(b"k");
            }
        }
        Ok(())
    }
}

/// `None` if the node has stopped before it wrote its request.
pub(super) fn idempotency_key(connection: &TcpStream) -> Result<Option<String>> {
    connection.set_nonblocking(false)?;
    connection.set_read_timeout(Some(PATIENCE))?;
    let mut request = String::new();
    let is_whole = BufReader::new(connection).read_line(&mut request).is_ok() && request.ends_with('\n');
    Ok(request.split_whitespace().nth(2).filter(|_| is_whole).map(str::to_owned))
}

fn check(runs: u64, idempotency_keys: u64, payments: u64, shop: &Value) -> Result<()> {
    ensure!(
        idempotency_keys == 2 * runs,
        "{runs} runs of two steps have used {idempotency_keys} idempotency keys"
    );
    ensure!(shop["deposits"] == payments, "the runs have paid {} times, not {payments}", shop["deposits"]);
    Ok(())
}

pub(super) const KIND: &str = "orders";
const AT_ONCE: u64 = 4;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_further_idempotency_key_and_a_further_payment_are_found() {
        let passes = |keys, payments: u64| check(3, keys, 3, &json!({"deposits": payments})).is_ok();
        assert_eq!([passes(6, 3), passes(7, 3), passes(6, 4), passes(6, 2)], [true, false, false, false]);
    }
}
