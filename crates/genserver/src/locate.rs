//! Key placement.

use netcore::NodeId;

use crate::address::Addr;
use crate::server::GenServer;
use crate::system::System;

/// Maps keys to nodes. The umbrella crate implements it with the hash ring.
///
/// Answers come from this node's view without waiting, and may be stale. The called node may then reply with
/// [`NotOwner`](crate::CallError::NotOwner).
///
/// Test an implementation with `testing::locate` and `testing::locate_views`, of the feature `test-util`.
pub trait Locate: Send + Sync {
    /// Up to `count` distinct nodes for `key`: the owner, then its replicas in order. A shorter answer is a prefix of a longer
    /// one. `count` may be zero, or as large as `usize::MAX`.
    fn locate(&self, key: &[u8], count: usize) -> Located;

    /// All members, including those that own no keys but may still have data. By default, up to 255 replicas of one key.
    /// Override it if those are not all members.
    fn all_members(&self) -> Vec<NodeId> {
        self.locate(b"", u8::MAX.into()).nodes
    }
}

/// The placement of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Located {
    /// The owner first. Empty if no node owns any key.
    pub nodes: Vec<NodeId>,
    /// Identifies the placement of all keys: nodes whose layouts are equal place every key identically.
    pub layout: [u8; 32],
}

impl Located {
    /// The key's owner.
    #[must_use]
    pub fn owner(&self) -> Option<&NodeId> {
        self.nodes.first()
    }
}

impl System {
    /// The servers named `name` on up to `count` of a key's nodes, in failover order, starting with the owner.
    ///
    /// ```
    /// # use genserver::*;
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Clone, Serialize, Deserialize)] struct Get(String);
    /// # impl Request for Get { type Reply = Option<u64>; }
    /// # impl Wire for Get { const TAG: &'static str = "get"; }
    /// # struct Store;
    /// # impl GenServer for Store { fn routes(routes: &mut Routes<Self>) { routes.call::<Get>(); } }
    /// # impl HandleCall<Get> for Store {
    /// #     async fn call(&mut self, _: Get, reply: ReplyTo<Option<u64>>, _: &mut Cx<Self>) -> Outcome {
    /// #         reply.send(Some(7))
    /// #     }
    /// # }
    /// async fn read(system: &System, ring: &dyn Locate, key: &str) -> Result<Option<u64>, CallError> {
    ///     let mut outcome = Err(CallError::NoReply);
    ///     for store in system.addrs_of_key::<Store>(ring, key.as_bytes(), 3, "store") {
    ///         outcome = store.call(Get(key.into())).await;
    ///         if outcome.is_ok() {
    ///             break;
    ///         }
    ///     }
    ///     outcome
    /// }
    /// # struct Alone(NodeId);
    /// # impl Locate for Alone {
    /// #     fn locate(&self, _: &[u8], count: usize) -> Located {
    /// #         Located { nodes: [self.0.clone()].into_iter().take(count).collect(), layout: [0; 32] }
    /// #     }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::local();
    /// # system.spawn("store", Store).await?;
    /// # assert_eq!(read(&system, &Alone(system.node().clone()), "user:42").await?, Some(7));
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn addrs_of_key<S: GenServer>(
        &self,
        locate: &dyn Locate,
        key: &[u8],
        count: usize,
        name: impl AsRef<str>,
    ) -> Vec<Addr<S>> {
        locate.locate(key, count).nodes.iter().map(|node| self.addr(node, name.as_ref())).collect()
    }
}
