//! The declarations of workflows.

use serde::Serialize;
use serde::de::DeserializeOwned;
use workflow::names::{Flow, Signal};
use workflow::{Failure, Kind, Workflow};

use super::App;

impl App {
    /// Declares a kind of workflows. `function` is usually an `async fn(Workflow, I) -> Result<O, Failure>`.
    pub fn workflow<I, O, F>(
        self,
        flow: Flow<I, O>,
        function: impl Fn(Workflow, I) -> F + Send + Sync + 'static,
    ) -> Self
    where
        I: Serialize + DeserializeOwned + 'static,
        O: Serialize + 'static,
        F: Future<Output = Result<O, Failure>> + Send + 'static,
    {
        self.workflow_with(flow, Kind::new(function))
    }

    /// Like [`workflow`](Self::workflow), with settings: `.workflow_with(ORDERS, workflow::Kind::new(order).retention(WEEK))`.
    pub fn workflow_with<I, O>(mut self, flow: Flow<I, O>, kind: Kind<I, O>) -> Self
    where
        I: Serialize + DeserializeOwned + 'static,
        O: Serialize + 'static,
    {
        self.declarations.add(
            ("workflow", flow.name()),
            kind,
            |_| Ok(()),
            move |kind, node, resources| flow.declare(node, kind.resources(resources)),
        );
        self
    }

    /// Declares a signal of one of the workflows. A workflow that declares any rejects other names, and values of other types.
    pub fn signal<I, O, T>(mut self, flow: Flow<I, O>, signal: Signal<T>) -> Self
    where
        I: Serialize + DeserializeOwned + 'static,
        O: Serialize + 'static,
        T: DeserializeOwned + 'static,
    {
        let accept = move |kind: Kind<I, O>| kind.accepting(signal);
        self.declarations.extend(("workflow", flow.name()), ("signal", signal.name()), accept);
        self
    }
}
