//! A node in its own process.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, anyhow, bail};
use clusterluck::control::{Client, Command as ControlCommand};
use clusterluck::netkernel::{Address, Cookie, NodeId};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, Command};

use super::PATIENCE;
use crate::commands::start::STAY;

/// The settings that all nodes of the demo share.
#[derive(Clone)]
pub(super) struct Common {
    pub(super) folder: PathBuf,
    pub(super) cookie_file: PathBuf,
    pub(super) cookie: Cookie,
    pub(super) ring: &'static str,
    /// The founder of the durable store, once nodes are to open it.
    pub(super) founder: Option<&'static str>,
}

/// A running `clusterluck start`. Dropping it kills the process.
pub(super) struct Process {
    pub(super) id: NodeId,
    /// Its advertised address.
    pub(super) address: Address,
    pub(super) listens_at: Address,
    child: Child,
    /// The node stops when this pipe closes, so it cannot outlive this process.
    life: Option<ChildStdin>,
    client: Client,
}

impl Process {
    /// Starts the node, and waits for its ready line. It advertises its `front`, or else its listen address.
    pub(super) async fn start(
        common: &Common,
        id: &str,
        front: Option<&Address>,
        meet: Option<&Address>,
    ) -> Result<Self> {
        let mut child =
            spawn(common, id, front, meet).with_context(|| format!("cannot start a process for `{id}`"))?;
        let life = child.stdin.take();
        let ready = tokio::time::timeout(PATIENCE, ready_line(&mut child)).await;
        let (address, listens_at) = match ready {
            Ok(Ok(addresses)) => addresses,
            Ok(Err(error)) => return Err(abandoned(child, error, id).await),
            Err(_) => return Err(abandoned(child, anyhow!("not ready after {PATIENCE:?}"), id).await),
        };
        let id = NodeId::new(id)?;
        let client = Client::connect(&listens_at, Some(&id), &common.cookie, PATIENCE).await;
        match client {
            Ok(client) => Ok(Self { id, address, listens_at, child, life, client }),
            Err(error) => {
                let error = anyhow::Error::new(error).context("rejects control connections");
                Err(abandoned(child, error, id.as_str()).await)
            }
        }
    }

    /// Runs a command on the node, as the command line does.
    pub(super) async fn ask<C: ControlCommand>(&self, command: &C) -> Result<C::Answer> {
        self.client.run(command).await.with_context(|| format!("`{}` did not execute `{}`", self.id, C::NAME))
    }

    /// Kills the process with SIGKILL, to simulate a crash.
    pub(super) async fn kill(mut self) -> Result<()> {
        self.child.kill().await.with_context(|| format!("cannot kill `{}`", self.id))
    }

    /// Asks the node to stop, and waits until it has exited.
    pub(super) async fn stop(mut self) -> Result<()> {
        drop(self.life.take());
        match tokio::time::timeout(PATIENCE, self.child.wait()).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => bail!("`{}` did not stop gracefully: {status}", self.id),
            Ok(Err(error)) => Err(error).with_context(|| format!("cannot wait for `{}`", self.id)),
            Err(_) => bail!("`{}` was still stopping after {PATIENCE:?}", self.id),
        }
    }

    /// Detaches the node from this process, and returns its process id.
    pub(super) async fn keep(mut self) -> Result<Option<u32>> {
        let mut life = self.life.take().context("its standard input is not piped")?;
        let told = async {
            life.write_all(STAY.as_bytes()).await?;
            life.shutdown().await
        };
        told.await.with_context(|| format!("cannot detach `{}`", self.id))?;
        let id = self.child.id();
        // Dropping the child would kill it.
        std::mem::forget(self.child);
        Ok(id)
    }
}

/// The end of a node's log, for diagnosing a failure.
pub(super) fn log_tail(folder: &Path, id: &str) -> String {
    let Ok(log) = fs::read_to_string(log_file(folder, id)) else { return String::new() };
    let lines: Vec<&str> = log.lines().collect();
    let tail = lines.get(lines.len().saturating_sub(LOG_LINES)..).unwrap_or_default();
    tail.iter().map(|line| format!("  {id}: {line}\n")).collect()
}

fn spawn(common: &Common, id: &str, front: Option<&Address>, meet: Option<&Address>) -> Result<Child> {
    let log = log_file(&common.folder, id);
    let log = File::options().create(true).append(true).open(log).context("its log cannot be written")?;
    let mut command = Command::new(std::env::current_exe()?);
    command
        .args(["--json", "start", id, "--listen", "127.0.0.1:0", "--ring", common.ring])
        .args(meet.map(|address| format!("--meet={address}")))
        .arg("--cookie-file")
        .arg(&common.cookie_file)
        .arg("--data-dir")
        .arg(common.folder.join(id))
        .args(front.map(|address| format!("--advertise={address}")))
        .args(
            common
                .founder
                .iter()
                .flat_map(|founder| ["--durable", founder, "--demo-accounts", "--demo-orders"]),
        )
        .arg(format!("--grace={}s", PATIENCE.as_secs() / 2))
        .arg("--stop-on-eof")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(log)
        .kill_on_drop(true);
    // The user's environment variables are not meant for these nodes.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("CLUSTERLUCK_") && name != "CLUSTERLUCK_LOG" {
            command.env_remove(name);
        }
    }
    // This process handles a terminal interrupt, and stops the nodes in order.
    #[cfg(unix)]
    command.process_group(0);
    Ok(command.spawn()?)
}

/// The node's advertised address and listen address, from its ready line.
async fn ready_line(child: &mut Child) -> Result<(Address, Address)> {
    let output = child.stdout.take().context("its output is not piped")?;
    let mut lines = BufReader::new(output).lines();
    let mut said = String::new();
    let document: Value = loop {
        said += &lines.next_line().await?.context("it exited before it was ready")?;
        // The ready message is one line, but an error may have several.
        match serde_json::from_str(&said) {
            Err(error) if error.is_eof() => {}
            document => break document.with_context(|| format!("it printed `{said}`"))?,
        }
    };
    if let Some(reason) = document["error"]["message"].as_str() {
        bail!("{reason}");
    }
    let data = &document["data"];
    let port = data["port"].as_u64().and_then(|port| u16::try_from(port).ok());
    let (host, port) = data["host"].as_str().zip(port).with_context(|| format!("it printed `{said}`"))?;
    let listens_at = data["listens_at"].as_str().with_context(|| format!("it printed `{said}`"))?;
    Ok((Address::new(host, port)?, listens_at.parse()?))
}

async fn abandoned(mut child: Child, error: anyhow::Error, id: &str) -> anyhow::Error {
    match child.kill().await {
        Ok(()) => error.context(format!("`{id}` did not start")),
        Err(left) => {
            error.context(format!("`{id}` did not start, and its process could not be killed ({left})"))
        }
    }
}

fn log_file(folder: &Path, id: &str) -> PathBuf {
    folder.join(format!("{id}.log"))
}

const LOG_LINES: usize = 15;
