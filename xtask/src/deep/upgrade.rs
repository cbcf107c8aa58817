//! A rolling upgrade from the released build to today's, with real processes under load.
//!
//! Three nodes of the released build form a ring: two stock ones, and one of a user's own program (`examples/traffic`).
//! One after the other is stopped, and started again by today's build, with the same id, data folder and port. Clients of
//! both builds call all three without a pause and cast to the third. The three also hold a table and vote on locks. Two more
//! members, one of each build, write to that table and take locks throughout: no acknowledged write and no held lock may be
//! lost. At last one node goes back to the released build.
//!
//! The durable store is upgraded in a cluster of its own: see [`durable`].

mod builds;
mod clients;
mod deposits;
mod durable;
mod nodes;
mod orders;
mod repairs;
mod voters;

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use self::builds::Build;
pub(super) use self::builds::Prebuilt;
use self::clients::{Clients, Seen, Work};
use self::nodes::Ring;
use super::Verdict;
use crate::released::{LATEST, Release};
use crate::stopwatch::Stopwatch;

/// Runs both clusters, or only `traffic` or `durable`.
pub(super) fn run(root: &Path, limit: Duration, prebuilt: &Prebuilt, only: &str) -> Result<Verdict> {
    ensure!(["", "traffic", "durable"].contains(&only), "--only takes `traffic` or `durable`");
    ensure!(
        prebuilt.from.version == LATEST.version
            || (only == "durable" && prebuilt.from.store_version >= Some(4)),
        "only the latest release works beside this one; `--from 0.1.5 --only durable` checks the fence against older ones"
    );
    let builds = (only != "durable").then(|| prebuilt.builds(root)).transpose()?;
    let binaries = (only != "traffic").then(|| prebuilt.command_lines(root)).transpose()?;
    let (mut total, mut deposits, mut runs) = (Work::default(), 0, 0);
    Ok(repeat(root, prebuilt.from, limit, |folder| {
        let mut figures = Vec::new();
        if let Some(builds) = &builds {
            upgrade(builds, folder, &mut total)?;
            let Work { calls, writes, grants, .. } = total;
            figures.push(format!(
                "{calls} calls, none lost at another node; {writes} writes and {grants} locks, none lost"
            ));
        }
        if let Some([released, new]) = &binaries {
            let version = prebuilt.from.store_version.context("that release has no durable store")?;
            let (more_deposits, more_runs) = durable::upgrade(released, version, new, folder)?;
            deposits += more_deposits;
            runs += more_runs;
            figures.push(format!(
                "{deposits} durable deposits and {runs} runs of a workflow, none lost or doubled"
            ));
        }
        Ok(figures.join("; "))
    }))
}

pub(super) fn mixed_voters(root: &Path, limit: Duration, prebuilt: &Prebuilt) -> Result<Verdict> {
    let [released, new] = prebuilt.command_lines(root)?;
    let figures = "in each, both builds won an election with the other's vote";
    Ok(repeat(root, prebuilt.from, limit, |folder| {
        voters::upgrade(&released, &new, folder).map(|()| figures.to_owned())
    }))
}

/// Upgrades until the time is up, and at least once. Each round returns the figures so far.
fn repeat(
    root: &Path,
    from: Release,
    limit: Duration,
    mut round: impl FnMut(&Path) -> Result<String>,
) -> Verdict {
    let (folder, stopwatch, mut rounds) = (root.join("target/upgrade"), Stopwatch::start(), 0);
    loop {
        rounds += 1;
        match round(&folder) {
            Ok(_) if stopwatch.passed() < limit => {}
            Ok(figures) => {
                return Verdict::Passed(format!("{rounds} upgrades of three nodes from {from}; {figures}"));
            }
            Err(error) => {
                return Verdict::Failed(format!(
                    "upgrade {rounds}: {error:#} (logs in {})",
                    folder.display()
                ));
            }
        }
    }
}

/// One upgrade. Adds the work that succeeded to `total`.
fn upgrade(builds: &[Build; 2], folder: &Path, total: &mut Work) -> Result<()> {
    let [released, today] = builds;
    let mut ring = Ring::form(builds, folder)?;
    let mut clients = Clients::start(builds, &ring.fleet)?;
    // The first report comes when the workers have joined and opened everything.
    let first = clients.report()?;
    ensure!(first.failed() == 0, "at the start: {}", first.failures());
    println!("\n{HEADER}");
    let steps = [(0, today), (1, today), (2, today), (0, released)];
    for (step, (at, build)) in steps.into_iter().enumerate() {
        let (id, back) = (nodes::IDS[at], step == steps.len() - 1);
        // Written by the one build, read by the other.
        ring.write(&builds[step % 2], id, 100 + u32::try_from(step).expect("steps are few"))?;
        sleep(CALM);
        let calm = clients.report()?;
        ensure!(calm.failed() == 0, "before `{id}` was stopped: {}", calm.failures());
        total.add(&calm);

        let replaced = ring.replace(id, build);
        let agreed = replaced.and_then(|()| ring.agree());
        let agreed = match agreed {
            // Going back is no promise: what comes of it is only told.
            Err(error) if back => {
                println!("| `{id}` by the {} build | it cannot: {error:#} |", build.name);
                return Ok(());
            }
            agreed => agreed.with_context(|| format!("`{id}` by {} build", build.name))?,
        };
        let seen = clients.report()?;
        let elsewhere = seen.failed() - seen.failed_at(id);
        println!("{}", row(id, build, agreed, &calm, &seen));
        ensure!(elsewhere == 0, "while `{id}` was replaced: {}", seen.failures());
        total.add(&seen);
    }
    sleep(CALM);
    let calm = clients.report()?;
    ensure!(calm.failed() == 0, "after the last step: {}", calm.failures());
    total.add(&calm);
    Ok(())
}

fn row(id: &str, build: &Build, agreed: Duration, calm: &Seen, seen: &Seen) -> String {
    let mut work = Work::default();
    work.add(calm);
    work.add(seen);
    format!(
        "| `{id}` by the {} build | {:.1} s | {} | {} | {} | {} | {} | {} | {} ms |",
        build.name,
        agreed.as_secs_f64(),
        work.calls,
        work.casts,
        work.writes,
        work.grants,
        seen.failed_at(id),
        seen.failed() - seen.failed_at(id),
        seen.slowest_ms()
    )
}

const HEADER: &str = "\
| replaced | one ring after | calls | casts | writes | locks | failed there | failed elsewhere | slowest call |
|---|---|---|---|---|---|---|---|---|";

/// How long the clients work between two steps, when nothing may fail.
const CALM: Duration = Duration::from_secs(2);
