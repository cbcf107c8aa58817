//! Maps keys to nodes, by the ring.

use genserver::{Addr, GenServer, Locate, Located};
use gossip::{Preference, RingMember};
use hashring::{Fingerprint, HashRing, RingKey};

use crate::client::Client;
use crate::cluster::Cluster;

/// Uses this node's current view of the ring. Down members keep their places.
impl Locate for Cluster {
    fn locate(&self, key: &[u8], count: usize) -> Located {
        let view = self.view();
        located(view.ring(), view.fingerprint(), key, count)
    }
}

/// Uses the followed member's current view of the ring.
impl Locate for Client {
    fn locate(&self, key: &[u8], count: usize) -> Located {
        let known = self.known();
        located(&known.ring, &known.fingerprint, key, count)
    }
}

fn located(ring: &HashRing<RingMember>, fingerprint: &Fingerprint, key: &[u8], count: usize) -> Located {
    let nodes = ring.replicas(key, count).map(|member| member.id.clone()).collect();
    Located { nodes, layout: *fingerprint.as_bytes() }
}

impl Cluster {
    /// The gen_servers named `name` on up to `count` replicas of a key, in the order in which to try them: the owner
    /// first.
    ///
    /// ```
    /// # use clusterluck::genserver::*;
    /// # use clusterluck::{Cluster, netkernel::Cookie};
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Serialize, Deserialize)] struct Visit(String);
    /// # impl Request for Visit { type Reply = u64; }
    /// # impl Wire for Visit { const TAG: &'static str = "visit"; }
    /// # struct Visits(u64);
    /// # impl GenServer for Visits { fn routes(routes: &mut Routes<Self>) { routes.call::<Visit>(); } }
    /// # impl HandleCall<Visit> for Visits {
    /// #     async fn call(&mut self, _: Visit, reply: ReplyTo<u64>, _: &mut Cx<Self>) -> Outcome {
    /// #         self.0 += 1;
    /// #         reply.send(self.0)
    /// #     }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = Cluster::builder("one").cookie(Cookie::generate()?).start().await?;
    /// # cluster.spawn("visits", Visits(0)).await?;
    /// let visits = cluster.addrs_of_key::<Visits>("user:42", 1, "visits");
    /// let owners = visits.first().expect("the ring has members");
    /// assert_eq!(owners.call(Visit("user:42".into())).await?, 1);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn addrs_of_key<S: GenServer>(&self, key: impl RingKey, count: usize, name: &str) -> Vec<Addr<S>> {
        self.servers().addrs_of_key(self, key.ring_key().as_ref(), count, name)
    }
}

/// A gen_server on a replica of a key.
#[derive(Debug)]
pub struct Replica<S: GenServer> {
    /// The gen_server.
    pub addr: Addr<S>,
    /// Whether to call it: its node is an active member, not stopping and not down. A replica that is not up keeps its place, and
    /// callers skip to the next.
    pub up: bool,
}

impl Cluster {
    /// Like [`addrs_of_key`](Self::addrs_of_key), each with whether this node considers its node up, so that a
    /// caller need not wait for a node that is probably down.
    #[must_use]
    pub fn replicas_of_key<S: GenServer>(
        &self,
        key: impl RingKey,
        count: usize,
        name: &str,
    ) -> Vec<Replica<S>> {
        let view = self.view();
        let replica = |preference: Preference<'_>| Replica {
            addr: self.addr(&preference.member.id, name),
            up: preference.up,
        };
        view.preference(key, count).map(replica).collect()
    }
}

impl Client {
    /// The gen_servers named `name` on up to `count` replicas of a key, the owner first. The client keeps a session
    /// with each of these nodes from now on.
    #[must_use]
    pub fn addrs_of_key<S: GenServer>(&self, key: impl RingKey, count: usize, name: &str) -> Vec<Addr<S>> {
        self.locate(key.ring_key().as_ref(), count).nodes.iter().map(|node| self.addr(node, name)).collect()
    }
}
