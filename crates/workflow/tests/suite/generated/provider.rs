//! The outside service, and the ways to it: a step's request, a durable server, and runs that act for another run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use durable::Store;
use durable::macros::Wire;
use durable::names::Server;
use futures_util::future::select;
use genserver::Cx;
use serde::{Deserialize, Serialize};
use sim::{SECOND, World};
use worker::Worker;
use workflow::names::Signal;
use workflow::names::{Flow, Task};
use workflow::{Failure, Operation, Workflow};

use super::ledger::{Event, Ledger, Receipt};
use super::program::{Outage, Symptom};

pub(super) const BOOKS: Server<Book> = Server::named("books");
pub(super) const ERRANDS: Flow<Request, ()> = Flow::named("errands");
pub(super) const MAILBOXES: Flow<String, ()> = Flow::named("mailboxes");
/// With the milliseconds that the provider takes.
pub(super) const REQUESTS: Task<(Request, u64), Reply> = Task::named("requests");

/// It repeats its answer to a known idempotency key.
#[derive(Default)]
pub(super) struct Provider {
    accounts: Mutex<BTreeMap<Customer, Account>>,
    /// `None` is a refusal. All customers share the keys, so that one which two runs use is noticed.
    answers: Mutex<BTreeMap<String, Option<Reply>>>,
}

/// One run of a program. Its key begins another life when it is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Customer {
    pub(super) program: usize,
    pub(super) life: u64,
}

#[derive(Default, Deserialize)]
pub(super) struct Account {
    pub(super) ledger: Ledger,
    /// The key of the run. Further runs of its schedule do nothing.
    pub(super) run: Option<String>,
    /// A setting that [`Switched`](super::program::Leaf::Switched) reads outside a step.
    pub(super) is_switched: bool,
    /// Whether the run's function has ever failed.
    pub(super) has_failed: bool,
    /// The labels of the effects in whose place the function has taken a signal.
    pub(super) transfers: BTreeSet<String>,
    /// By key, how many entries of a [`Book`] the ledger has.
    copied: BTreeMap<String, usize>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) labels: Vec<String>,
    pub(super) customer: Customer,
    pub(super) is_undo: bool,
    pub(super) value: u64,
    pub(super) outage: Option<Outage>,
}

/// For the first request with an idempotency key.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Reply {
    pub(super) receipts: Vec<(String, Receipt)>,
    pub(super) value: u64,
}

/// A durable server. Its committed requests are [copied](Provider::copy_books) to the ledger.
#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Book(Vec<Request>);

#[durable::macros::server]
impl Book {
    pub(super) async fn post(&mut self, request: Request, cx: &mut Cx<Self>) -> Result<Vec<String>, String> {
        if !cx.resource::<Arc<Provider>>().unwrap().admits(&request) {
            return Err(OUTAGE.to_owned());
        }
        self.0.push(request.clone());
        Ok(request.labels)
    }

    async fn requests(&self) -> Vec<Request> {
        self.0.clone()
    }
}

impl Customer {
    /// Of a book, an errand or a mailbox.
    pub(super) fn key(self, label: &str) -> String {
        format!("{}.{}:{label}", self.program, self.life)
    }
}

impl Provider {
    pub(super) fn load(saved: &serde_json::Value) -> Self {
        let (accounts, answers) = <(Vec<(Customer, Account)>, _)>::deserialize(saved).unwrap();
        Self { accounts: Mutex::new(BTreeMap::from_iter(accounts)), answers: Mutex::new(answers) }
    }

    pub(super) fn with<T>(&self, customer: Customer, act: impl FnOnce(&mut Account) -> T) -> T {
        act(self.accounts.lock().unwrap().entry(customer).or_default())
    }

    pub(super) fn record(&self, customer: Customer, event: Event) {
        self.with(customer, |account| account.ledger.events.push(event));
    }

    pub(super) async fn serve(
        &self,
        request: Request,
        key: String,
        time: Duration,
    ) -> Result<Reply, Failure> {
        let symptom = self.symptom(&request);
        let answer = self.answer(&request, key, symptom);
        if answer.is_err() {
            self.record_failure(&request);
        }
        let time = if symptom == Some(Symptom::Hangs) { PATIENCE + 3 * SECOND / 4 } else { time };
        if !time.is_zero() {
            tokio::time::sleep(time).await;
        }
        answer
    }

    /// Whether it has no outage for this request.
    pub(super) fn admits(&self, request: &Request) -> bool {
        let is_up = self.symptom(request).is_none();
        if !is_up {
            self.record_failure(request);
        }
        is_up
    }

    pub(super) async fn copy_books(&self, store: &Store, customer: Customer) -> sim::Result {
        let books = store.get(BOOKS);
        for key in books.keys(&customer.key("")).take(999).await? {
            let requests = books.key(&key).requests().await?;
            let copied = self.with(customer, |account| account.copied.insert(key, requests.len()));
            for request in &requests[copied.unwrap_or(0)..] {
                self.apply(request);
            }
        }
        Ok(())
    }

    fn symptom(&self, request: &Request) -> Option<Symptom> {
        let Outage { symptom, from, until, .. } = request.outage?;
        let resumes = self.with(request.customer, |account| account.ledger.resumes());
        (from..until).contains(&resumes).then_some(symptom)
    }

    fn answer(&self, request: &Request, key: String, symptom: Option<Symptom>) -> Result<Reply, Failure> {
        let mut answers = self.answers.lock().unwrap();
        let answer = match (answers.get(&key), symptom) {
            (_, Some(Symptom::FailsBeforeEffect)) => return Err(Failure::permanent(OUTAGE)),
            (Some(known), _) => {
                for label in request.labels.iter().filter(|_| !request.is_undo) {
                    self.record(request.customer, Event::Ignored(label.clone()));
                }
                known.clone()
            }
            (None, Some(Symptom::Refuses)) => None,
            (None, _) => Some(self.apply(request)),
        };
        answers.insert(key, answer.clone());
        match answer {
            None => Err(Failure::refused(OUTAGE)),
            Some(_) if symptom == Some(Symptom::FailsAfterEffect) => Err(Failure::permanent(OUTAGE)),
            Some(reply) => Ok(reply),
        }
    }

    fn apply(&self, request: &Request) -> Reply {
        let mut receipts = Vec::new();
        for label in &request.labels {
            if request.is_undo {
                self.record(request.customer, Event::Undone(label.clone()));
            } else {
                let receipt = self.with(request.customer, |account| account.ledger.add_effect(label));
                receipts.push((label.clone(), receipt));
            }
        }
        Reply { receipts, value: request.value }
    }

    fn record_failure(&self, request: &Request) {
        let event = if request.is_undo { Event::UndoFailed } else { Event::Failed };
        for label in &request.labels {
            self.record(request.customer, event(label.clone()));
        }
    }
}

/// A step that sends the provider a request.
pub(super) fn step(wf: &Workflow, name: String, request: Request, time_ms: u64) -> Operation<'_, Reply> {
    let provider = wf.resource::<Arc<Provider>>();
    wf.step(name, move |step| provider.serve(request.clone(), step.idempotency_key().to_owned(), ms(time_ms)))
}

/// Its tasks do what a [`step`] does.
pub(super) fn worker(provider: &Arc<Provider>) -> Worker {
    let provider = Arc::clone(provider);
    Worker::new().slots(16).task(REQUESTS, move |(request, time_ms), attempt| {
        World::current().unwrap().sometimes(true, "task");
        let provider = Arc::clone(&provider);
        async move { provider.serve(request, attempt.idempotency_key().to_owned(), ms(time_ms)).await }
    })
}

/// A run that another one starts.
pub(super) async fn errand(wf: Workflow, request: Request) -> Result<(), Failure> {
    step(&wf, "work".to_owned(), request, 0).await.map(drop)
}

/// A run that passes on the requests which it gets as the signal `name`, or as its undo.
pub(super) async fn mailbox(wf: Workflow, name: String) -> Result<(), Failure> {
    loop {
        let [forward, undo] = [name.clone(), format!("undo {name}")]
            .map(|name| Box::pin(wf.receive(Signal::named(name.leak()))));
        let request = select(forward, undo).await.factor_first().0?;
        step(&wf, "work".to_owned(), request, 0).repeated().await?;
    }
}

pub(super) fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// All failures of the provider have one text.
pub(super) const OUTAGE: &str = "status 503";
/// The time of a timeout or a deadline.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);
