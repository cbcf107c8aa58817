//! The workflow that interprets a program. This file has the groups, `effects` the single operations, and `hazards` the other leaves.

mod effects;
mod hazards;

use std::pin::pin;
use std::sync::{Arc, Mutex};

use futures_util::future::{BoxFuture, Either, join_all, select};
use futures_util::{FutureExt, StreamExt, TryFutureExt, stream};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use workflow::names::Flow;
use workflow::{Failure, Saga, Workflow};

pub(super) use self::effects::{JOBS, STEP_QUEUE, confirmation, job};
use super::ledger::{Belief, Event, Results};
use super::program::{BEFORE_RESTART, Group, Node, Program, Shape, id_in, last_part};
use super::provider::{Customer, PATIENCE, Provider};

pub(super) const FLOWS: Flow<Order, Results> = Flow::named("flows");
/// Its runs wait in a queue.
pub(super) const QUEUED_FLOWS: Flow<Order, Results> = Flow::named("queued");
/// The children that execute a part of a program.
pub(super) const PARTS: Flow<Order, Results> = Flow::named("parts");

/// A resource of the node.
pub(super) struct Code {
    pub(super) programs: Vec<Arc<Program>>,
    pub(super) is_new: bool,
    pub(super) has_tasks: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Order {
    /// For a child, the label of the node whose part it executes.
    part: String,
    customer: Customer,
    has_restarted: bool,
}

struct Execution<'a> {
    wf: &'a Workflow,
    provider: &'a Provider,
    customer: Customer,
    is_new: bool,
    belief: Mutex<Belief>,
}

/// One use of a node, in one execution.
#[derive(Clone)]
struct Place<'a> {
    execution: &'a Execution<'a>,
    node: &'a Node,
    path: String,
    /// The innermost one, with its label.
    saga: Option<(Arc<Saga<'a>>, String)>,
}

type Done<'a> = BoxFuture<'a, Result<(), Failure>>;

impl Order {
    pub(super) fn new(customer: Customer) -> Self {
        Self { part: String::new(), customer, has_restarted: false }
    }
}

pub(super) async fn interpret(wf: Workflow, order: Order) -> Result<Results, Failure> {
    let code = wf.resource::<Code>();
    let provider = wf.resource::<Arc<Provider>>();
    let customer = order.customer;
    let program = &code.programs[customer.program];
    let owner =
        provider.with(customer, |account| account.run.get_or_insert_with(|| wf.key().to_owned()).clone());
    let (node, path) = match id_in(&order.part) {
        Some(id) => program.uses_of(id)[0].0.parts(order.part.rsplit_once('/').unwrap().0).remove(0),
        None if owner == wf.key() => (&program.root, String::new()),
        None => return Ok(Results::new()),
    };
    provider.with(customer, |account| account.ledger.beliefs.remove(&order.part));

    let execution = Execution { wf: &wf, provider, customer, is_new: code.is_new, belief: Mutex::default() };
    let place = Place { execution: &execution, node, path, saga: None };
    if program.restarts && order.part.is_empty() && !order.has_restarted {
        place.act("0".to_owned(), vec![BEFORE_RESTART.to_owned()], 0).await?;
        return wf.restart(&Order { has_restarted: true, ..order }).await;
    }
    let outcome = place.execute().await;

    let rewords = program.rewords_failures && order.part.is_empty();
    let has_failed = || provider.with(customer, |account| std::mem::replace(&mut account.has_failed, true));
    let outcome = match outcome {
        Err(failure) if rewords && !failure.is_cancelled() && has_failed() => {
            Err(Failure::new(format!("again: {failure}")))
        }
        outcome => outcome,
    };

    let belief = execution.belief.lock().unwrap().clone();
    let mut results = belief.results.clone();
    provider.with(customer, |account| {
        results.retain(|(label, _)| !account.ledger.is_given_up(label, &belief));
        account.ledger.beliefs.insert(order.part, Belief { results: results.clone(), ..belief });
    });
    outcome.map(|()| results)
}

impl Execution<'_> {
    fn believe(&self, change: impl FnOnce(&mut Belief)) {
        change(&mut self.belief.lock().unwrap());
    }

    fn complain_if(&self, is_wrong: bool, complaint: &'static str) {
        let complaint = Event::Complaint(complaint);
        // Each replay would repeat it.
        if is_wrong
            && !self.provider.with(self.customer, |account| account.ledger.events.contains(&complaint))
        {
            self.provider.record(self.customer, complaint);
        }
    }

    /// For the result of an undo action, or of an `uncancellable` block.
    fn expect_no_cancellation(&self, result: &Result<(), Failure>) {
        self.complain_if(
            result.as_ref().is_err_and(Failure::is_cancelled),
            "uncancellable work is cancelled",
        );
    }
}

impl<'a> Place<'a> {
    fn name(&self, suffix: &str) -> String {
        format!("{}{suffix}", self.node.id)
    }

    fn label(&self, suffix: &str) -> String {
        self.node.label(&self.path, suffix)
    }

    /// Of the innermost loop.
    fn round(&self) -> Option<u64> {
        last_part(&self.path).parse().ok()
    }

    fn parts(&self) -> Vec<Self> {
        let parts = self.node.parts(&self.path);
        parts.into_iter().map(|(node, path)| Self { node, path, ..self.clone() }).collect()
    }

    fn part(&self, nth: usize) -> Done<'a> {
        self.parts().remove(nth).execute()
    }

    /// It is no `async fn`, so that groups nest directly, as in `wf.uncancellable(wf.scope(…))`.
    fn execute(self) -> Done<'a> {
        let execution = self.execution;
        let wf = execution.wf;
        let group = match self.node.shape {
            Shape::Leaf(leaf) => return async move { self.leaf(leaf).await }.boxed(),
            Shape::Group(group, _) => group,
        };
        let all = || self.parts().into_iter().map(Self::execute);
        match group {
            Group::Sequence | Group::Loop | Group::Block => self.sequence().boxed(),
            Group::TryJoin => async move { tokio::try_join!(self.part(0), self.part(1)).map(drop) }.boxed(),
            Group::JoinAll => join_all(all()).map(Result::from_iter).boxed(),
            Group::Unordered => {
                stream::FuturesUnordered::from_iter(all()).collect::<Vec<_>>().map(Result::from_iter).boxed()
            }
            Group::Semaphore => self.limited().boxed(),
            Group::Map => {
                let (name, rounds) = (self.name(""), 0..self.parts().len());
                wf.map(name, rounds, 2, move |round| self.part(round)).map_ok(drop).boxed()
            }
            Group::Scope => wf.scope(self.node.id, self.part(0)).boxed(),
            Group::Uncancellable => wf
                .uncancellable(self.part(0))
                .inspect(|result| execution.expect_no_cancellation(result))
                .boxed(),
            Group::Saga => self.saga().boxed(),
            Group::Timeout => wf.timeout(self.name(""), PATIENCE, self.part(0)).boxed(),
            Group::Deadline => self.deadline().boxed(),
            Group::Delegated => self.delegated().boxed(),
            Group::Fallback => self.fallback().boxed(),
            Group::Alerted => self.alerted().boxed(),
            Group::ByHand => self.by_hand().boxed(),
        }
    }

    async fn sequence(self) -> Result<(), Failure> {
        for part in self.parts() {
            part.execute().await?;
        }
        Ok(())
    }

    async fn limited(self) -> Result<(), Failure> {
        let limit = &Semaphore::new(1 + usize::from(self.node.seed.is_multiple_of(2)));
        let mut all = Vec::new();
        for part in self.parts() {
            all.push(async move {
                let _permit = limit.acquire().await;
                part.execute().await
            });
        }
        join_all(all).await.into_iter().collect()
    }

    async fn saga(mut self) -> Result<(), Failure> {
        let saga = Arc::new(self.execution.wf.saga());
        self.saga = Some((Arc::clone(&saga), self.label("")));
        let result = saga.run(self.part(0)).await;
        if result.is_err() {
            self.execution.believe(|belief| _ = belief.failed_sagas.insert(self.label("")));
        }
        result
    }

    async fn deadline(self) -> Result<(), Failure> {
        let wf = self.execution.wf;
        let end = wf.now(self.name(" start")).await + PATIENCE;
        match select(self.part(0), pin!(wf.uncancellable(wf.sleep_until(self.name(""), end)))).await {
            Either::Left((result, _)) => result,
            Either::Right((slept, _)) => slept.and(Err("the deadline has passed".into())),
        }
    }

    async fn delegated(self) -> Result<(), Failure> {
        let wf = self.execution.wf;
        let order = Order { part: self.label(""), ..Order::new(self.execution.customer) };
        let parts = wf.get(PARTS);
        let child = wf.child(self.name(""), &parts, &order).boxed();
        let results = self.undone_by_step(&self.name(""), self.node.labels(&self.path), child).await?;
        self.execution.believe(|belief| belief.results.extend(results));
        Ok(())
    }

    async fn fallback(self) -> Result<(), Failure> {
        match self.part(0).await {
            Err(failure) if !failure.is_cancelled() => {
                let failed = self.parts().remove(0);
                self.handle_failures_of(&failed.node.uses(&failed.path));
                self.part(1).await
            }
            result => result,
        }
    }

    /// The operator may be asked about that.
    fn handle_failures_of(&self, uses: &[(&Node, String)]) {
        let labels = uses.iter().map(|(node, path)| node.label(path, ""));
        self.execution.believe(|belief| belief.handled.extend(labels));
    }

    async fn alerted(self) -> Result<(), Failure> {
        let result = self.part(0).await;
        if result.is_err() {
            let _best_effort = self.act(self.name(""), vec![self.label("?")], 50).await;
            self.handle_failures_of(&[(self.node, self.path.clone())]);
        }
        result
    }

    async fn by_hand(self) -> Result<(), Failure> {
        let labels = vec![self.label("")];
        self.cover(&labels, &self.label(""));
        self.step("").await?;
        let result = self.part(0).await;
        if result.is_err() {
            self.undo_step(&self.name(""), labels).uncancellable().await?;
            self.execution.believe(|belief| _ = belief.failed_sagas.insert(self.label("")));
        }
        result
    }
}
