//! Nodes on networks in memory: each test that needs one runs without latency, and with it.

use std::sync::Arc;

use genserver::{Addr, Config, NodeId, System};
use netkernel::{Address, Cookie, Dispatch, Kernel, MemoryNetwork, Net, Noise, Stopped};

use super::latency::Slow;
use super::{Lab, SECOND};

/// A simulated network, for one test.
#[derive(Clone)]
pub(crate) enum Network {
    /// Bytes arrive at once.
    Memory(MemoryNetwork),
    /// Bytes take a millisecond or two.
    Slow(MemoryNetwork),
}

/// Runs a test on each network, in virtual time.
pub(crate) fn on_each_network<F: Future<Output = ()> + 'static>(test: fn(Network) -> F) {
    for (name, network) in
        [("without", Network::Memory(MemoryNetwork::new())), ("with", Network::Slow(MemoryNetwork::new()))]
    {
        eprintln!("on a network {name} latency");
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().start_paused(true).build().unwrap().block_on(test(network));
    }
}

impl Network {
    /// A node of that name on the host of that name.
    pub(crate) async fn start(&self, name: &'static str, config: Config) -> TestNode {
        self.start_with(name, config, None).await
    }

    /// A node of that name whose messages this takes, instead of its system.
    pub(crate) async fn start_closed(&self, name: &'static str, entrance: Arc<dyn Dispatch>) -> TestNode {
        self.start_with(name, Config::default(), Some(entrance)).await
    }

    async fn start_with(&self, name: &str, config: Config, entrance: Option<Arc<dyn Dispatch>>) -> TestNode {
        let cookie: Cookie = "0".repeat(64).parse().unwrap();
        let kernel = netkernel::Config::builder(super::id(name), Noise::new(&cookie));
        let kernel = kernel.listen(Address::new(name, 0).unwrap());
        let kernel = match self {
            Self::Memory(network) => kernel.transport(network.host(name)),
            Self::Slow(network) => kernel.transport(Slow(network.host(name))),
        };
        let kernel = Kernel::bind(kernel.build().unwrap()).await.unwrap();
        let system = System::new(Arc::new(kernel.clone()), config);
        kernel.serve(entrance.unwrap_or_else(|| system.dispatch()));
        TestNode { system, kernel }
    }

    /// Nodes `a` and `b`, connected, each with a lab named `lab`.
    pub(crate) async fn pair(&self) -> (TestNode, TestNode) {
        let a = self.start("a", Config::default()).await;
        let b = self.start("b", Config::default()).await;
        a.connect(&b);
        b.connect(&a);
        for node in [&a, &b] {
            node.system.spawn("lab", Lab::default()).await.unwrap();
        }
        (a, b)
    }
}

/// One node of a network.
pub(crate) struct TestNode {
    pub(crate) system: System,
    pub(crate) kernel: Kernel,
}

impl TestNode {
    pub(crate) fn id(&self) -> NodeId {
        self.kernel.local().id
    }

    pub(crate) fn connect(&self, other: &Self) {
        self.kernel.connect(&other.id(), &other.kernel.local().address);
    }

    pub(crate) fn disconnect(&self, other: &Self) {
        self.kernel.disconnect(&other.id(), false);
    }

    pub(crate) async fn shutdown(&self) -> Stopped {
        self.kernel.shutdown(SECOND).await
    }

    /// The calls this node still knows of, made here or executed here.
    pub(crate) fn calls_under_way(&self) -> usize {
        self.kernel.peers().iter().map(|peer| peer.calls_pending + peer.calls_executing).sum()
    }

    /// The lab of that name on the other node.
    pub(crate) fn lab_on(&self, other: &Self, name: &str) -> Addr<Lab> {
        self.system.addr(&other.id(), name)
    }
}
