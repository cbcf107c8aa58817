//! What an engine needs that runs its own servers on the store, such as that of workflows.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::select_ok;
use genserver::{Cx, GenServer, Wire};
use netkernel::NodeId;
use shards::{OpenError, Settings};

pub use crate::build_id::build_of_program;
use crate::client::address::DurableAddr;
pub use crate::client::barrier::{InTurn, with_requests, without_requests};
use crate::client::call::DurableCall;
use crate::client::caller::{Caller, empty_scan};
pub use crate::client::replayed::{ConfinedCaller, Replayed};
pub use crate::client::work::Work;
use crate::effects::Effects;
pub use crate::effects::tombstones::{leave_tombstone, read_tombstone};
use crate::error::{Error, SpawnError};
use crate::kind::Kind;
use crate::names;
use crate::program::workflow_schema;
use crate::service::Service;
use crate::stream::Stream;
pub use crate::verdict::WORKFLOW_PREFIX;

/// Declarations by names that are known only at run time.
pub trait HostingService {
    /// Lets this node run a kind whose turns commit also if they return `Err`. It is for the workflow engine and for Python, which
    /// decide that themselves.
    fn declare<S: GenServer + Wire>(&self, kind: &str, how: Kind<S>) -> Result<(), SpawnError>;

    /// As [`EventStream::declare`](crate::names::EventStream::declare), for a name that is known only at run time.
    fn declare_stream<E>(&self, name: &str, stream: Stream<E>) -> Result<(), SpawnError>;

    /// Lets `how` handle the reminders and stored messages of the kinds with this prefix that this node does not run. Calls to them
    /// still fail. Its server leaves memory after each turn.
    fn stand_in<S: GenServer + Wire>(&self, prefix: &'static str, how: Kind<S>);

    /// As [`Service::open`], for a node that does not receive messages yet, not even its own. Call `confirm` once it does.
    fn open_early(&self, settings: Settings) -> impl Future<Output = Result<(), OpenError>> + Send;

    /// For declarations after the store was opened. On a node that is alone it waits for the store's verdict, as `open` does.
    ///
    /// Until the program `is_complete`, it may still declare a stored kind. A new kind beside that is then held, and is no error.
    fn confirm(&self, is_complete: bool) -> impl Future<Output = Result<(), OpenError>> + Send;
}

impl HostingService for Service {
    fn declare<S: GenServer + Wire>(&self, kind: &str, how: Kind<S>) -> Result<(), SpawnError> {
        self.node().add_kind(kind, Arc::new(how))
    }

    fn declare_stream<E>(&self, name: &str, stream: Stream<E>) -> Result<(), SpawnError> {
        self.node().add_stream(name, stream.declared)
    }

    fn stand_in<S: GenServer + Wire>(&self, prefix: &'static str, how: Kind<S>) {
        self.node().add_stand_in(prefix, Arc::new(how));
    }

    async fn open_early(&self, settings: Settings) -> Result<(), OpenError> {
        self.open_unconfirmed(settings).await.map(drop)
    }

    async fn confirm(&self, is_complete: bool) -> Result<(), OpenError> {
        self.await_verdict(is_complete).await
    }
}

/// The build of a kind.
pub trait HostingKind: Sized {
    /// Names the build that the node reports for this kind, in place of the hash of the program's file.
    #[must_use]
    fn build_id(self, id: &str) -> Self;

    /// Has the store remember its name, as that of a workflow.
    #[must_use]
    fn of_workflow(self) -> Self;
}

impl<S: GenServer + Wire> HostingKind for Kind<S> {
    fn build_id(mut self, id: &str) -> Self {
        self.options_mut().build = Some(id.to_owned());
        self
    }

    fn of_workflow(mut self) -> Self {
        self.options_mut().schema = Some(workflow_schema());
        self
    }
}

/// What a caller knows of its own node, and of the other members.
pub trait HostingCaller {
    /// A [resource](crate::Kind::resource) of a kind, if this node has declared that kind.
    #[must_use]
    fn resource<T: Clone + 'static>(&self, kind: &str) -> Option<T>;

    /// The members that are up and run a kind, sorted. Only a node that has the store open knows any.
    #[must_use]
    fn members_with(&self, kind: &str) -> Vec<NodeId>;

    /// Has [`Service::finish_work`](crate::Service::finish_work) wait.
    fn begin_work(&self) -> Work;

    /// Waits until this node has begun to [finish its work](crate::Service::finish_work). On a client it never returns.
    fn stopping(&self) -> impl Future<Output = ()> + Send;

    /// Like [`ready`](Caller::ready), but one shard is enough.
    fn reach_any_shard(&self, within: Duration) -> impl Future<Output = Result<(), Error>> + Send;
}

impl HostingCaller for Caller {
    fn resource<T: Clone + 'static>(&self, kind: &str) -> Option<T> {
        self.0.resources.get()?(kind)?.get().cloned()
    }

    fn members_with(&self, kind: &str) -> Vec<NodeId> {
        self.0.host.get().and_then(Weak::upgrade).map_or_default(|host| host.members_with(kind))
    }

    fn begin_work(&self) -> Work {
        self.0.work.begin()
    }

    async fn stopping(&self) {
        self.0.work.stopping().await;
    }

    async fn reach_any_shard(&self, within: Duration) -> Result<(), Error> {
        let deadline = self.0.deadline(Some(within));
        let scan = empty_scan();
        loop {
            let shards = self.0.shards(deadline).await?;
            let asked =
                Vec::from_iter(shards.routes().map(|route| Box::pin(self.0.send_to(route, &scan, deadline))));
            match select_ok(asked).await {
                Err(_) if self.0.is_outdated(&shards) => {}
                answer => return answer.map(drop),
            }
        }
    }
}

/// What a handler may know of its node and its call.
pub trait HostingCx {
    /// The [version of the store](crate::STORE_VERSION) that this key's shard has reached. No release below it will lead the shard.
    fn store_version(&mut self) -> u32;

    /// The idempotency key of this call, for a server that remembers it longer than the store does.
    fn idempotency_key(&mut self) -> Option<&str>;

    /// The kinds that this node runs.
    fn kinds(&mut self) -> Vec<String>;
}

impl<S: GenServer> HostingCx for Cx<S> {
    fn store_version(&mut self) -> u32 {
        Effects::of(self).link.store_version()
    }

    fn idempotency_key(&mut self) -> Option<&str> {
        Effects::of(self).idempotency_key.as_deref()
    }

    fn kinds(&mut self) -> Vec<String> {
        Effects::of(self).link.kinds()
    }
}

/// Returns a valid name of a constant.
///
/// # Panics
///
/// For any other name. In a constant that is a compile error.
#[must_use]
pub const fn checked(name: &'static str, bytes_max: usize) -> &'static str {
    names::checked(name, bytes_max)
}

/// A call for a gateway.
pub trait HostingCall {
    /// Fails the call if its turn would change anything, as that of a handler does.
    #[must_use]
    fn only_reading(self) -> Self;
}

impl<R> HostingCall for DurableCall<R> {
    fn only_reading(mut self) -> Self {
        self.is_read = true;
        self
    }
}

/// Whether a call that was [only reading](HostingCall::only_reading) has failed because it would have changed this key.
#[must_use]
pub fn would_have_changed<S>(key: &DurableAddr<S>, error: &Error) -> bool {
    key.key().is_some_and(|key| *error == Error::awaited_change(key))
}
