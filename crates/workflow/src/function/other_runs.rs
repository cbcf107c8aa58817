//! The operations that start or signal other runs.

use std::future::poll_fn;

use durable::DurableAddr;
use durable::seams::hosting::with_requests;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Workflow;
use crate::client::{Run, Workflows};
use crate::execution::perform::perform;
use crate::execution::report::Report;
use crate::format::error::Error;
use crate::format::failure::Failure;
use crate::format::journal::{Id, Sort, child_key};
use crate::format::mark::Receiver;
use crate::format::policy::Policy;
use crate::format::target::Target;
use crate::format::wire::{Parent, RunAddr, Start, retyped};
use crate::names::Signal;
use crate::replay::Begin;

impl Workflow {
    /// Starts a run of a workflow exactly once, and waits for its result. Its key begins with this run's key and `name`.
    ///
    /// The child is cancelled with this run, and when this operation is dropped. This run then begins no operation, and does not end,
    /// until the child has ended. It is terminated with this run. [`start`](Self::start) is for a run that must go on alone.
    ///
    /// A [lenient](crate::Summary::is_strict) run, outside a saga, only passes a cancellation on, and does not wait.
    ///
    /// ```
    /// # use workflow::{Failure, Workflow, names::Flow};
    /// const PARCELS: Flow<String, u64> = Flow::named("parcels");
    ///
    /// async fn order(wf: Workflow, address: String) -> Result<u64, Failure> {
    ///     wf.child("parcel", &wf.get(PARCELS), &address).await
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// The child has no result, its input is too large, or this run was cancelled.
    pub async fn child<I: Serialize + DeserializeOwned + Sync, O: DeserializeOwned>(
        &self,
        name: impl Into<String>,
        kind: &Workflows<I, O>,
        input: &I,
    ) -> Result<O, Failure> {
        let act =
            |id: &Id| {
                let child = kind.key(child_key(self.key(), &id.name, id.nonce(self.execution.nonce)));
                let parent = Parent { run: self.execution.definition.run(self.key()), name: id.name.clone() };
                sent(child.checked(input, self.execution.form).map(|(child, input)| {
                    Report::Start(self.untyped(&child), Start::new(input, Some(parent)))
                }))
            };
        // An input that cannot be encoded fails the operation.
        let policy = self.execution.lock().replay.policy();
        let target = Target::input(policy, Some(kind.name()), input).ok();
        self.simple(Begin { target, ..Begin::new(name.into(), Sort::Child) }, act).await
    }

    /// Starts another run exactly once, as [`Run::start_from`] does, and does not wait for it.
    ///
    /// ```
    /// # use workflow::{Failure, Workflow, names::Flow};
    /// const SURVEYS: Flow<String, ()> = Flow::named("surveys");
    ///
    /// async fn order(wf: Workflow, address: String) -> Result<(), Failure> {
    ///     wf.start("survey", &wf.get(SURVEYS).key(wf.key()), &address).await
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// Its key has a run with another input, or has expired. That is a [refusal](Failure::refused). If another start wins a race, or the
    /// key does not answer for 5 s, this one succeeds and may be [set aside](Run::set_aside).
    ///
    /// It also fails if its key is malformed, its input is too large, or this run was cancelled.
    pub async fn start<I: Serialize + DeserializeOwned + Sync, O>(
        &self,
        name: impl Into<String>,
        run: &Run<I, O>,
        input: &I,
    ) -> Result<(), Failure> {
        let policy = self.execution.lock().replay.policy();
        let act = || async {
            let (address, input) = match run.checked(input, self.execution.form) {
                Ok(checked) => checked,
                Err(error) => return sent(Err(error)),
            };
            if policy.checks_starts {
                // The box keeps the future small while the operation waits for its turn.
                let mut check = Box::pin(run.check_start(input.clone()));
                if let Err(error) = poll_fn(|context| with_requests(|| check.as_mut().poll(context))).await {
                    let refusal =
                        Failure::refused(format_args!("`{}` was not started: {error}", run.full_key()));
                    return Report::Done(Err(refusal));
                }
            }
            Report::Start(self.untyped(&address), Start::new(input, None))
        };
        let begin = sending(policy, name.into(), run, input, Receiver::Started);
        let name = begin.name.clone();
        let recorded = Box::pin(perform(&self.execution, begin, |_, _| act())).await;
        self.read(&name, recorded).await
    }

    /// Sends another run a signal, as [`Run::send_from`] does. The operation has the signal's name.
    ///
    /// It never arrives twice. It is [set aside](Run::set_aside) if that run has ended, or does not start in time.
    ///
    /// ```
    /// # use workflow::{Failure, Workflow, names::Flow, names::Signal};
    /// const ORDERS: Flow<(), ()> = Flow::named("orders");
    /// const SHIPPED: Signal<()> = Signal::named("shipped");
    ///
    /// async fn parcel(wf: Workflow, order: String) -> Result<(), Failure> {
    ///     wf.send_to(&wf.get(ORDERS).key(order), SHIPPED, &()).await
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// Its key is malformed, the value is too large, or this run was cancelled.
    pub async fn send_to<I, O, T: Serialize + DeserializeOwned + Sync>(
        &self,
        run: &Run<I, O>,
        signal: Signal<T>,
        value: &T,
    ) -> Result<(), Failure> {
        let act = |_: &Id| {
            sent(
                run.checked_signal(signal.name(), value, self.execution.form)
                    .map(|(run, signal)| Report::Signal(self.untyped(&run), signal)),
            )
        };
        let policy = self.execution.lock().replay.policy();
        self.simple(sending(policy, signal.name().to_owned(), run, value, Receiver::Signalled), act).await
    }

    fn untyped<S>(&self, run: &DurableAddr<S>) -> RunAddr {
        retyped(run, &self.execution.definition.store)
    }
}

fn sending<I, O>(
    policy: Policy,
    name: String,
    run: &Run<I, O>,
    value: &impl Serialize,
    receiver: fn(String) -> Receiver,
) -> Begin {
    // A malformed key may have any length, and fails the operation.
    let receiver = run.address().key().map(|_| receiver(run.full_key()));
    Begin {
        target: Some(Target::run(policy, &run.full_key(), value)),
        receiver,
        ..Begin::new(name, Sort::Send)
    }
}

/// A message that cannot be sent fails its operation.
fn sent(report: Result<Report, Error>) -> Report {
    report.unwrap_or_else(|error| Report::Done(Err(error.into())))
}
