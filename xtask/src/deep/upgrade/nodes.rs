//! Three nodes, each a process, and the command line that looks at them.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use testkit::{Fleet, until};

use super::builds::Build;
use crate::stopwatch::Stopwatch;

/// The last is a user's own program, the others are stock nodes.
pub(super) const IDS: [&str; 3] = ["ash", "birch", "cedar"];

/// The prefix of the workers' ids. They are members too, and are never replaced.
pub(super) const WORKER: &str = "worker-";

pub(super) struct Ring<'a> {
    /// Both command lines must see the same.
    builds: &'a [Build; 2],
    pub(super) fleet: Fleet,
    /// What was written: the weight of each.
    weights: BTreeMap<&'static str, u32>,
}

impl<'a> Ring<'a> {
    /// Starts all by the first build, and waits until they are one ring.
    pub(super) fn form(builds: &'a [Build; 2], folder: &Path) -> Result<Self> {
        let fleet = Fleet::new(folder, &builds[0].clusterluck, &IDS)?;
        let mut ring = Self { builds, fleet, weights: BTreeMap::new() };
        for id in IDS {
            ring.start(&builds[0], id)?;
        }
        ring.agree()?;
        Ok(ring)
    }

    /// Changes a node's weight via another node.
    pub(super) fn write(&mut self, build: &Build, id: &'static str, weight: u32) -> Result<()> {
        let other = IDS.into_iter().find(|other| *other != id).context("there are three nodes")?;
        self.fleet.ask(
            &build.clusterluck,
            other,
            &["update", id, "--weight", &weight.to_string(), "--wait"],
        )?;
        self.weights.insert(id, weight);
        Ok(())
    }

    /// Stops a node gracefully, and restarts it with another build.
    pub(super) fn replace(&mut self, id: &str, build: &Build) -> Result<()> {
        until(AGREED_WITHIN, || self.fleet.ask(&self.builds[1].clusterluck, IDS[0], &["ok-to-stop", id]))
            .with_context(|| format!("`{id}` is never safe to stop"))?;
        self.fleet.stop(id)?;
        self.start(build, id)
    }

    /// Waits until every node shows both command lines the same ring. Returns how long that took.
    pub(super) fn agree(&self) -> Result<Duration> {
        let stopwatch = Stopwatch::start();
        until(AGREED_WITHIN, || self.is_one_ring()).context("no one ring of three")?;
        Ok(stopwatch.passed())
    }

    /// All three are alive and ready, and have the weights that were written.
    fn is_one_ring(&self) -> Result<()> {
        let mut agreed = None;
        for (node, build) in IDS.into_iter().flat_map(|id| self.builds.each_ref().map(|build| (id, build))) {
            self.fleet.ask(&build.clusterluck, node, &["ping", "--ready"])?;
            let seen = self.fleet.ask(&build.clusterluck, node, &["inspect"])?;
            let members = seen["members"].as_array().context("`inspect` lists the members")?;
            let is_there = |id: &&str| {
                members.iter().any(|member| {
                    member["id"] == **id
                        && member["status"] == "member"
                        && member["liveness"] == "alive"
                        && self.weights.get(id).is_none_or(|weight| member["weight"] == *weight)
                })
            };
            let is_same = *agreed.get_or_insert_with(|| seen["fingerprint"].clone()) == seen["fingerprint"];
            let is_worker = |member: &&Value| member["id"].as_str().is_some_and(|id| id.starts_with(WORKER));
            let nodes = members.len() - members.iter().filter(is_worker).count();
            let is_whole = nodes == IDS.len() && IDS.iter().all(is_there);
            ensure!(is_whole && is_same, "`{node}` reports {}, wanted {:?}", seen["members"], self.weights);
        }
        Ok(())
    }

    fn start(&mut self, build: &Build, id: &str) -> Result<()> {
        let (fleet, voters) = (&mut self.fleet, IDS.join(","));
        if id != IDS[2] {
            return fleet.start(&build.clusterluck, id, &["--table", "load", "--locks", &voters]);
        }
        let mut command = Command::new(&build.traffic);
        command.args(["node", id, &fleet.address(id)]).args([fleet.data_dir(id), fleet.cookie()]);
        command.arg(voters).args(fleet.seed(id));
        fleet.spawn(id, &mut command)?.ready().map(drop)
    }
}

/// How long three nodes may take to be one ring after one was replaced.
const AGREED_WITHIN: Duration = Duration::from_secs(30);
