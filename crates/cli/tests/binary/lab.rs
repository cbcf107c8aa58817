//! Real nodes in network namespaces. Where those are missing, each test reports that and ends, or fails in the gate.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::ops::Deref;
use std::sync::{Arc, Mutex};

use serde_json::Value;
use testkit::Network;
pub(crate) use testkit::address;
use tokio::process::Command;
use tokio::task::{JoinSet, spawn_blocking};

use crate::support::{Node, Place, Run, eventually, finished, not_tested, running};

/// A network, and the binary on its hosts.
pub(crate) struct Lab {
    network: Arc<Network>,
    nodes: usize,
}

impl Deref for Lab {
    type Target = Network;

    fn deref(&self) -> &Network {
        &self.network
    }
}

impl Lab {
    /// A network with this number of hosts, unless this machine does not allow it.
    pub(crate) async fn new(name: &str, nodes: usize) -> Option<Self> {
        let owned = name.to_owned();
        let network = spawn_blocking(move || Network::new(&owned, nodes)).await.unwrap();
        let network =
            network.map_err(|why| not_tested(name, &format!("network namespaces ({why:#})"))).ok()?;
        Some(Self { network: Arc::new(network), nodes })
    }

    /// Runs code of this process on a host: in a thread that is there, with a runtime of its own.
    #[cfg(target_os = "linux")]
    pub(crate) async fn inside<T: Send + 'static, F: Future<Output = T>>(
        &self,
        at: usize,
        work: impl FnOnce() -> F + Send + 'static,
    ) -> T {
        let network = Arc::clone(&self.network);
        // Not one of tokio's threads, which others use after this.
        let thread = std::thread::spawn(move || {
            network.enter(Some(at)).unwrap();
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work())
        });
        spawn_blocking(|| thread.join().unwrap()).await.unwrap()
    }

    /// Starts a node on each host, and waits until all know all.
    pub(crate) async fn start<'a>(&self, place: &'a Place) -> Vec<Node<'a>> {
        self.start_first(self.nodes, place).await
    }

    /// Starts a node on each of the first so many hosts, and waits until all know all.
    pub(crate) async fn start_first<'a>(&self, count: usize, place: &'a Place) -> Vec<Node<'a>> {
        let mut nodes = Vec::new();
        for at in 0..count {
            let id = format!("n{at}");
            let mut command = self.on(place, at, &[]);
            command
                .args(["--json", "start", &id, "--stop-on-eof", "--listen"])
                .arg(format!("{}:7022", address(at)));
            command.arg("--cookie-file").arg(place.cookie());
            if at > 0 {
                command.args(["--meet", &format!("{}:7022", address(at - 1))]);
            }
            nodes.push(place.started(&id, command).await);
        }
        self.all_alive(place, &(0..count).collect::<Vec<_>>()).await;
        nodes
    }

    /// A program with its arguments, run on a host.
    pub(crate) fn program(&self, place: &Place, at: usize, words: &[impl AsRef<OsStr>]) -> Command {
        let mut command = place.command(&["ip"]);
        command.args(self.command(at).get_args()).args(words);
        command
    }

    /// The binary, run on a host by these words.
    pub(crate) fn on(&self, place: &Place, at: usize, by: &[&str]) -> Command {
        self.program(place, at, &[by, &[env!("CARGO_BIN_EXE_clusterluck")]].concat())
    }

    /// The binary on a host, connected to that host's node.
    fn towards(&self, place: &Place, at: usize) -> Command {
        let mut command = self.on(place, at, &[]);
        command.args(["--json", "-H", &address(at), "-p", "7022", "--cookie-file"]).arg(place.cookie());
        command
    }

    pub(crate) async fn run(&self, place: &Place, at: usize, arguments: &[&str]) -> Run {
        finished(self.towards(place, at).args(arguments)).await
    }

    pub(crate) async fn members(&self, place: &Place, at: usize) -> Vec<Value> {
        let document = self.run(place, at, &["members"]).await.document();
        document["data"].as_array().cloned().unwrap_or_default()
    }

    /// Waits until each of these nodes sees each other of them alive.
    pub(crate) async fn all_alive(&self, place: &Place, nodes: &[usize]) {
        for at in nodes {
            let others: Vec<_> = nodes.iter().copied().filter(|of| of != at).collect();
            self.comes_to_see(place, *at, &others, "alive").await;
        }
    }

    /// Waits until a node sees all of these so.
    pub(crate) async fn comes_to_see(&self, place: &Place, at: usize, of: &[usize], liveness: &str) {
        let what = format!("n{at} sees {of:?} {liveness}");
        eventually(&what, async || {
            let members = self.members(place, at).await;
            let is_so = |of: &usize| {
                let id = format!("n{of}");
                members.iter().any(|member| member["id"] == id.as_str() && member["liveness"] == liveness)
            };
            of.iter().all(is_so)
        })
        .await;
    }

    /// What these nodes tell of what happens, from now on.
    pub(crate) async fn watch(&self, place: &Place, nodes: &[usize]) -> Vec<Watcher> {
        let watchers: Vec<_> = nodes.iter().map(|at| Watcher::of(self, place, *at)).collect();
        let mut weight = 160;
        eventually("all watchers watch", async || {
            weight += 1;
            let changed = self.run(place, nodes[0], &["update", "n0", "-w", &weight.to_string()]).await;
            changed.success && watchers.iter().all(|watcher| !watcher.events().is_empty())
        })
        .await;
        watchers
    }

    pub(crate) async fn insert(&self, place: &Place, at: usize, id: &str) {
        let run = self.run(place, at, &["insert", id, "10.77.99.2", "7022"]).await;
        assert!(run.success, "{run:?}");
    }

    /// Waits until a node has all of these members.
    pub(crate) async fn comes_to_have(&self, place: &Place, at: usize, ids: &[&str]) {
        let what = format!("n{at} has {ids:?}");
        eventually(&what, async || {
            let members = self.members(place, at).await;
            ids.iter().all(|id| members.iter().any(|member| member["id"] == *id))
        })
        .await;
    }
}

/// What one node tells of what happens.
pub(crate) struct Watcher {
    events: Arc<Mutex<Vec<Value>>>,
    _reader: JoinSet<()>,
}

impl Watcher {
    fn of(lab: &Lab, place: &Place, at: usize) -> Self {
        let mut watch = running(lab.towards(place, at).arg("watch"));
        let events = Arc::<Mutex<Vec<Value>>>::default();
        let told = Arc::clone(&events);
        let mut reader = JoinSet::new();
        reader.spawn(async move {
            while let Some(line) = watch.next_line().await {
                let document: Value = serde_json::from_str(&line).unwrap();
                told.lock().unwrap().push(document["data"].clone());
            }
        });
        Self { events, _reader: reader }
    }

    pub(crate) fn events(&self) -> Vec<Value> {
        self.events.lock().unwrap().clone()
    }

    /// Whom the node has ever held for down.
    pub(crate) fn down(&self) -> BTreeSet<String> {
        let downs = self.events().into_iter().filter(|event| event["event"] == "member_down");
        downs.map(|event| event["node"].as_str().unwrap().to_owned()).collect()
    }
}
