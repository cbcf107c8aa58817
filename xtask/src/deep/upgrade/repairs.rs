//! Runs that the release has begun, cancelled, resumed and rewound, and that finish at a later stage of an upgrade.
//!
//! Each batch has its own warehouse, which does not answer until that stage. Its idempotency keys show which steps have taken effect.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use testkit::{Fleet, PATIENCE, until};

use super::orders::{KIND, idempotency_key};

/// A command line, and the node that it asks.
pub(super) struct Operator<'a> {
    pub(super) fleet: &'a Fleet,
    pub(super) program: &'a Path,
    pub(super) via: &'a str,
}

pub(super) struct Batch {
    /// Of the keys of its runs.
    prefix: String,
    warehouse: TcpListener,
    idempotency_keys: BTreeSet<String>,
    /// Each has shipped and paid once more.
    rewinds: u64,
}

impl Operator<'_> {
    fn ask(&self, verb: &str, arguments: &str) -> Result<Value> {
        let words = Vec::from_iter(["workflow", verb, KIND].into_iter().chain(arguments.split_whitespace()));
        self.fleet.ask(self.program, self.via, &words)
    }

    fn has(&self, count: u64, status: &str, prefix: &str) -> Result<()> {
        let found = self.ask("count", &format!("--status {status} --prefix {prefix}"))?;
        ensure!(
            found["count"] == count,
            "{} of the runs `{prefix}` are {status}, not {count}",
            found["count"]
        );
        Ok(())
    }
}

impl Batch {
    /// All nodes run the release.
    pub(super) fn begin(number: usize, operator: &Operator<'_>) -> Result<Self> {
        let warehouse = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        warehouse.set_nonblocking(true)?;
        let port = warehouse.local_addr()?.port();
        let prefix = format!("batch{number}/");
        let mut batch =
            Self { prefix: prefix.clone(), warehouse, idempotency_keys: BTreeSet::new(), rewinds: 1 };
        operator.ask("start", &format!("{prefix}rewound {port}"))?;
        batch.complete(1, operator)?;
        operator.ask("rewind", &format!("{prefix}rewound --to ship"))?;
        for run in ["begun", "cancelled", "resumed"] {
            operator.ask("start", &format!("{prefix}{run} {port}"))?;
        }
        for run in ["cancelled", "resumed"] {
            operator.ask("cancel", &format!("{prefix}{run}"))?;
        }
        until(PATIENCE, || operator.has(2, "cancelled", &prefix))?;
        operator.ask("resume", &format!("{prefix}resumed"))?;
        Ok(batch)
    }

    /// Resumes the cancelled run, and lets all complete.
    pub(super) fn finish(&mut self, operator: &Operator<'_>) -> Result<()> {
        operator.ask("resume", &format!("--status cancelled --prefix {} --yes", self.prefix))?;
        self.complete(RUNS, operator)?;
        self.audit()
    }

    /// Rewinds the completed runs, and repeats that command. The operator has the new build, whichever build leads the runs.
    pub(super) fn rewind(&mut self, operator: &Operator<'_>) -> Result<()> {
        let rewind = format!("--since 2h --prefix {} --to ship --command-id upgrade --yes", self.prefix);
        for field in ["changed", "already_changed"] {
            let tally = operator.ask("rewind", &rewind)?;
            ensure!(tally[field] == RUNS, "expected {RUNS} runs as `{field}` in {tally}");
            self.complete(RUNS, operator)?;
        }
        self.rewinds += RUNS;
        self.audit()
    }

    /// How often its runs must have paid.
    pub(super) fn payments(&self) -> u64 {
        RUNS + self.rewinds
    }

    fn complete(&mut self, runs: u64, operator: &Operator<'_>) -> Result<()> {
        until(PATIENCE, || {
            while let Ok((connection, _)) = self.warehouse.accept() {
                self.idempotency_keys.extend(idempotency_key(&connection).context("reading from a node")?);
                let _its_node_may_have_stopped = (&connection).write_all(b"k");
            }
            let _nothing_may_be_retrying = operator.ask("retry", "");
            operator.has(runs, "completed", &self.prefix)
        })
    }

    fn audit(&self) -> Result<()> {
        check(self.rewinds, self.idempotency_keys.len() as u64)
    }
}

fn check(rewinds: u64, idempotency_keys: u64) -> Result<()> {
    ensure!(
        idempotency_keys == 2 * RUNS + rewinds,
        "{RUNS} runs of two steps with {rewinds} rewinds have used {idempotency_keys} idempotency keys"
    );
    Ok(())
}

/// Of one batch.
pub(super) const RUNS: u64 = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_that_is_skipped_or_has_a_further_idempotency_key_is_found() {
        assert_eq!([8, 9, 10].map(|keys| check(1, keys).is_ok()), [false, true, false]);
    }
}
