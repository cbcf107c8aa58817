//! The five nodes together.

use std::mem;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use clusterluck::Client;
use clusterluck::control::{Get, Has, Inspect, Inspection, Members};
use clusterluck::netkernel::{Address, Cookie, KeyRing};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::PATIENCE;
use super::kept::{Kept, KeptNode};
use super::process::{Common, Process, log_tail};
use crate::proxy::Network;

/// The nodes of the demonstration, in the order they were started.
pub(super) struct Nodes {
    pub(super) common: Common,
    pub(super) running: Vec<Process>,
    /// The proxy through which they reach each other.
    pub(super) network: Network,
}

impl Nodes {
    pub(super) fn new(folder: PathBuf, cookie: Cookie) -> Self {
        let (cookie_file, network) = (folder.join(COOKIE_FILE), Network::new(&KeyRing::new(cookie.clone())));
        let common = Common { folder, cookie_file, cookie, ring: RING, founder: None };
        Self { common, running: Vec::new(), network }
    }

    /// Starts all five at once.
    pub(super) async fn start(&mut self) -> Result<()> {
        let mut fronts = Vec::new();
        for id in IDS {
            fronts.push(self.front(id).await?);
        }
        let mut fronts = fronts.iter();
        let [a, b, c, d, e] = IDS.map(|id| Process::start(&self.common, id, fronts.next(), None));
        let (a, b, c, d, e) = tokio::try_join!(a, b, c, d, e)?;
        for node in [a, b, c, d, e] {
            self.put(node);
        }
        Ok(())
    }

    /// Starts another node, which meets a running node.
    pub(super) async fn start_one(&mut self, id: &str) -> Result<()> {
        let front = self.front(id).await?;
        let known = self.running.first().context("no node is running")?.address.clone();
        let node = Process::start(&self.common, id, Some(&front), Some(&known)).await?;
        self.put(node);
        Ok(())
    }

    /// Stops all five, and starts them with a durable store.
    pub(super) async fn restart_durable(&mut self) -> Result<()> {
        stop(mem::take(&mut self.running)).await?;
        self.common.founder = Some(IDS[0]);
        self.start().await?;
        self.agreed(IDS.len()).await.map(drop)
    }

    /// Kills all five at once, and starts them again from their disks.
    pub(super) async fn crash(&mut self) -> Result<()> {
        let kills: JoinSet<_> = mem::take(&mut self.running).into_iter().map(Process::kill).collect();
        kills.join_all().await.into_iter().collect::<Result<()>>()?;
        self.start().await
    }

    /// A client that no partition affects.
    pub(super) async fn client(&self) -> Result<Client> {
        let builder = Client::builder().cookie(self.common.cookie.clone()).ring(RING).within(PATIENCE);
        let builder = builder.transport(self.network.bypass());
        let seeds = self.running.iter().map(|node| node.address.to_string());
        let client = seeds.fold(builder, clusterluck::client::Builder::seed).connect().await;
        client.context("the client did not connect")
    }

    /// Restarts all nodes, so that they reach each other without this process's proxy.
    pub(super) async fn restart_detached(&mut self) -> Result<()> {
        stop(mem::take(&mut self.running)).await?;
        for id in IDS {
            let known = self.running.first().map(|node| node.address.clone());
            self.running.push(Process::start(&self.common, id, None, known.as_ref()).await?);
        }
        self.agreed(IDS.len()).await.map(drop)
    }

    async fn front(&mut self, id: &str) -> Result<Address> {
        self.network.front(id, 0).await.context("cannot listen on the loopback interface")
    }

    fn put(&mut self, node: Process) {
        self.network.place(node.id.as_str(), node.listens_at.clone());
        self.running.push(node);
    }

    /// Waits until all nodes see one ring of `members`, all of them connected, and returns it.
    pub(super) async fn agreed(&self, members: usize) -> Result<Inspection> {
        until("the nodes agree on one ring", async || {
            let mut agreed: Option<Inspection> = None;
            for node in &self.running {
                let seen = node.ask(&Inspect { points: false }).await?;
                let whole =
                    seen.members.len() == members && seen.members.iter().all(|member| member.connected);
                if !whole || agreed.as_ref().is_some_and(|first| first.fingerprint != seen.fingerprint) {
                    return Ok(None);
                }
                agreed.get_or_insert(seen);
            }
            Ok(agreed.filter(|ring| ring.ring.as_deref() == Some(RING)))
        })
        .await
    }

    /// Waits until every running node sees that `id` is gone.
    pub(super) async fn missed(&self, id: &str) -> Result<()> {
        until("the other nodes detect the failure", async || {
            for node in &self.running {
                let members = node.ask(&Members {}).await?;
                if members.iter().any(|member| member.node.id == id && member.connected) {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })
        .await
    }

    /// Waits until no node of one side is connected to one of the other.
    pub(super) async fn parted(&self, side: &[&str]) -> Result<()> {
        let on_side = |id: &str| side.contains(&id);
        until("both sides detect the partition", async || {
            for node in &self.running {
                let members = node.ask(&Members {}).await?;
                let mut others =
                    members.iter().filter(|member| on_side(&member.node.id) != on_side(node.id.as_str()));
                if others.any(|member| member.connected) {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })
        .await
    }

    /// Waits until every running node knows that `id` is at `address`.
    pub(super) async fn found(&self, id: &str, address: &Address) -> Result<()> {
        until("all nodes know its new address", async || {
            for node in &self.running {
                if node.ask(&Get { id: id.to_owned() }).await?.port != address.port() {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })
        .await
    }

    /// Waits until this member is present, or absent, on every running node in `among`.
    pub(super) async fn have(&self, among: impl Fn(&str) -> bool, id: &str, wanted: bool) -> Result<()> {
        let what = if wanted { "the nodes know the new member" } else { "the nodes see the removal" };
        until(what, async || {
            for node in self.running.iter().filter(|node| among(node.id.as_str())) {
                if node.ask(&Has { id: id.to_owned() }).await? != wanted {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })
        .await
    }

    /// The process of this id.
    pub(super) fn node(&self, id: &str) -> Result<&Process> {
        let found = self.running.iter().find(|node| node.id.as_str() == id);
        found.ok_or_else(|| anyhow!("node `{id}` is not running"))
    }

    /// Removes the process with this id from the running nodes.
    pub(super) fn take(&mut self, id: &str) -> Result<Process> {
        let at = self.running.iter().position(|node| node.id.as_str() == id);
        Ok(self.running.remove(at.ok_or_else(|| anyhow!("node `{id}` is not running"))?))
    }

    /// Stops all nodes gracefully and concurrently.
    pub(super) async fn stop(self) -> Result<()> {
        stop(self.running).await
    }

    /// Kills all of them.
    pub(super) async fn kill(self) {
        for node in self.running {
            // Killing fails only if the process has already exited.
            drop(node.kill().await);
        }
    }

    /// Detaches all nodes, so that they outlive this process.
    pub(super) async fn keep(self) -> Result<Kept> {
        let mut nodes = Vec::new();
        for node in self.running {
            let (id, address) = (node.id.clone(), node.address.clone());
            nodes.push(KeptNode { id, address, pid: node.keep().await? });
        }
        Ok(Kept { nodes, folder: self.common.folder })
    }

    /// The ends of their logs.
    pub(super) fn log_tails(&self) -> String {
        IDS.iter().map(|id| log_tail(&self.common.folder, id)).collect()
    }
}

async fn stop(nodes: Vec<Process>) -> Result<()> {
    let mut stops = JoinSet::new();
    for node in nodes {
        stops.spawn(node.stop());
    }
    while let Some(stopped) = stops.join_next().await {
        stopped??;
    }
    Ok(())
}

/// Polls until the condition holds, or times out.
pub(super) async fn until<T>(what: &str, mut ask: impl AsyncFnMut() -> Result<Option<T>>) -> Result<T> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(answer) = ask().await? {
            return Ok(answer);
        }
        if Instant::now() > deadline {
            bail!("timed out after {PATIENCE:?} waiting until {what}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) const IDS: [&str; 5] = ["ash", "birch", "cedar", "dogwood", "elm"];
pub(super) const RING: &str = "demo";
pub(super) const COOKIE_FILE: &str = "cookie";

const POLL_INTERVAL: Duration = Duration::from_millis(if cfg!(debug_assertions) { 50 } else { 5 });
