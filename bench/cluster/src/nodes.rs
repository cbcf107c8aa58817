//! A cluster whose nodes are child processes of the benchmark.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clusterluck::app::App;
use clusterluck::durable::names::Server;
use clusterluck::durable::{Archive, Settings};
use clusterluck::netkernel::Cookie;
use clusterluck::{Builder, Client, Cluster};
use tempfile::TempDir;
use testkit::Process;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};

use crate::account::{self, Account};
use crate::cart::{self, Cart};
use crate::counter::{Counter, KIND};
use crate::{Failure, PATIENCE, flows, shelf};

pub const TABLE: &str = "values";
pub const BUCKET: &str = "s3://backups/bench";
pub const VOTERS: [&str; 3] = ["n0", "n1", "n2"];

/// In place of a number of shards: the default of a new store, which grows with the cluster.
pub const GROWING: u16 = 0;
/// The default of the latest release.
pub const RELEASED_SHARDS: u16 = 16;

/// What the nodes run.
#[derive(Clone, Copy)]
pub enum Layer {
    Durable {
        shards: u16,
    },
    /// A new store with the default settings, and an [archive](Nodes::archive) on the same disk.
    Archived,
    /// The same, with its archive in [`BUCKET`]. The nodes inherit the `AWS_` variables.
    ArchivedToS3,
    /// A durable store with the kinds of [`shelf`].
    Collections,
    /// A durable store with the kinds of [`account`].
    Accounts,
    /// A durable store with the counters, the accounts, the carts, and the workflows of [`flows`].
    Workflows {
        shards: u16,
    },
    /// The benchmark serves the role `node` itself, in place of [`serve_if_node`].
    Custom,
    Locks,
    Table,
}

pub struct Nodes {
    pub processes: Vec<Process>,
    addresses: Vec<String>,
    program: PathBuf,
    layer: Layer,
    folder: TempDir,
}

impl Nodes {
    /// Returns when all are ready.
    pub fn start(count: usize, layer: Layer) -> Result<Self, Failure> {
        Self::start_program(std::env::current_exe()?, count, layer)
    }

    /// Like [`start`](Self::start), with the nodes of another build of a benchmark.
    pub fn start_program(program: PathBuf, count: usize, layer: Layer) -> Result<Self, Failure> {
        let folder = tempfile::tempdir()?;
        let mut nodes = Self { processes: Vec::new(), addresses: Vec::new(), program, layer, folder };
        Cookie::generate()?.write_new_file(&nodes.cookie())?;
        for index in 0..count {
            let (process, address) = nodes.spawn(index, nodes.addresses.first())?;
            nodes.processes.push(process);
            nodes.addresses.push(address);
        }
        block_in_place(|| nodes.processes.iter_mut().try_for_each(|process| process.line().map(drop)))?;
        Ok(nodes)
    }

    /// Waits until a growing store of three nodes has its second shard. With one it would be faster than users find it.
    pub async fn await_growth(&self) -> Result<(), Failure> {
        let client = self.client().await?;
        let counters = client.durable::<()>(KIND);
        let deadline = Instant::now() + 2 * GROWN_WITHIN;
        for number in 0_u64.. {
            if counters.key(number.to_string()).inspect().await?.shard > 0 {
                break;
            } else if Instant::now() > deadline {
                return Err("the store has not grown".into());
            }
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    /// The index of a node that leads a shard. With fewer shards than nodes some lead none, and their failure costs little.
    pub async fn leader(&self) -> Result<usize, Failure> {
        let client = self.client().await?;
        let leader = client.durable::<()>(KIND).key("0").inspect().await?.leader;
        Ok(leader.as_str().trim_start_matches('n').parse()?)
    }

    pub async fn client(&self) -> Result<Client, Failure> {
        Ok(Client::builder().cookie_file(self.cookie()).seed(&self.addresses[0]).connect().await?)
    }

    /// The command line, about to operate the first node.
    pub fn command_line(&self, binary: &str) -> Result<Command, Failure> {
        let (_, port) = self.addresses[0].rsplit_once(':').ok_or("an address has a port")?;
        let mut command = Command::new(binary);
        command.args(["--port", port, "--cookie-file"]).arg(self.cookie());
        Ok(command)
    }

    /// A member in this process that stores nothing, for the layers that a client cannot use.
    pub async fn caller(&self) -> Result<Cluster, Failure> {
        Ok(self.weightless().start_joined(PATIENCE).await?)
    }

    /// The same with an open store, for the commands of an operator.
    pub async fn operator(&self) -> Result<clusterluck::app::Node, Failure> {
        Ok(App::new().founder(VOTERS[0]).start(self.weightless()).await?)
    }

    fn weightless(&self) -> Builder {
        builder("caller", self.folder.path()).weight(0).meet(&self.addresses[0])
    }

    /// Shuts a node down, unless it was killed.
    pub fn stop(&mut self, index: usize) -> Result<(), Failure> {
        let process = &mut self.processes[index];
        if process.status().is_none() {
            block_in_place(|| process.stop())?;
        }
        Ok(())
    }

    /// Starts a stopped node, and returns how long it took to become ready.
    pub fn restart(&mut self, index: usize) -> Result<Duration, Failure> {
        let (began, seed) = (Instant::now(), &self.addresses[(index + 1) % self.addresses.len()]);
        (self.processes[index], self.addresses[index]) = self.spawn(index, Some(seed))?;
        block_in_place(|| self.processes[index].line())?;
        Ok(began.elapsed())
    }

    pub fn data_dir(&self, index: usize) -> PathBuf {
        self.folder.path().join(format!("n{index}"))
    }

    pub fn archive(&self) -> PathBuf {
        self.folder.path().join(ARCHIVE)
    }

    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    pub fn cookie(&self) -> PathBuf {
        self.folder.path().join("cookie")
    }

    fn spawn(&self, index: usize, seed: Option<&String>) -> Result<(Process, String), Failure> {
        let layer = match self.layer {
            Layer::Durable { shards } => shards.to_string(),
            Layer::Collections => "collections".to_owned(),
            Layer::Archived => "archived".to_owned(),
            Layer::ArchivedToS3 => "s3".to_owned(),
            Layer::Accounts => "accounts".to_owned(),
            Layer::Workflows { shards } => format!("workflows {shards}"),
            Layer::Custom => "custom".to_owned(),
            Layer::Locks => "locks".to_owned(),
            Layer::Table => "table".to_owned(),
        };
        let mut command = Command::new(&self.program);
        command.args(["node", &format!("n{index}"), &layer]).arg(self.folder.path()).args(seed);
        let mut process = Process::spawn(&mut command)?;
        let address = block_in_place(|| process.line())?;
        Ok((process, address))
    }
}

pub fn builder(id: &str, folder: &Path) -> Builder {
    Cluster::builder(id).cookie_file(folder.join("cookie")).data_dir(folder.join(id))
}

fn with_shards(shards: u16) -> impl FnOnce(Settings) -> Settings {
    move |settings| if shards == GROWING { settings.growing() } else { settings.shards(shards) }
}

/// Runs a node and exits, if this process was started as one. Each benchmark calls it first.
///
/// A node prints its address, then an empty line when it is ready. It stops when its input ends.
pub async fn serve_if_node() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [role, id, layer, folder, seed @ ..] = &arguments[..] else { return Ok(()) };
    if role != "node" {
        return Ok(());
    }
    let builder = seed.iter().fold(builder(id, Path::new(folder)), Builder::meet);
    let (cluster, store) = match app_of(layer, Path::new(folder))? {
        Some(app) => {
            let node = app.founder(VOTERS[0]).start(builder).await?;
            (Cluster::clone(&node), Some(node.store().clone()))
        }
        None => (builder.start().await?, None),
    };
    println!("{}", cluster.address());
    let mut kept = (None, None);
    match layer.as_str() {
        "locks" => kept.0 = Some(cluster.locks(VOTERS).await?),
        "table" => kept.1 = Some(cluster.table::<String>(TABLE).open().await?),
        _ => {}
    }
    if let Some(store) = store {
        store.ready(PATIENCE).await?;
    }
    while !cluster.health().await.obstacles.is_empty() {
        sleep(Duration::from_millis(50)).await;
    }
    println!();
    tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new())).await??;
    cluster.shutdown(PATIENCE).await;
    std::process::exit(0)
}

/// `None` for a layer without a store.
fn app_of(layer: &str, folder: &Path) -> Result<Option<App>, Failure> {
    let (accounts, counters) = (Server::<Account>::named(account::KIND), Server::<Counter>::named(KIND));
    let archived = |archive| App::new().settings(Settings::growing).archive(archive).server(counters);
    Ok(Some(match layer {
        "locks" | "table" => return Ok(None),
        "collections" => shelf::declare(App::new().server(counters)),
        "archived" => {
            std::fs::create_dir_all(folder.join(ARCHIVE))?;
            archived(Archive::folder(folder.join(ARCHIVE)))
        }
        "s3" => archived(BUCKET.parse()?),
        "accounts" => App::new()
            .settings(with_shards(GROWING))
            .server(accounts)
            .server(Server::<Account>::named(account::PLAIN_KIND)),
        _ => match layer.strip_prefix("workflows ") {
            Some(shards) => flows::app()
                .settings(with_shards(shards.parse()?))
                .server(accounts)
                .server(Server::<Cart>::named(cart::KIND))
                .server(counters),
            None => App::new().settings(with_shards(layer.parse()?)).server(counters),
        },
    }))
}

const GROWN_WITHIN: Duration = Duration::from_secs(60);
const ARCHIVE: &str = "archive";

/// As [`serve_if_node`], for a benchmark with an app of its own.
pub async fn serve_app(app: App, id: &str, folder: &str, seeds: &[String]) -> Result<(), Failure> {
    let builder = seeds.iter().fold(builder(id, folder.as_ref()), Builder::meet);
    let node = app.founder(VOTERS[0]).start(builder).await?;
    println!("{}", node.address());
    while !node.health().await.obstacles.is_empty() {
        sleep(Duration::from_millis(50)).await;
    }
    println!();
    block_in_place(|| std::io::stdin().read_to_end(&mut Vec::new()))?;
    node.shutdown(PATIENCE).await;
    Ok(())
}
