//! The store on a fixed list of members, for programs without gossip.

use std::fmt;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use genserver::System;
use groups::Groups;
use keyed::Owners;
use netkernel::dispatch::Routes;
use netkernel::{Address, Kernel, Net, NodeId};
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
        let routes = Routes::new()
            .route(shards::server_name(), service.dispatch())
            .route(groups::server_name(), groups.dispatch())
            .fallback(system.dispatch());
        kernel.serve(Arc::new(routes));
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
