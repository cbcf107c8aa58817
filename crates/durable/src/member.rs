//! The store on a fixed list of members, for programs without gossip.

use std::fmt;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use genserver::System;
use groups::Groups;
use keyed::Owners;
use netkernel::{Address, Dispatch, Kernel, Net, NodeId, Peer, Refusal, Responder, ServerName};
use shards::{FixedMembers, Members, OpenError, Settings};

use crate::service::{Parts, Service};
use crate::store::Store;

/// One node of a store whose members are a list. It dereferences to its [`Service`]. Clones share the node.
///
/// Declare its kinds, and then [`open`](Self::open) it. The example `counters` runs three members. Dropping the last clone closes the
/// files, but only [`shutdown`](Self::shutdown) stops the kernel.
#[derive(Clone)]
pub struct Member {
    service: Service,
    kernel: Kernel,
    groups: Groups,
    /// The first member of the list.
    founder: NodeId,
}

impl Member {
    /// Serves on a kernel that serves nothing yet. `members` includes this node, and is the same list on all of them.
    ///
    /// # Errors
    ///
    /// [`OpenError::Settings`] if the list lacks this node, or has an id twice.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime.
    pub fn new(
        kernel: Kernel,
        members: &[(NodeId, Address)],
        data_dir: impl AsRef<Path>,
    ) -> Result<Self, OpenError> {
        let list = members;
        let members = FixedMembers::connect(&kernel, list)?;
        let system = System::new(Arc::new(kernel.clone()), genserver::Config::default());
        let groups = Groups::new(system.clone());
        let service = Service::new(Parts {
            system: system.clone(),
            groups: groups.clone(),
            topology: Arc::new(members.clone()),
            members: Arc::new(AnyMember(members.clone())),
            data_dir: Some(data_dir.as_ref().to_owned()),
        });
        let named = [(shards::server_name(), service.dispatch()), (groups::server_name(), groups.dispatch())];
        kernel.serve(Arc::new(Layers { named, servers: system.dispatch() }));
        Ok(Self { service, kernel, groups, founder: list[0].0.clone() })
    }

    /// As [`Service::open`]. The first member of the list founds the store, once all others have answered that they have none.
    ///
    /// # Errors
    ///
    /// [`OpenError`]
    pub async fn open(&self, settings: Settings) -> Result<Store, OpenError> {
        let settings = settings.founder(self.founder == self.kernel.local().id);
        self.service
            .open(settings.named_founder(self.founder.as_str(), "the order of the list of members"))
            .await
    }

    /// The groups that handlers [publish](crate::DurableCx::publish) to.
    #[must_use]
    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    /// Hands its shards to the other members, finishes its steps, closes the files and stops the kernel. It waits at most `within`.
    pub async fn shutdown(&self, within: Duration) {
        let began = tokio::time::Instant::now();
        let left = || within.saturating_sub(began.elapsed());
        self.service.hand_over(within / 2).await;
        self.service.finish_work(left() / 8 * 7).await;
        self.service.caller().system().shutdown(left() / 2).await;
        self.service.shutdown().await;
        self.groups.shutdown().await;
        self.kernel.shutdown(left()).await;
    }
}

impl Deref for Member {
    type Target = Service;

    fn deref(&self) -> &Service {
        &self.service
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Member").field(&self.service).finish()
    }
}

struct AnyMember(FixedMembers);

impl Owners for AnyMember {
    fn owner(&self, _name: &str, nth: usize) -> Option<NodeId> {
        self.0.member(nth)
    }

    fn is_connected(&self, node: &NodeId) -> bool {
        self.0.is_connected(node)
    }
}

/// Passes each message to the layer that has its server's name, or else to the gen_servers.
struct Layers {
    named: [(ServerName, Arc<dyn Dispatch>); 2],
    servers: Arc<dyn Dispatch>,
}

impl Layers {
    fn of(&self, server: &ServerName) -> &Arc<dyn Dispatch> {
        self.named.iter().find(|(name, _)| name == server).map_or(&self.servers, |(_, layer)| layer)
    }
}

impl Dispatch for Layers {
    fn cast(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes) -> Result<(), Refusal> {
        self.of(server).cast(from, server, body)
    }

    fn wake_with_room(&self, server: &ServerName, next: &Bytes, waker: &Waker) {
        self.of(server).wake_with_room(server, next, waker);
    }

    fn call(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes, responder: Responder) {
        self.of(server).call(from, server, body, responder);
    }
}
