//! The clients and workers of both builds, and what they saw.

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::Result;
use serde_json::Value;
use testkit::{Fleet, Process};

use super::builds::Build;
use super::nodes::{IDS, WORKER};

/// Each has a name such as "the new worker".
pub(super) struct Clients(Vec<(String, Process)>);

impl Clients {
    /// A client and a worker of each build.
    pub(super) fn start(builds: &[Build], fleet: &Fleet) -> Result<Self> {
        let (mut clients, seed) = (Vec::new(), fleet.address(IDS[0]));
        for build in builds {
            let (mut client, mut worker) = (Command::new(&build.traffic), Command::new(&build.traffic));
            client.arg("client").arg(fleet.cookie()).arg(&seed).args(IDS);
            worker.args(["worker", &format!("{WORKER}{}", build.name)]).arg(fleet.cookie());
            worker.args([&seed, &IDS.join(",")]);
            for (role, mut command) in [("client", client), ("worker", worker)] {
                clients.push((format!("the {} {role}", build.name), Process::spawn(&mut command)?));
            }
        }
        Ok(Self(clients))
    }

    /// What they saw since the last report, calls under way included. They go on at once.
    pub(super) fn report(&mut self) -> Result<Seen> {
        self.0.iter_mut().try_for_each(|(_, process)| process.send(""))?;
        let mut seen = BTreeMap::new();
        for (name, process) in &mut self.0 {
            seen.insert(name.clone(), serde_json::from_value(process.document()?)?);
        }
        Ok(Seen(seen))
    }
}

/// Counts of operations that succeeded.
#[derive(Default)]
pub(super) struct Work {
    pub(super) calls: u64,
    pub(super) casts: u64,
    pub(super) writes: u64,
    pub(super) grants: u64,
}

impl Work {
    pub(super) fn add(&mut self, seen: &Seen) {
        self.calls += seen.all("calls").sum::<u64>();
        self.casts += seen.all("casts").sum::<u64>();
        self.writes += seen.all("writes").sum::<u64>();
        self.grants += seen.all("grants").sum::<u64>();
    }
}

/// What each client saw of each node, and what each worker saw of `table` and `locks`.
pub(super) struct Seen(BTreeMap<String, BTreeMap<String, Value>>);

impl Seen {
    pub(super) fn failed(&self) -> u64 {
        self.all("failed").sum()
    }

    pub(super) fn failed_at(&self, id: &str) -> u64 {
        self.0.values().filter_map(|nodes| nodes.get(id)?["failed"].as_u64()).sum()
    }

    pub(super) fn slowest_ms(&self) -> u64 {
        self.all("slowest_ms").max().unwrap_or_default()
    }

    /// The first failure at each node, as each client tells it.
    pub(super) fn failures(&self) -> String {
        let mut said = Vec::new();
        for (name, nodes) in &self.0 {
            for (id, seen) in nodes {
                if let Some(why) = seen["failure"].as_str() {
                    said.push(format!("{} operations of {name} at `{id}` failed: {why}", seen["failed"]));
                }
            }
        }
        said.join("; ")
    }

    fn all(&self, figure: &'static str) -> impl Iterator<Item = u64> {
        self.0.values().flat_map(BTreeMap::values).filter_map(move |seen| seen[figure].as_u64())
    }
}
