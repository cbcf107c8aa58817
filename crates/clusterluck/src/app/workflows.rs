//! The declarations of workflows.

use durable::Caller;
use durable::names::SortKey;
use genserver::Resources;
use netkernel::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use workflow::names::{Flow, Queue, Signal, Task, ViewIndex};
use workflow::{DeployCheck, Failure, Kind, Limits, Workflow};

use super::App;
use super::declarations::AnySettings;

/// Checks the runs of one kind against its settings, which have the function.
pub(super) type CheckRuns = dyn Fn(AnySettings, &Caller, &Resources) -> BoxFuture<'static, Result<DeployCheck, workflow::Error>>
    + Send
    + Sync;

impl App {
    /// Declares a kind of workflows. `function` is usually an `async fn(Workflow, I) -> Result<O, Failure>`.
    pub fn workflow<I, O, F>(
        self,
        flow: Flow<I, O>,
        function: impl Fn(Workflow, I) -> F + Send + Sync + 'static,
    ) -> Self
    where
        I: Serialize + DeserializeOwned + 'static,
        O: Serialize + DeserializeOwned + 'static,
        F: Future<Output = Result<O, Failure>> + Send + 'static,
    {
        self.workflow_with(flow, Kind::new(function))
    }

    /// Like [`workflow`](Self::workflow), with settings: `.workflow_with(ORDERS, workflow::Kind::new(order).retention(WEEK))`.
    pub fn workflow_with<I, O>(mut self, flow: Flow<I, O>, kind: Kind<I, O>) -> Self
    where
        I: Serialize + DeserializeOwned + 'static,
        O: Serialize + DeserializeOwned + 'static,
    {
        self.declarations.add(
            ("workflow", flow.name()),
            kind,
            |_| Ok(()),
            move |kind, node, resources| flow.declare(node, kind.resources(resources)),
        );
        let check_runs: Box<CheckRuns> = Box::new(move |kind, store, resources| {
            let kind = kind.downcast::<Kind<I, O>>().expect("extensions keep the type").resources(resources);
            let runs = store.get(flow);
            Box::pin(async move { runs.check_deploy(kind).await })
        });
        self.flows.push((flow.name(), check_runs));
        self
    }

    /// Declares an index of a workflow's [view](Workflow::set_view). Runs that are already stored are indexed in the background.
    pub fn view_index<V: DeserializeOwned + 'static, K: SortKey>(mut self, index: ViewIndex<V, K>) -> Self {
        let extend = move |mut kind: AnySettings| index.add_to_kind(&mut *kind).map(|()| kind);
        self.declarations.extend_any(("workflow", index.view().flow()), ("index", index.name()), extend);
        self
    }

    /// Declares a queue, which limits the steps or runs that name it in the whole cluster: `.queue(MODEL, Limits::new().concurrency(50))`.
    pub fn queue(mut self, queue: Queue, limits: Limits) -> Self {
        self.declarations.add(
            ("queue", queue.name()),
            limits,
            |_| Ok(()),
            move |limits, node, _| queue.declare(node, limits),
        );
        self
    }

    /// Declares a kind of [tasks](Workflow::task), with the limits of its queue: `.task(ENCODE, Limits::new().per_tenant(2))`.
    pub fn task<I: 'static, O: Serialize + DeserializeOwned + 'static>(
        mut self,
        task: Task<I, O>,
        limits: Limits,
    ) -> Self {
        self.declarations.add(
            ("task", task.name()),
            limits,
            |_| Ok(()),
            move |limits, node, _| task.declare(node, limits),
        );
        self
    }

    /// Runs a worker inside the node, so that a laptop or a simulation needs one process. It drains within the node's grace period.
    #[cfg(feature = "worker")]
    pub fn worker(mut self, worker: worker::Worker) -> Self {
        self.workers.push(worker);
        self
    }

    /// Declares a signal of one of the workflows. A workflow that declares any rejects other names, and values of other types.
    pub fn signal<I, O, T>(mut self, flow: Flow<I, O>, signal: Signal<T>) -> Self
    where
        I: Serialize + DeserializeOwned + 'static,
        O: Serialize + DeserializeOwned + 'static,
        T: Serialize + DeserializeOwned + 'static,
    {
        let accept = move |kind: Kind<I, O>| kind.accepting(signal);
        self.declarations.extend(("workflow", flow.name()), ("signal", signal.name()), accept);
        self
    }
}
