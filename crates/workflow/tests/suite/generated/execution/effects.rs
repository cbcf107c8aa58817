//! Each sort of operation, with its undo action.

use std::collections::HashSet;
use std::time::UNIX_EPOCH;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use serde::{Deserialize, Serialize};
use sim::SECOND;
use workflow::names::Signal;
use workflow::names::{Flow, Queue};
use workflow::{Failure, Operation, Workflow};

use super::hazards::Shuffled;
use super::{Code, Done, Execution, Place};
use crate::generated::ledger::{Event, Receipt};
use crate::generated::program::{Leaf, Outage, Pairing, Symptom, Wrapping};
use crate::generated::provider::{
    self, BOOKS, BookMethods, ERRANDS, MAILBOXES, REQUESTS, Reply, Request, ms,
};

pub(crate) const JOBS: Flow<Job, Reply> = Flow::named("jobs");
pub(crate) const STEP_QUEUE: Queue = Queue::named("steps");

#[derive(Serialize, Deserialize)]
pub(crate) struct Job {
    request: Request,
    tags: HashSet<u8, Shuffled>,
    /// The new build adds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    added: Option<u8>,
}

/// When the guide has an undo action registered.
#[derive(Clone, Copy, PartialEq)]
enum Registered {
    Before,
    After,
}

/// A child. It has its effect even if it is cancelled, and late.
pub(crate) async fn job(wf: Workflow, job: Job) -> Result<Reply, Failure> {
    wf.uncancellable(wf.sleep("prepare", ms(700))).await?;
    provider::step(&wf, "work".to_owned(), job.request, 0).uncancellable().await
}

/// The name of the signal that confirms the payment with this label.
pub(crate) fn confirmation(label: &str) -> String {
    let (rounds, id) = label.rsplit_once('/').unwrap();
    format!("{id} paid{}", rounds.replace('/', " "))
}

impl<'a> Place<'a> {
    pub(super) async fn leaf(&self, leaf: Leaf) -> Result<(), Failure> {
        let wf = self.execution.wf;
        let name = self.name("");
        let label = self.label("");
        match leaf {
            Leaf::Step => self.step("").await,
            Leaf::Flaky => {
                wf.step(
                    name,
                    async |step| if step.attempt() < 2 { Err("again".into()) } else { step.emit(&()).await },
                )
                .repeated()
                .await
            }
            Leaf::Queued => {
                let step = provider::step(wf, name.clone(), self.request(vec![label.clone()]), 100);
                let step = self.with_input(step).queue(STEP_QUEUE);
                self.effect(&name, label, step.boxed()).await.map(drop)
            }
            Leaf::Call => self.call(name, label.clone(), &label).await,
            Leaf::Transaction => self.transaction().await,
            Leaf::Child => self.child(name, label).await,
            Leaf::Start => self.start().await,
            Leaf::SendTo => self.send().await,
            Leaf::Sleep => wf.sleep(name, ms(300 + self.node.seed % 2_200)).await,
            Leaf::Signal => wf.receive(Signal::named(name.leak())).await,
            Leaf::Payment => {
                self.step("").await?;
                let receipt: Receipt = wf.receive(Signal::named(confirmation(&label).leak())).await?;
                self.execution.believe(|belief| _ = belief.results.insert((label, Some(receipt))));
                Ok(())
            }
            Leaf::Transfer => self.transfer().await,
            Leaf::Dated => {
                let now = wf.now(self.name(" date")).await;
                self.send_value("", now.duration_since(UNIX_EPOCH)?.as_secs()).await
            }
            Leaf::Drawn => self.send_value("", wf.random(self.name(" number")).await).await,
            Leaf::Dependent => {
                let first = self.act(self.name("a"), vec![self.label("a")], 100);
                let reply = self.effect(&self.name("a"), self.label("a"), first.boxed()).await?;
                Self { saga: None, ..self.clone() }.send_value("b", reply.receipts[0].1 as u64).await
            }
            Leaf::Verdict => {
                let request = self.request(vec![label]);
                let check = wf.step(name, async |_| Ok(self.execution.provider.admits(&request)));
                if self.with_input(check).await? { Ok(()) } else { Err("the verdict is no".into()) }
            }
            _ => self.hazard(leaf).boxed().await,
        }
    }

    /// A step with the node's effect and undo action.
    pub(super) async fn step(&self, suffix: &str) -> Result<(), Failure> {
        let step = self.act(self.name(suffix), vec![self.label("")], 100);
        self.effect(&self.name(suffix), self.label(""), step.boxed()).await.map(drop)
    }

    /// A step without an undo action.
    pub(super) fn act(&self, name: String, labels: Vec<String>, time_ms: u64) -> Operation<'a, Reply> {
        self.with_input(self.step_or_task(name, self.request(labels), time_ms))
    }

    /// Awaits a step or a child with the node's undo action, and goes on with its receipt.
    pub(super) async fn effect(
        &self,
        name: &str,
        label: String,
        operation: BoxFuture<'_, Result<Reply, Failure>>,
    ) -> Result<Reply, Failure> {
        let reply = self.undone_by_step(name, vec![label.clone()], operation).await?;
        self.rely_on(&reply, &[label]);
        Ok(reply)
    }

    pub(super) fn rely_on(&self, reply: &Reply, labels: &[String]) {
        self.execution.complain_if(reply.receipts.iter().map(|(label, _)| label).ne(labels), MISLED);
        let results = reply.receipts.iter().map(|(label, receipt)| (label.clone(), Some(*receipt)));
        self.execution.believe(|belief| belief.results.extend(results));
    }

    async fn transfer(&self) -> Result<(), Failure> {
        let Execution { wf, provider, customer, .. } = *self.execution;
        let label = self.label("?");
        match self.act(self.name("a"), vec![label.clone()], 100).await {
            Err(failure) if failure.is_cancelled() => return Err(failure),
            Err(_) => self.handle_failures_of(&[(self.node, self.path.clone())]),
            Ok(_) => {
                let is_ordered =
                    |event: &Event| matches!(event, Event::WrittenOff(labels) if labels.contains(&label));
                let is_paid_twice = provider.with(customer, |account| {
                    account.transfers.contains(&label) && !account.ledger.events.iter().any(is_ordered)
                });
                self.execution
                    .complain_if(is_paid_twice, "an effect stands beside the signal that has replaced it");
                return Ok(());
            }
        }
        wf.receive(Signal::<()>::named(self.name("").leak())).await?;
        provider.with(customer, |account| account.transfers.insert(label));
        if self.node.seed.is_multiple_of(2) { Err("the verdict is no".into()) } else { Ok(()) }
    }

    async fn send_value(&self, suffix: &str, value: u64) -> Result<(), Failure> {
        let label = self.label(suffix);
        let request = Request { value, ..self.request(vec![label.clone()]) };
        let step = self.step_or_task(self.name(suffix), request, 100).input(&(&label, value));
        let reply = self.effect(&self.name(suffix), label, step.boxed()).await?;
        self.execution.complain_if(reply.value != value, "the function has got the result for another value");
        Ok(())
    }

    pub(super) async fn child(&self, name: String, label: String) -> Result<(), Failure> {
        let Execution { wf, is_new, .. } = *self.execution;
        let request = self.request(vec![label.clone()]);
        let job = Job { request, tags: (0..4).collect(), added: is_new.then_some(1) };
        self.effect(&name, label, wf.child(&name, &wf.get(JOBS), &job).boxed()).await.map(drop)
    }

    pub(super) async fn call(&self, name: String, label: String, book: &str) -> Result<(), Failure> {
        let Execution { wf, customer, .. } = *self.execution;
        let book = wf.get(BOOKS).key(customer.key(book));
        let labels = vec![label];
        let call = wf.call(&name, book.post(self.request(labels.clone())));
        let call = async {
            let posted = call.await??;
            // Other arguments in the first use of a name pause the run only afterwards, so this is no complaint.
            if posted == labels { Ok(()) } else { Err(MISLED.into()) }
        };
        let undo = wf.call(format!("undo {name}"), book.post(self.undo_request(labels.clone())));
        let undo = async { Ok(undo.await?.map(drop)?) };
        self.committed(&name, &labels, call.boxed(), undo.boxed()).await
    }

    async fn transaction(&self) -> Result<(), Failure> {
        let Execution { wf, customer, .. } = *self.execution;
        let labels = [self.label("a"), self.label("b")];
        let post = |request: Request| wf.get(BOOKS).key(customer.key(&request.labels[0])).post(request);
        let both = |name: String, [one, other]: [Request; 2]| {
            let transaction = wf.atomically(name, (post(one), post(other)));
            async { transaction.await?.map(drop).map_err(|_| provider::OUTAGE.into()) }.boxed()
        };
        let name = self.name("");
        let transaction = both(name.clone(), labels.clone().map(|label| self.request(vec![label])));
        let undo = both(format!("undo {name}"), labels.clone().map(|label| self.undo_request(vec![label])));
        self.committed(&name, &labels, transaction, undo).await
    }

    async fn start(&self) -> Result<(), Failure> {
        let Execution { wf, customer, provider, .. } = *self.execution;
        let name = self.name("");
        let labels = vec![self.label("")];
        let errand = wf.get(ERRANDS).key(customer.key(&labels[0]));
        let request = self.request(labels.clone());
        let undoing = (errand.clone(), self.undo_request(labels.clone()));
        let undo = wf.step(format!("undo {name}"), move |step| {
            let (errand, request) = undoing.clone();
            async move {
                // The start is a message, which the undo must not overtake.
                tokio::time::sleep(SECOND / 2).await;
                errand.result().await?;
                provider.serve(request, step.idempotency_key().to_owned(), ms(0)).await.map(drop)
            }
        });
        let start = wf.start(&name, &errand, &request);
        self.committed(&name, &labels, start.boxed(), self.with_input(undo).boxed()).await
    }

    async fn send(&self) -> Result<(), Failure> {
        let Execution { wf, customer, .. } = *self.execution;
        let name = self.name("");
        let labels = vec![self.label("")];
        let send = |name: String, request: Request| {
            let mailbox = wf.get(MAILBOXES).key(customer.key(&labels[0]));
            async move { wf.send_to(&mailbox, Signal::named(name.leak()), &request).await }.boxed()
        };
        // The sender would not learn of a failure.
        let undo =
            send(format!("undo {name}"), Request { outage: None, ..self.undo_request(labels.clone()) });
        self.committed(&name, &labels, send(name.clone(), self.request(labels.clone())), undo).await
    }

    /// Awaits an operation that commits with its entry, and goes on with its effects.
    async fn committed(
        &self,
        name: &str,
        labels: &[String],
        operation: Done<'_>,
        undo: Done<'a>,
    ) -> Result<(), Failure> {
        self.undoable(name, labels, operation, undo, Registered::After).await?;
        self.execution
            .believe(|belief| belief.results.extend(labels.iter().map(|label| (label.clone(), None))));
        Ok(())
    }

    pub(super) async fn undone_by_step<T>(
        &self,
        name: &str,
        labels: Vec<String>,
        operation: BoxFuture<'_, Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let undo = self.undo_step(name, labels.clone()).map_ok(drop).boxed();
        self.undoable(name, &labels, operation, undo, Registered::Before).await
    }

    /// Awaits an operation, and registers `action` in the way of this node.
    async fn undoable<T>(
        &self,
        name: &str,
        labels: &[String],
        operation: BoxFuture<'_, Result<T, Failure>>,
        action: Done<'a>,
        registered: Registered,
    ) -> Result<T, Failure> {
        let execution = self.execution;
        let wf = execution.wf;
        let undo = self.node.undo.filter(|undo| undo.except.is_none() || undo.except != self.round());
        let (Some(undo), Some((saga, saga_label))) = (undo, &self.saga) else { return operation.await };
        self.cover(labels, saga_label);
        let action = match undo.wrapping {
            Wrapping::Bare => action,
            Wrapping::Scope => wf.scope("back", action).boxed(),
            Wrapping::Block => wf.sleep(format!("undo {name} delay"), ms(200)).and_then(|()| action).boxed(),
        };
        let action = action.inspect(|result| execution.expect_no_cancellation(result));
        if undo.pairing == Pairing::WithUndo {
            return saga.with_undo(operation, action).await;
        }
        let register = || {
            let action = saga.undo(action);
            if undo.pairing == Pairing::Reverses {
                action.reverses(name);
            }
        };
        if registered == Registered::Before {
            register();
            return operation.await;
        }
        let value = operation.await?;
        register();
        Ok(value)
    }

    /// Tells the oracle that these effects must not stand if that saga fails.
    pub(super) fn cover(&self, labels: &[String], saga: &str) {
        self.execution.provider.with(self.execution.customer, |account| {
            for label in labels {
                account.ledger.sagas.entry(label.clone()).or_default().insert(saga.to_owned());
            }
        });
    }

    pub(super) fn undo_step(&self, name: &str, labels: Vec<String>) -> Operation<'a, Reply> {
        self.with_input(self.step_or_task(format!("undo {name}"), self.undo_request(labels), 0))
    }

    /// An operation and its undo action choose independently.
    fn step_or_task(&self, name: String, request: Request, time_ms: u64) -> Operation<'a, Reply> {
        let wf = self.execution.wf;
        let choice = if request.is_undo { self.node.seed >> 32 } else { self.node.seed >> 16 };
        if wf.resource::<Code>().has_tasks && !choice.is_multiple_of(3) {
            wf.task(name, REQUESTS, &(request, time_ms))
        } else {
            provider::step(wf, name, request, time_ms)
        }
    }

    fn with_input<'b, T>(&self, step: Operation<'b, T>) -> Operation<'b, T> {
        if self.node.has_input { step.input(&self.label("")) } else { step.repeated() }
    }

    fn request(&self, labels: Vec<String>) -> Request {
        self.execution.believe(|belief| belief.begun.extend(labels.iter().cloned()));
        let has_begun = |outage: &Outage| self.round().is_none_or(|round| round >= outage.round);
        let outage = self.node.outage.filter(|outage| !labels.is_empty() && has_begun(outage));
        Request { labels, customer: self.execution.customer, is_undo: false, value: 0, outage }
    }

    fn undo_request(&self, labels: Vec<String>) -> Request {
        let fails = !labels.is_empty() && self.node.undo.is_some_and(|undo| undo.fails);
        let outage =
            fails.then_some(Outage { symptom: Symptom::FailsBeforeEffect, from: 0, until: 1, round: 0 });
        Request { labels, customer: self.execution.customer, is_undo: true, value: 0, outage }
    }
}

const MISLED: &str = "the function has got the result of another operation";
