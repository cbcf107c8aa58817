//! Three nodes, each a process, and the command line that looks at them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::builds::Build;
use crate::cargo;
use crate::stopwatch::Stopwatch;

/// The last is a user's own program, the others are stock nodes.
pub(super) const IDS: [&str; 3] = ["ash", "birch", "cedar"];

/// The prefix of the workers' ids. They are members too, and are never replaced.
pub(super) const WORKER: &str = "worker-";

pub(super) struct Ring<'a> {
    /// Both command lines must see the same.
    builds: &'a [Build; 2],
    folder: &'a Path,
    pub(super) cookie: PathBuf,
    nodes: Vec<Node>,
    /// What was written: the weight of each.
    weights: BTreeMap<&'static str, u32>,
}

impl<'a> Ring<'a> {
    /// Starts all by the first build, and waits until they are one ring.
    pub(super) fn form(builds: &'a [Build; 2], folder: &'a Path) -> Result<Self> {
        let cookie = folder.join("cookie");
        output(Command::new(&builds[0].clusterluck).args(["cookie", "new"]).arg(&cookie))?;
        let mut ring = Self { builds, folder, cookie, nodes: Vec::new(), weights: BTreeMap::new() };
        for id in IDS {
            let node = ring.start(&builds[0], id, "127.0.0.1:0")?;
            ring.nodes.push(node);
        }
        ring.agree()?;
        Ok(ring)
    }

    /// Where the first node listens.
    pub(super) fn address(&self) -> String {
        self.nodes[0].address()
    }

    /// Gives a node a weight by way of another.
    pub(super) fn write(&mut self, build: &Build, id: &'static str, weight: u32) -> Result<()> {
        let other = self.nodes.iter().find(|node| node.id != id).context("there are three nodes")?;
        self.ask(build, other, &["update", id, "--weight", &weight.to_string(), "--wait"])?;
        self.weights.insert(id, weight);
        Ok(())
    }

    /// Stops a node in good order, and starts it by another build where it was.
    pub(super) fn replace(&mut self, at: usize, build: &Build) -> Result<()> {
        let (id, address) = (self.nodes[at].id, self.nodes[at].address());
        self.await_ok_to_stop(at)?;
        self.nodes[at].stop()?;
        self.nodes[at] = self.start(build, id, &address)?;
        Ok(())
    }

    /// As the runbook says: `ok-to-stop`, and while that depends on an older release, `compare` and `locks`.
    fn await_ok_to_stop(&self, at: usize) -> Result<()> {
        let ask = |words: &[&str]| self.ask(&self.builds[1], &self.nodes[0], words);
        let check = || {
            ask(&["ok-to-stop", self.nodes[at].id]).map(drop).or_else(|_| {
                ask(&["table", "load", "compare"])?;
                let voters = ask(&["locks"])?["voters"].take();
                let is_current =
                    |voter: &Value| voter["behind"].as_u64().is_some_and(|behind| behind <= BEHIND_MAX);
                ensure!(
                    voters.as_array().is_some_and(|all| all.iter().all(is_current)),
                    "a voter is behind: {voters}"
                );
                Ok(())
            })
        };
        let stopwatch = Stopwatch::start();
        while let Err(error) = check() {
            ensure!(
                stopwatch.passed() < AGREED_WITHIN,
                "`{}` is never safe to stop: {error:#}",
                self.nodes[at].id
            );
            sleep(LOOK);
        }
        Ok(())
    }

    /// Waits until every node tells both command lines of one ring, in which all three are alive and ready, and
    /// all that was written is there. Gives how long that took.
    pub(super) fn agree(&self) -> Result<Duration> {
        let stopwatch = Stopwatch::start();
        loop {
            match self.differ()? {
                None => return Ok(stopwatch.passed()),
                Some(why) if stopwatch.passed() > AGREED_WITHIN => {
                    bail!("no one ring of three within {AGREED_WITHIN:?}: {why}")
                }
                Some(_) => sleep(LOOK),
            }
        }
    }

    /// What is not as it should be, if anything is.
    fn differ(&self) -> Result<Option<String>> {
        let mut agreed = None;
        for node in &self.nodes {
            for build in self.builds {
                if let Err(error) = self.ask(build, node, &["ping", "--ready"]) {
                    return Ok(Some(format!("{error:#}")));
                }
                let seen = self.ask(build, node, &["inspect"])?;
                let members = seen["members"].as_array().context("`inspect` lists the members")?;
                let is_there = |id: &&str| {
                    let weight = self.weights.get(id).map(|weight| Value::from(*weight));
                    members.iter().any(|member| {
                        member["id"] == **id
                            && member["status"] == "member"
                            && member["liveness"] == "alive"
                            && weight.as_ref().is_none_or(|weight| member["weight"] == *weight)
                    })
                };
                let fingerprint = seen["fingerprint"].clone();
                let same = *agreed.get_or_insert_with(|| fingerprint.clone()) == fingerprint;
                let is_worker =
                    |member: &&Value| member["id"].as_str().is_some_and(|id| id.starts_with(WORKER));
                let nodes = members.len() - members.iter().filter(is_worker).count();
                if nodes != IDS.len() || !IDS.iter().all(is_there) || !same {
                    return Ok(Some(format!(
                        "`{}` tells of {}, wanted {:?}",
                        node.id, seen["members"], self.weights
                    )));
                }
            }
        }
        Ok(None)
    }

    /// What the command line of a build is told by a node.
    fn ask(&self, build: &Build, node: &Node, words: &[&str]) -> Result<Value> {
        let mut command = Command::new(&build.clusterluck);
        command
            .args(["--json", "--port", &node.port.to_string(), "--cookie-file"])
            .arg(&self.cookie)
            .args(words);
        let said = output(&mut command)?;
        let mut document: Value =
            serde_json::from_slice(&said).context("reading an answer of the command line")?;
        ensure!(document["ok"] == true, "`{}` said {document}", cargo::show(&command));
        Ok(document["data"].take())
    }

    fn start(&self, build: &Build, id: &'static str, listen: &str) -> Result<Node> {
        let data = self.folder.join(id);
        let mut command;
        let own = id == IDS[IDS.len() - 1];
        if own {
            command = Command::new(&build.traffic);
            command.args(["node", id, listen]).arg(data).arg(&self.cookie).arg(IDS.join(","));
        } else {
            command = Command::new(&build.clusterluck);
            command.args(["--json", "start", id, "--listen", listen, "--stop-on-eof", "--data-dir"]);
            command.arg(data).arg("--cookie-file").arg(&self.cookie);
            command.args(["--table", "load", "--locks", &IDS.join(",")]);
        }
        // Once a node has its data folder, it finds the others by itself.
        if let Some(known) = self.nodes.first().filter(|_| self.nodes.len() < IDS.len()) {
            command.args((!own).then_some("--meet")).arg(known.address());
        }
        Node::start(command, id, self.folder)
    }
}

/// A node in a process of its own. It ends with its standard input.
pub(super) struct Node {
    id: &'static str,
    pub(super) port: u64,
    process: Child,
    life: Option<ChildStdin>,
}

impl Node {
    /// Waits until it listens. Its log goes into `folder`.
    pub(super) fn start(mut command: Command, id: &'static str, folder: &Path) -> Result<Self> {
        let log = File::options().create(true).append(true).open(folder.join(format!("{id}.log")))?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut process = command.spawn().with_context(|| format!("starting `{}`", cargo::show(&command)))?;
        let life = process.stdin.take();
        let mut line = String::new();
        BufReader::new(process.stdout.take().context("its output is piped")?).read_line(&mut line)?;
        let port = serde_json::from_str(&line).ok().and_then(|ready: Value| ready["data"]["port"].as_u64());
        let node = Self { id, port: port.unwrap_or_default(), process, life };
        ensure!(node.port != 0, "`{id}` did not start: {}", line.trim());
        Ok(node)
    }

    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(super) fn stop(&mut self) -> Result<()> {
        drop(self.life.take());
        let ended = self.process.wait()?;
        ensure!(ended.success(), "`{}` did not stop in good order: {ended}", self.id);
        Ok(())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // One that cannot be killed has ended.
        let _ended = self.process.kill();
        let _status = self.process.wait();
    }
}

pub(super) fn output(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.stdin(Stdio::null()).output().with_context(|| cargo::show(command))?;
    let said = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "`{}` failed: {}", cargo::show(command), said.trim());
    Ok(output.stdout)
}

/// How long three nodes may take to be one ring after one was replaced.
const AGREED_WITHIN: Duration = Duration::from_secs(30);
/// The pause between two looks at all nodes.
const LOOK: Duration = Duration::from_millis(50);
/// A voter under load is always a few entries behind.
const BEHIND_MAX: u64 = 64;
