//! Nodes with real kernels over a network in memory, which all hold every table.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use genserver::{Locate, Located, System};
use netkernel::{Address, Cookie, Dispatch, Kernel, MemoryNetwork, Net, NodeId, Noise};
use table::{Copies, Table, Tables};

pub(crate) fn id(name: &str) -> NodeId {
    NodeId::new(name).expect("a name")
}

/// These nodes hold everything.
pub(crate) struct On(pub(crate) Vec<NodeId>);

impl Locate for On {
    fn locate(&self, _key: &[u8], count: usize) -> Located {
        let layout = self.0.iter().flat_map(|node| node.as_str().bytes());
        let mut bytes = [0; 32];
        bytes.iter_mut().zip(layout).for_each(|(byte, of)| *byte = of);
        Located { nodes: self.0.iter().take(count).cloned().collect(), layout: bytes }
    }
}

pub(crate) struct Node {
    pub(crate) kernel: Kernel,
    pub(crate) tables: Tables,
}

impl Node {
    /// Starts a node. With a folder its tables are on disk.
    pub(crate) async fn start(network: &MemoryNetwork, name: &str, folder: Option<PathBuf>) -> Self {
        Self::start_behind(network, name, folder, |tables| Arc::new(tables)).await
    }

    /// Starts a node whose incoming messages go through `dispatch`.
    pub(crate) async fn start_behind(
        network: &MemoryNetwork,
        name: &str,
        folder: Option<PathBuf>,
        dispatch: fn(Tables) -> Arc<dyn Dispatch>,
    ) -> Self {
        let cookie: Cookie = "0".repeat(64).parse().expect("a cookie");
        let config = netkernel::Config::builder(id(name), Noise::new(&cookie)).transport(network.host(name));
        let config = config.listen(Address::new(name, 7_000).expect("an address")).build().expect("in range");
        let kernel = Kernel::bind(config).await.expect("the port is free");
        let system = System::new(Arc::new(kernel.clone()), genserver::Config::default());
        let tables = Tables::new(system, folder);
        kernel.serve(dispatch(tables.clone()));
        Self { kernel, tables }
    }

    /// Connects to these nodes, which hold everything from now on.
    pub(crate) fn join(&self, names: &[&str]) {
        for name in names.iter().filter(|name| **name != self.kernel.local().id.as_str()) {
            self.kernel.connect(&id(name), &Address::new(*name, 7_000).expect("an address"));
        }
        self.tables.place(Arc::new(On(names.iter().map(|name| id(name)).collect())));
    }

    /// Ends it as a crash does: nobody is told, and its sessions break.
    pub(crate) async fn stop(self) {
        self.tables.shutdown().await;
        self.kernel.shutdown(std::time::Duration::ZERO).await;
    }
}

/// Nodes of these names, each with a folder of its own.
pub(crate) async fn nodes(network: &MemoryNetwork, names: &[&str], folder: Option<&Path>) -> Vec<Node> {
    let mut nodes = Vec::new();
    for name in names {
        nodes.push(Node::start(network, name, folder.map(|folder| folder.join(name))).await);
    }
    nodes.iter().for_each(|node| node.join(names));
    nodes
}

/// Three replicas of the table `people`, and `dogwood`, which has none. All replicas have synced.
pub(crate) async fn three_and_one(network: &MemoryNetwork) -> (Vec<Node>, [Table<String>; 4]) {
    let names = ["ash", "birch", "cedar", "dogwood"];
    let nodes = nodes(network, &names, None).await;
    let mut tables = Vec::new();
    for node in &nodes {
        tables.push(node.tables.table::<String>("people").open().await.expect("it opens"));
    }
    for table in &tables {
        table.clear().await.expect("every partition has a quorum");
        table.get("ada").copies(Copies::All).await.expect("all replicas answer");
    }
    (nodes, tables.try_into().expect("four nodes"))
}
