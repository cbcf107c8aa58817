//! The workflow that interprets the edition of its build.

use std::sync::{Arc, Mutex};

use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt, TryFutureExt};
use netkernel::host;
use sim::Random;
use workflow::names::{Flow, Signal};
use workflow::{Failure, Operation, Saga, Workflow};

use super::edits::{Declared, ITEMS, Identity, Order, Part, Program, Shape};
use crate::generated::ledger::{Belief, Event, Receipt, standing};
use crate::generated::program::{Outage, Symptom};
use crate::generated::provider::{self, BOOKS, BookMethods, Customer, Provider, Request, ms};

pub(super) const FLOWS: Flow<Customer, ()> = Flow::named("flows");
/// It has the number of an event.
pub(super) const PAID: Signal<u64> = Signal::named("paid");

/// A resource of the node.
pub(super) struct Code {
    pub(super) programs: Arc<[Program]>,
    pub(super) edition: usize,
}

struct Execution<'a> {
    wf: &'a Workflow,
    provider: &'a Provider,
    program: &'a Program,
    customer: Customer,
    belief: Mutex<Belief>,
}

#[derive(Clone)]
struct Walk<'a> {
    execution: &'a Execution<'a>,
    saga: Option<Arc<Saga<'a>>>,
}

/// The label that an operation was for, and the label and receipt of its result.
type Answer = (String, (String, Option<Receipt>));

pub(super) async fn interpret(wf: Workflow, customer: Customer) -> Result<(), Failure> {
    let code = wf.resource::<Code>();
    let provider = wf.resource::<Arc<Provider>>();
    let program = &code.programs[customer.program];
    let parts = &program.editions[code.edition];
    let execution = Execution { wf: &wf, provider, program, customer, belief: Mutex::default() };
    if program.fails {
        let saga = Arc::new(wf.saga());
        let walk = Walk { execution: &execution, saga: Some(Arc::clone(&saga)) };
        let outage = Outage { symptom: Symptom::FailsBeforeEffect, from: 0, until: 1, round: 0 };
        let request = Request { outage: Some(outage), ..execution.request("/last") };
        let last = provider::step(&wf, "last".to_owned(), request, 0);
        let body = async {
            walk.sequence(parts).await?;
            last.await.map(drop)
        };
        return saga.run(body).await;
    }
    Walk { execution: &execution, saga: None }.sequence(parts).await?;
    let belief = execution.belief.lock().unwrap().clone();
    provider.with(customer, |account| account.ledger.beliefs.insert(String::new(), belief));
    Ok(())
}

impl Execution<'_> {
    fn request(&self, label: &str) -> Request {
        Request {
            labels: vec![label.to_owned()],
            customer: self.customer,
            is_undo: false,
            value: 0,
            outage: None,
        }
    }

    fn complain(&self, complaint: &'static str) {
        self.provider.record(self.customer, Event::Complaint(complaint));
    }

    /// A step's code runs. After a careless edit, the function must have come to each effect since the last acceptance.
    fn expect_nothing_skipped(&self) {
        let begun = self.belief.lock().unwrap().begun.clone();
        let has_skipped = self.provider.with(self.customer, |account| {
            let since = account.ledger.events.rsplit(|event| *event == Event::Accepted).next().unwrap();
            standing(since).iter().any(|effect| !begun.contains(effect.label))
        });
        if has_skipped && self.program.mistake.is_edit() {
            self.complain("a step runs although the function has not come to an earlier effect");
        }
    }

    /// The function goes on with these results.
    fn rely_on(&self, answers: Vec<Answer>) {
        if answers.iter().any(|(wanted, (label, _))| wanted != label) {
            self.complain("the function goes on with the result of another item");
        }
        self.belief.lock().unwrap().results.extend(answers.into_iter().map(|(_, result)| result));
    }
}

impl<'a> Walk<'a> {
    fn sequence(self, parts: &'a [Part]) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            for part in parts {
                let answers = self.part(part).await?;
                self.execution.rely_on(answers);
            }
            Ok(())
        })
    }

    async fn part(&self, part: &'a Part) -> Result<Vec<Answer>, Failure> {
        let wf = self.execution.wf;
        let inside = |parts: &'a [Part]| self.clone().sequence(parts);
        let mut answers = Vec::new();
        match &part.shape {
            Shape::Step(identity) => answers.push(self.step(part, 0, *identity).await?),
            Shape::Call | Shape::BareCall => answers.push(self.call(part).await?),
            Shape::Sleep => wf.sleep(&part.name, ms(part.time_ms)).await?,
            Shape::Loop(identity, order) => {
                for item in items(*order) {
                    answers.push(self.paced_step(part, item, *identity).await?);
                }
            }
            Shape::Map(order) => {
                let body = |item| self.paced_step(part, item, Identity::Nothing).boxed();
                answers = wf.map(&part.name, items(*order), 2, body).boxed().await?;
            }
            Shape::Payments => {
                for _ in 0..ITEMS {
                    answers.push(self.step(part, wf.receive(PAID).await?, Identity::Input).await?);
                }
            }
            Shape::Join(branches) => {
                Result::<(), _>::from_iter(join_all(branches.iter().map(|parts| inside(parts))).await)?;
            }
            Shape::Scope(parts) => wf.scope(&part.name, inside(parts)).await?,
            Shape::Patch { old, new } => {
                inside(if wf.patched(&part.id.to_string()) { new } else { old }).await?;
            }
        }
        Ok(answers)
    }

    /// The run leaves memory after it.
    async fn paced_step(&self, part: &'a Part, item: u64, identity: Identity) -> Result<Answer, Failure> {
        let answer = self.step(part, item, identity).await?;
        self.execution.wf.sleep(format!("{} pace", part.name), ms(300)).await?;
        Ok(answer)
    }

    async fn step(&self, part: &'a Part, item: u64, identity: Identity) -> Result<Answer, Failure> {
        let execution = self.execution;
        let label = part.label(item);
        let request = execution.request(&label);
        let undo = Request { is_undo: true, ..request.clone() };
        let undo = provider::step(execution.wf, format!("undo {}", part.id), undo, part.time_ms / 4);
        let step = execution.wf.step(self.name(part), move |step| {
            execution.expect_nothing_skipped();
            execution.provider.serve(request.clone(), step.idempotency_key().to_owned(), ms(part.time_ms))
        });
        let step = match identity {
            Identity::Nothing => step,
            // Another key of a map resembles a field that a deploy has changed.
            Identity::Input => step.input(&("item", std::collections::BTreeMap::from([(item, 1)]))),
            Identity::Repeated => step.repeated(),
        };
        let mut reply = self.perform(part, &label, step, undo).await?;
        let (answered, receipt) = reply.receipts.remove(0);
        Ok((label, (answered, Some(receipt))))
    }

    async fn call(&self, part: &'a Part) -> Result<Answer, Failure> {
        let Execution { wf, customer, .. } = *self.execution;
        let label = part.label(0);
        let book = wf.get(BOOKS).key(customer.key(&label));
        let request = self.execution.request(&label);
        let undo =
            wf.call(format!("undo {}", part.id), book.post(Request { is_undo: true, ..request.clone() }));
        let posted = match part.shape {
            Shape::BareCall => book.post(request).await?,
            _ => self.perform(part, &label, wf.call(self.name(part), book.post(request)), undo).await?,
        };
        Ok((label, (posted?.remove(0), None)))
    }

    fn name(&self, part: &'a Part) -> &'a str {
        match &part.declared {
            Some(Declared::RenamedFrom(old)) => self.execution.wf.renamed(old, &part.name),
            _ => &part.name,
        }
    }

    async fn perform<T: Send + 'a>(
        &self,
        part: &Part,
        label: &str,
        operation: Operation<'a, T>,
        undo: Operation<'a, T>,
    ) -> Result<T, Failure> {
        self.execution.belief.lock().unwrap().begun.insert(label.to_owned());
        let [operation, undo] = match part.declared {
            Some(Declared::Added) => [operation.added(), undo.added()],
            _ => [operation, undo],
        };
        match &self.saga {
            Some(saga) => saga.with_undo(operation.boxed(), undo.map_ok(drop).boxed()).await,
            None => operation.await,
        }
    }
}

/// The order changes as that of a `HashMap` does.
fn items(order: Order) -> Vec<u64> {
    let mut items = Vec::from_iter(0..ITEMS);
    if order == Order::Changing {
        let mut random = Random::new(host::random());
        items.sort_by_cached_key(|_| random.bits());
    }
    items
}
