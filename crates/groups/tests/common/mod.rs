//! What the tests share: nodes with groups on a network in memory, and a member that remembers what it hears.
#![expect(clippy::unwrap_used, reason = "test support fails by panicking")]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use genserver::{
    Cx, GenServer, HandleCall, HandleCast, LocalAddr, Outcome, ReplyTo, Request, Routes, System, Wire,
};
use groups::{Change, Groups, Watch};
use netkernel::{
    Address, Cookie, Dispatch, Kernel, MemoryNetwork, Net, NodeId, Noise, Peer, Refusal, Responder,
    ServerName,
};
use serde::{Deserialize, Serialize};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Hands messages to the groups of a node or to its servers.
struct Router {
    servers: Arc<dyn Dispatch>,
    groups: Option<Arc<dyn Dispatch>>,
}

impl Router {
    fn of(&self, server: &ServerName) -> &Arc<dyn Dispatch> {
        self.groups.as_ref().filter(|_| *server == groups::server_name()).unwrap_or(&self.servers)
    }
}

impl Dispatch for Router {
    fn cast(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes) -> Result<(), Refusal> {
        self.of(server).cast(from, server, body)
    }

    fn call(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes, responder: Responder) {
        self.of(server).call(from, server, body, responder);
    }
}

pub(crate) struct Node {
    pub(crate) kernel: Kernel,
    pub(crate) system: System,
    pub(crate) groups: Groups,
}

impl Node {
    pub(crate) async fn start(network: &MemoryNetwork, name: &str) -> Self {
        Self::start_as(network, name, true).await
    }

    /// A node that knows no groups, as those of an earlier release.
    pub(crate) async fn start_without_groups(network: &MemoryNetwork, name: &str) -> Self {
        Self::start_as(network, name, false).await
    }

    async fn start_as(network: &MemoryNetwork, name: &str, has_groups: bool) -> Self {
        let cookie: Cookie = "0".repeat(64).parse().unwrap();
        let config = netkernel::Config::builder(NodeId::new(name).unwrap(), Noise::new(&cookie));
        let config = config.listen(Address::new(name, 0).unwrap()).transport(network.host(name));
        let kernel = Kernel::bind(config.build().unwrap()).await.unwrap();
        let system = System::new(Arc::new(kernel.clone()), genserver::Config::default());
        let groups = Groups::new(system.clone());
        let router = Router { servers: system.dispatch(), groups: has_groups.then(|| groups.dispatch()) };
        kernel.serve(Arc::new(router) as Arc<dyn Dispatch>);
        Self { kernel, system, groups }
    }

    pub(crate) fn id(&self) -> NodeId {
        self.kernel.local().id
    }

    pub(crate) fn connect(&self, other: &Self) {
        self.kernel.connect(&other.id(), &other.kernel.local().address);
    }

    /// A new member of a group.
    pub(crate) async fn guest(&self, group: &str) -> LocalAddr<Guest> {
        let guest = self.system.spawn_unnamed(Guest::default()).await.unwrap();
        self.groups.join(group, &guest).unwrap();
        guest
    }

    /// Waits until this node knows so many members of a group.
    pub(crate) async fn knows(&self, group: &str, members: usize) {
        let mut watch = self.groups.watch::<Guest>(group);
        let known = async {
            while self.groups.members::<Guest>(group).len() != members {
                next(&mut watch).await;
            }
        };
        let known = tokio::time::timeout(60 * SECOND, known).await;
        assert!(known.is_ok(), "{} knows {:?}", self.id(), self.groups.members::<Guest>(group));
    }
}

/// Nodes of these names, each connected with each.
pub(crate) async fn mesh<const N: usize>(network: &MemoryNetwork, names: [&str; N]) -> [Node; N] {
    let mut nodes = Vec::new();
    for name in names {
        let node = Node::start(network, name).await;
        nodes.iter().for_each(|other| node.connect(other));
        nodes.push(node);
    }
    nodes.try_into().ok().unwrap()
}

pub(crate) async fn next(watch: &mut Watch<Guest>) -> Change<Guest> {
    let change = tokio::time::timeout(60 * SECOND, watch.next()).await;
    change.expect("somebody comes or goes").expect("the node runs")
}

/// Remembers what it hears.
#[derive(Default)]
pub(crate) struct Guest(Vec<u32>);

#[derive(Serialize, Deserialize)]
pub(crate) struct Say(pub(crate) u32);

impl Wire for Say {
    const TAG: &'static str = "say";
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Heard;

impl Wire for Heard {
    const TAG: &'static str = "heard";
}

impl Request for Heard {
    type Reply = Vec<u32>;
}

impl GenServer for Guest {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Say>().call::<Heard>();
    }
}

impl HandleCast<Say> for Guest {
    async fn cast(&mut self, Say(number): Say, _cx: &mut Cx<Self>) -> Outcome {
        self.0.push(number);
        Outcome::Continue
    }
}

impl HandleCall<Heard> for Guest {
    async fn call(&mut self, _: Heard, reply: ReplyTo<Vec<u32>>, _cx: &mut Cx<Self>) -> Outcome {
        reply.send(self.0.clone())
    }
}
