//! Members without gossip, for the layers that run on a fixed list of nodes.

use std::collections::BTreeMap;

use netkernel::{Address, BoxFuture, Config, Insecure, Kernel, Net, NodeId};

use super::{Boot, Machine, Member, Result, SECOND};

/// What a program receives that makes its cluster from a kernel and a list. Such members cannot join or leave.
#[derive(Debug)]
pub struct MeshNode(Machine);

impl Boot for MeshNode {
    const IS_MEMBER: bool = true;

    fn boot(machine: Machine) -> Self {
        Self(machine)
    }
}

impl MeshNode {
    /// All members, with their addresses.
    #[must_use]
    pub fn members(&self) -> Vec<(NodeId, Address)> {
        self.0.members().iter().map(|name| place(name)).collect()
    }

    /// This member's kernel, which serves nothing yet.
    ///
    /// # Errors
    ///
    /// The process has a kernel already.
    pub async fn bind(&self) -> Result<Kernel> {
        let (id, address) = place(&self.0.name());
        let config = Config::builder(id, Insecure).listen(address).transport(self.0.transport());
        Ok(Kernel::bind(config.build()?).await?)
    }

    /// Lets the world see the kernel's sessions. In a graceful shutdown it awaits `stop`, and then stops the kernel.
    pub fn register(self, kernel: Kernel, stop: impl Fn() -> BoxFuture<'static, ()> + Send + Sync + 'static) {
        let ids = self.members().into_iter().map(|(id, _)| id).collect();
        self.0.register(Listed { kernel, ids, stop: Box::new(stop) });
    }
}

struct Listed {
    kernel: Kernel,
    ids: Vec<NodeId>,
    stop: Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>,
}

impl Member for Listed {
    fn members(&self) -> BTreeMap<String, bool> {
        let is_up = |id: &NodeId| *id == self.kernel.local().id || self.kernel.is_connected(id);
        self.ids.iter().map(|id| (id.to_string(), is_up(id))).collect()
    }

    fn fingerprint(&self) -> Vec<u8> {
        self.ids.iter().flat_map(|id| id.as_str().bytes()).collect()
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            (self.stop)().await;
            self.kernel.shutdown(SECOND).await;
        })
    }

    fn leave(&self) -> BoxFuture<'_, Result> {
        Box::pin(async { Err(FIXED.into()) })
    }

    fn remove<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Result> {
        Box::pin(async { Err(FIXED.into()) })
    }
}

fn place(name: &str) -> (NodeId, Address) {
    let id = NodeId::new(name).expect("the name of a machine is a node id");
    (id, Address::new(name, 7000).expect("the name of a machine is a host name"))
}

const FIXED: &str = "the members are a fixed list: run the nemesis without `Fault::MEMBERSHIP`";
