//! Nodes on the loopback interface, which any build of `clusterluck` can start and ask.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::{Port, Process, output};

/// A folder with a cookie, and with the data folder and the log of each node. The folder stays when this is dropped.
///
/// A method that takes a node's id panics if the fleet has no such node.
#[derive(Debug)]
pub struct Fleet {
    folder: PathBuf,
    ports: BTreeMap<String, Port>,
    running: BTreeMap<String, Process>,
}

impl Fleet {
    /// Empties the folder, lets the binary write a cookie, and reserves a port for each node.
    pub fn new(folder: &Path, binary: &Path, ids: &[&str]) -> Result<Self> {
        if folder.exists() {
            fs::remove_dir_all(folder).context("removing the files of the last run")?;
        }
        fs::create_dir_all(folder).context("creating a folder for the nodes")?;
        let ports = ids.iter().map(|id| Ok(((*id).to_owned(), Port::reserve()?))).collect::<Result<_>>()?;
        let fleet = Self { folder: folder.to_owned(), ports, running: BTreeMap::new() };
        output(Command::new(binary).args(["cookie", "new"]).arg(fleet.cookie()))?;
        Ok(fleet)
    }

    /// The cookie file.
    pub fn cookie(&self) -> PathBuf {
        self.folder.join("cookie")
    }

    /// A node's data folder.
    pub fn data_dir(&self, id: &str) -> PathBuf {
        self.folder.join(id)
    }

    /// A node's address, which is the same after a restart.
    pub fn address(&self, id: &str) -> String {
        format!("127.0.0.1:{}", self.ports[id].number)
    }

    /// The address that a node has to meet. A node with a data folder finds the others by itself.
    pub fn seed(&self, id: &str) -> Option<String> {
        self.running.keys().next().filter(|_| !self.data_dir(id).exists()).map(|known| self.address(known))
    }

    /// Starts `clusterluck start` with further arguments, and waits until it is ready.
    pub fn start(&mut self, binary: &Path, id: &str, more: &[&str]) -> Result<()> {
        let mut command = self.start_command(binary, id);
        self.spawn(id, command.args(more))?.ready().map(drop)
    }

    /// The command that starts a node.
    pub fn start_command(&self, binary: &Path, id: &str) -> Command {
        let mut command = Command::new(binary);
        command.args(["--json", "start", id, "--stop-on-eof", "--listen", &self.address(id)]);
        command.arg("--cookie-file").arg(self.cookie()).arg("--data-dir").arg(self.data_dir(id));
        command.args(self.seed(id).map(|seed| format!("--meet={seed}")));
        command
    }

    /// Starts any program as a node, and does not wait.
    pub fn spawn(&mut self, id: &str, command: &mut Command) -> Result<&mut Process> {
        let process = Process::node(command, &self.folder.join(format!("{id}.log")))?;
        self.running.insert(id.to_owned(), process);
        Ok(self.running.get_mut(id).expect("it was just inserted"))
    }

    /// Stops a node gracefully.
    pub fn stop(&mut self, id: &str) -> Result<()> {
        self.running.remove(id).with_context(|| format!("`{id}` does not run"))?.stop()
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, id: &str) {
        self.running.remove(id);
    }

    /// The command line, connected to a node.
    pub fn command(&self, binary: &Path, id: &str) -> Command {
        let mut command = Command::new(binary);
        command
            .args(["--json", "--port", &self.ports[id].number.to_string(), "--cookie-file"])
            .arg(self.cookie());
        command
    }

    /// Runs a command on a node, and returns the `data` of its answer.
    pub fn ask(&self, binary: &Path, id: &str, words: &[&str]) -> Result<Value> {
        let answer = output(self.command(binary, id).args(words))?;
        Ok(serde_json::from_str::<Value>(&answer).context("reading an answer of the command line")?["data"]
            .take())
    }
}
