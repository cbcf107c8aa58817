//! The runbooks, the rolling restart and the durable bank on real processes: at full size, and with a limit that needs an idle machine.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use super::Verdict;
use crate::cargo::{self, cargo};
use crate::steps::Tier;
use crate::stopwatch::Stopwatch;

/// Repeats it until the time is up: at least once.
pub(super) fn run(root: &Path, limit: Duration) -> Result<Verdict> {
    let mut test = cargo(root);
    // The whole workspace, so that the build of `cargo test --workspace` serves.
    test.args(["test", "--workspace", "--test", "binary"]).env("TEST_UNREADABLE_MS", "5000");
    Tier::Slow.select(&mut test).env("TEST_FULL_SIZE", "1");
    test.args(["--", "runbooks::", "rolling::", "durable_faults::", "--test-threads=1", "--nocapture"]);
    let (stopwatch, mut rounds) = (Stopwatch::start(), 0);
    while rounds == 0 || stopwatch.passed() < limit {
        rounds += 1;
        if cargo::run(&mut test).is_err() {
            return Ok(Verdict::Failed(format!("round {rounds}, as shown above")));
        }
    }
    Ok(Verdict::Passed(format!("{rounds} rounds of all runbooks; no key was unreadable for more than 5 s")))
}
