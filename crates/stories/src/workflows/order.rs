//! The workflows of the story. They record each attempt of a step, and return every result that they have seen.

use std::time::Duration;

use clusterluck::app::App;
use clusterluck::durable::names::Server;
use clusterluck::durable::{Caller, DurableCall};
use clusterluck::host;
use clusterluck::sim::history::History;
use clusterluck::sim::{Random, SECOND, World};
use clusterluck::workflow::names::{Flow, Signal};
use clusterluck::workflow::{Failure, Kind, Retry, Step, Workflow, Workflows};
use serde::{Deserialize, Serialize};

use super::account::{ACCOUNT_COUNT, ACCOUNTS, Account, Effect, Post};
use super::check::{Ask, Attempt, Fact, PIECES, Report, Runs, STREAM, Seen};
use crate::harness::has_true_clocks;

pub(super) type Orders = Workflows<Order, Report>;

/// The new build adds a step, removes one, and swaps two. In a strict run that is under a patch, and the failure of the added step ends the work.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Build {
    Old,
    New,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Order {
    /// It determines the choices of the function.
    seed: u64,
    restarts: u64,
    report: Report,
    /// The signals that the run must read before it ends. `Close` has others.
    expected: Vec<u64>,
    is_closed: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Tick {
    Number(u64),
    /// The run ends once it has also read these, which are on their way from turns.
    Close(Vec<u64>),
}

#[derive(Serialize, Deserialize)]
struct Parcel {
    order: String,
    name: String,
    tick: u64,
}

/// One execution of a function.
struct Execution {
    wf: Workflow,
    world: World,
    history: History<Runs>,
    /// The key of the order, also in its child.
    key: String,
    /// Later executions have higher numbers. Only the history sees it.
    number: u64,
    order: Order,
}

impl Order {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }
}

pub(super) fn orders(caller: &Caller) -> Orders {
    Workflows::new(caller, ORDERS)
}

pub(super) fn declare(app: App, build: Build, is_strict: bool) -> App {
    let (mut orders, mut parcels) = kinds(build, is_strict);
    if !is_strict {
        orders = orders.lenient();
        parcels = parcels.lenient();
    }
    app.workflow_with(Flow::named(ORDERS), orders).workflow_with(Flow::named(PARCELS), parcels)
}

fn kinds(build: Build, is_strict: bool) -> (Kind<Order, Report>, Kind<Parcel, u64>) {
    let orders = Kind::new(move |wf: Workflow, mut order: Order| {
        let key = wf.key().to_owned();
        order.report.is_strict = is_strict;
        Execution::new(wf, key, order).order(build)
    });
    let parcels = Kind::new(|wf, parcel: Parcel| {
        Execution::new(wf, parcel.order.clone(), Order::default()).parcel(parcel)
    });
    let orders = orders.retry(retry()).retention(RETENTION).step_timeout(SECOND).concurrent_steps(3);
    (orders.accepting(Signal::<Tick>::named(TICK)), parcels.retry(retry()).retention(RETENTION))
}

impl Execution {
    fn new(wf: Workflow, key: String, order: Order) -> Self {
        let world = World::current().expect("it runs in a simulation");
        let history = world.history();
        Self { wf, key, number: history.unique(), world, history, order }
    }

    async fn order(mut self, build: Build) -> Result<Report, Failure> {
        let mut random = Random::new(self.order.seed + self.order.restarts);
        let (restarts, payer) = (self.order.restarts == 0 && random.one_in(3), random.bits());
        if self.work(build, payer, &mut random).await.is_err() {
            if matches!(self.order.report.facts.get(&self.name("pay")), Some(Fact::Value(_))) {
                let refund = self.wf.call("refund", self.post(payer, &self.name("refund"), false));
                let fact = fact_of_call(refund.uncancellable().await);
                self.learn("refund", fact)?;
            }
        } else if restarts {
            self.order.restarts += 1;
            return self.wf.restart(&self.order).await;
        }
        while !(self.order.is_closed && self.order.expected.is_empty()) {
            let tick = self.after_any_cancellation(self.wf.receive(Signal::named(TICK))).await;
            let _only_noted = self.read(tick);
        }
        let last = self.after_any_cancellation(self.attempts("last")).await;
        let _only_noted = self.learn("last", last);
        Ok(self.order.report)
    }

    /// The cancellation of a strict run would fail every further operation.
    async fn after_any_cancellation<T>(&self, operation: impl Future<Output = T>) -> T {
        let Report { is_strict, is_cancelled, .. } = self.order.report;
        if is_strict && is_cancelled { self.wf.uncancellable(operation).await } else { operation.await }
    }

    /// It fails only if the run is cancelled, or with the added step.
    async fn work(&mut self, build: Build, payer: u64, random: &mut Random) -> Result<(), Failure> {
        let keeps_old_code = build == Build::New && self.order.report.is_strict && !self.wf.patched("new");
        let build = if keeps_old_code { Build::Old } else { build };
        if build == Build::New && self.order.report.is_strict {
            let added = self
                .wf
                .step(ADDED, |step| self.attempt(step, self.name(ADDED)))
                .retry(retry().fail_after(1))
                .await;
            self.learn(ADDED, added.as_ref().map_or_else(fact_of, |token| Fact::Value(*token)))?;
            added?;
        } else if build == Build::New {
            self.step(ADDED).await?;
        }
        let pay = self.wf.call("pay", self.post(payer, &self.name("pay"), random.one_in(8)));
        let fact = fact_of_call(pay.timeout(delay(random)).retry(retry().fail_after(2)).await);
        self.learn("pay", fact)?;
        for name in if build == Build::Old { ["first", "second"] } else { ["second", "first"] } {
            self.step(name).await?;
        }
        self.together(random).await?;
        if build == Build::Old {
            self.step(REMOVED).await?;
        }
        for _ in 0..=random.below(2) {
            let tick = host::select! {
                tick = self.wf.receive(Signal::named(TICK)) => Some(tick),
                slept = self.wf.sleep("patience", delay(random)) => slept.err().map(Err),
            };
            tick.map_or(Ok(()), |tick| self.read(tick))?;
        }
        match random.below(3) {
            0 => self.race(random).await,
            1 => self.child().await,
            _ => self.sleep(delay(random)).await,
        }
    }

    /// A transaction, and beside it a step.
    async fn together(&mut self, random: &mut Random) -> Result<(), Failure> {
        let (from, step) = (random.below(100), if self.order.restarts == 0 { STREAM } else { "beside" });
        let calls = vec![
            self.post(from, &self.name("debit"), false),
            self.post(from + 1, &self.name("credit"), random.one_in(8)),
        ];
        let transfer = self.wf.atomically("transfer", calls).timeout(delay(random));
        let (moved, beside) = tokio::join!(transfer.retry(retry().fail_after(2)), self.attempts(step));
        let moved = fact_of_call(moved.map(|replies| replies.map_or(Err(()), |replies| replies[0])));
        let learnt = [self.learn("debit", moved), self.learn("credit", moved), self.learn(step, beside)];
        learnt.into_iter().collect()
    }

    /// A call, a step and a sleep, of which two lose.
    async fn race(&mut self, random: &mut Random) -> Result<(), Failure> {
        let call = self.post(random.bits(), &self.name("bid"), false);
        let (bid, ask, slept) = host::select! {
            bid = self.wf.call("bid", call) => (fact_of_call(bid), Fact::Dropped, Ok(())),
            ask = self.attempts("ask") => (Fact::Dropped, ask, Ok(())),
            slept = self.wf.sleep("race", delay(random) / 8) => (Fact::Dropped, Fact::Dropped, slept),
        };
        let slept = slept.map_err(|_| self.note_cancellation());
        [self.learn("bid", bid), self.learn("ask", ask), slept].into_iter().collect()
    }

    async fn child(&mut self) -> Result<(), Failure> {
        let tick = u64::MAX - self.order.restarts;
        let parcel = Parcel { order: self.key.clone(), name: self.name(""), tick };
        match self.wf.child("child", &self.wf.get(Flow::<_, u64>::named(PARCELS)), &parcel).await {
            Ok(token) => {
                self.expect([tick]);
                self.learn("pack", Fact::Value(token))
            }
            Err(failure) => {
                self.world.always(failure.is_cancelled(), "a child fails only if its parent is cancelled");
                Err(self.note_cancellation())
            }
        }
    }

    /// The child. The attempts of its last step show what it got for its call, even if it is cancelled.
    async fn parcel(mut self, Parcel { order, name, tick }: Parcel) -> Result<u64, Failure> {
        let pack = format!("{name}pack");
        let token = self.wf.step("pack", |step| self.attempt(step, pack.clone())).await?;
        let postage = format!("{name}postage");
        let paid = self.wf.call("postage", self.post(token, &postage, false)).await;
        self.order.report.facts.insert(postage, fact_of_call(paid.clone()));
        self.wf.step("receipt", |step| self.attempt(step, format!("{name}receipt"))).uncancellable().await?;
        paid?.map_err(|()| "it was refused")?;
        self.wf
            .send_to(
                &self.wf.get(Flow::<Order, Report>::named(ORDERS)).key(order),
                Signal::named(TICK),
                &Tick::Number(tick),
            )
            .await?;
        Ok(token)
    }

    /// Two steps read the true time.
    async fn sleep(&mut self, duration: Duration) -> Result<(), Failure> {
        let clock = |name| self.wf.step(name, |_| async { Ok(self.world.elapsed()) });
        let measured = async {
            let before = clock("before").await?;
            self.wf.sleep("nap", duration).await?;
            Ok::<_, Failure>(clock("after").await?.saturating_sub(before))
        };
        let lasted = measured.await.map_err(|_| self.note_cancellation())?;
        if has_true_clocks(&self.world) {
            self.order.report.sleeps.push((duration, lasted));
        }
        Ok(())
    }

    async fn step(&mut self, name: &str) -> Result<(), Failure> {
        let fact = self.attempts(name).await;
        self.learn(name, fact)
    }

    async fn attempts(&self, name: &str) -> Fact {
        let step = self.wf.step(name, |step| self.attempt(step, self.name(name)));
        step.retry(retry().fail_after(4)).await.map_or_else(|failure| fact_of(&failure), Fact::Value)
    }

    /// It takes a moment, and may hang or fail. Its result is a number that no other attempt has.
    async fn attempt(&self, step: Step, name: String) -> Result<u64, Failure> {
        let (token, mut random) = (self.history.unique(), self.world.random());
        let pieces = if name.ends_with(STREAM) { PIECES } else { 0 };
        let attempt = Attempt {
            name,
            run: self.wf.key().to_owned(),
            execution: self.number,
            token,
            idempotency_key: step.idempotency_key().to_owned(),
            known: self.order.report.facts.clone(),
        };
        self.history.begin(&self.key, Ask::Attempt(attempt)).done(Seen::Accepted);
        let fails_at = random.one_in(4).then(|| random.below(pieces + 1));
        for piece in 0..=pieces {
            self.world.run_for(Duration::from_millis(random.below(60))).await;
            if fails_at == Some(piece) {
                return Err("the attempt was to fail".into());
            }
            if piece < pieces {
                step.emit(&(token, piece)).await?;
            }
        }
        self.world.may_hang().await;
        Ok(token)
    }

    fn post(&self, number: u64, name: &str, refuses: bool) -> DurableCall<Result<u64, ()>> {
        let post = Post { run: self.key.clone(), effect: Effect::Call(name.to_owned()), refuses };
        self.wf.get(Server::<Account>::named(ACCOUNTS)).key((number % ACCOUNT_COUNT).to_string()).call(post)
    }

    fn read(&mut self, tick: Result<Tick, Failure>) -> Result<(), Failure> {
        match tick.map_err(|_| self.note_cancellation())? {
            Tick::Number(id) => {
                self.order.report.signals.push(id);
                self.order.expected.retain(|expected| *expected != id);
            }
            Tick::Close(ids) => {
                self.order.is_closed = true;
                self.expect(ids);
            }
        }
        Ok(())
    }

    fn expect(&mut self, ids: impl IntoIterator<Item = u64>) {
        let Order { expected, report, .. } = &mut self.order;
        expected.extend(ids.into_iter().filter(|id| !report.signals.contains(id)));
    }

    fn learn(&mut self, name: &str, fact: Fact) -> Result<(), Failure> {
        self.order.report.facts.insert(self.name(name), fact);
        if fact == Fact::Cancelled { Err(self.note_cancellation()) } else { Ok(()) }
    }

    fn note_cancellation(&mut self) -> Failure {
        self.order.report.is_cancelled = true;
        Failure::new("cancelled")
    }

    /// The name of an operation in the history, which a restart does not use again.
    fn name(&self, name: &str) -> String {
        format!("{}/{name}", self.order.restarts)
    }
}

pub(super) fn fact_of(failure: &Failure) -> Fact {
    if failure.is_cancelled() { Fact::Cancelled } else { Fact::Failed }
}

fn fact_of_call(result: Result<Result<u64, ()>, Failure>) -> Fact {
    result.map_or_else(|failure| fact_of(&failure), |reply| reply.map_or(Fact::Failed, Fact::Value))
}

/// Up to a second. Short timeouts abandon transactions at each of their steps.
fn delay(random: &mut Random) -> Duration {
    Duration::from_millis(1 + random.below(1 << 10) / (1 << random.below(5)))
}

fn retry() -> Retry {
    Retry::default().backoff(SECOND / 20, SECOND)
}

pub(super) const ORDERS: &str = "orders";
const ADDED: &str = "added";
const REMOVED: &str = "removed";
pub(super) const TICK: &str = "tick";
pub(super) const PARCELS: &str = "parcels";
/// Clocks leap by up to a year, in both directions.
const RETENTION: Duration = Duration::from_secs(10 * 365 * 86_400);
