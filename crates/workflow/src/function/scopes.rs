//! Scopes, which apply to every operation that is first polled inside them.

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde::Serialize;

use crate::execution::Execution;
use crate::execution::polling::locked;
use crate::execution::report::Report;
use crate::execution::scope::Scope;
use crate::format::error::Error;
use crate::format::failure::Failure;
use crate::format::journal::Sort;
use crate::format::path::Segment;
use crate::format::payload::Payload;
use crate::format::policy::Policy;
use crate::format::target::Target;
use crate::function::Workflow;
use crate::replay::{Begin, WAITS_MAX};

impl Workflow {
    /// Puts `name/` before the names of the operations in `body`, so that each item of a loop has its own. Signals keep their names.
    ///
    /// ```
    /// # use workflow::{Failure, Workflow};
    /// # async fn pay(_: &str) -> Result<(), Failure> { Ok(()) }
    /// async fn payroll(wf: Workflow, people: Vec<String>) -> Result<(), Failure> {
    ///     let payments = people.iter().map(|person| wf.scope(person, wf.step("pay", move |_| pay(person))));
    ///     futures_util::future::try_join_all(Vec::from_iter(payments)).await?; // `ada/pay`, `bob/pay`, …
    ///     Ok(())
    /// }
    /// ```
    ///
    /// Scopes nest: each adds to the scope in which it is first polled.
    /// A scope around deployed code renames its operations, so add it under [`patched`](Self::patched).
    pub fn scope<F: Future>(&self, name: impl fmt::Display, body: F) -> impl Future<Output = F::Output> {
        let name = name.to_string();
        within(&self.execution, move |scope| scope.prefix.push(Segment::Named(&name)), body)
    }

    /// Runs `body` for each item, at most `at_once` at a time, and returns the results in the order of the items.
    ///
    /// ```
    /// # use workflow::{Failure, Workflow};
    /// # async fn resize(_: &str) -> Result<u64, Failure> { Ok(0) }
    /// async fn thumbnails(wf: Workflow, photos: Vec<String>) -> Result<u64, Failure> {
    ///     let sizes = wf.map("photos", &photos, 50, |photo| wf.step("resize", move |_| resize(photo))).await?;
    ///     Ok(sizes.iter().sum())
    /// }
    /// ```
    ///
    /// Each item has a [scope](Self::scope) such as `photos[17]`, or `photos#2[17]` in the second `map` of that name. So the items
    /// must come in the same order in every replay. The run records their hashes as `photos[]`, and pauses if they differ. With more than a few operations for each of 10,000 items, give each a
    /// [child](Self::child), because the journal is limited.
    ///
    /// # Errors
    ///
    /// The first failure of `body`. No further item begins then, and those that have begun end first. To go on, return it as a value.
    pub fn map<I: Serialize, T, F>(
        &self,
        name: impl Into<String>,
        items: impl IntoIterator<Item = I>,
        at_once: usize,
        body: impl FnMut(I) -> F,
    ) -> impl Future<Output = Result<Vec<T>, Failure>>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let name = name.into();
        let numbering = Numbering::new(&self.execution, &name);
        self.run_items(name, numbering, items.into_iter(), at_once, body)
    }

    async fn run_items<I: Serialize, T, F: Future<Output = Result<T, Failure>>>(
        &self,
        name: String,
        numbering: Numbering,
        mut items: impl Iterator<Item = I>,
        at_once: usize,
        mut body: impl FnMut(I) -> F,
    ) -> Result<Vec<T>, Failure> {
        let execution = &*self.execution;
        let outer = locked(&execution.scope).clone();
        let is_direct = execution.polls.is_direct().await;
        let name = match numbering.number(execution, &[outer.prefix.as_str(), &name].concat()).await {
            1 => name,
            number => format!("{name}#{number}"),
        };
        let policy = execution.lock().replay.policy();
        let Policy { names_nest, identifies_items, .. } = policy;
        let mut recorded = Vec::new();
        // A replay skips a step.
        if identifies_items && !execution.is_in_step.load(Ordering::Relaxed) {
            recorded.extend(items.by_ref().take(ITEMS_MAX));
            let target = Target::input(policy, None, &recorded);
            self.record_items(&name, target).await?;
        }
        let mut items = recorded.into_iter().chain(items);
        let (mut running, mut results, mut failure) = (FuturesUnordered::new(), Vec::new(), None);
        let mut causes = Vec::new();
        loop {
            while failure.is_none()
                && running.len() < at_once.clamp(1, WAITS_MAX)
                && let Some(item) = items.next()
            {
                let index = results.len();
                results.push(None);
                let mut scope = if names_nest { outer.clone() } else { locked(&execution.scope).clone() };
                scope.prefix.push(Segment::Item { map: &name, index: index as u64 });
                let item = if names_nest { enter(execution, &mut scope, || body(item)) } else { body(item) };
                running.push(as_item(execution, scope, is_direct, item).map(move |result| (index, result)));
            }
            match running.next().await {
                Some((index, Ok(value))) => results[index] = Some(value),
                Some((_, Err(error))) => {
                    causes.extend(execution.lock().replay.trace.causes_of(&error));
                    failure = failure.or(Some(error));
                }
                None => break,
            }
        }
        match failure {
            Some(first) => Err(execution.lock().replay.trace.fail_map(first, causes)),
            None => Ok(results.into_iter().flatten().collect()),
        }
    }

    /// The names of a map's items are numbers, so only this shows that a replay has other items, or another order.
    async fn record_items(&self, map: &str, items: Result<Target, Error>) -> Result<(), Failure> {
        let target = self.or_pause(items, || format!("the items of `{map}` cannot be recorded")).await;
        let begin = Begin { target: Some(target), ..Begin::new(format!("{map}[]"), Sort::Value) };
        self.simple(begin, |_| Report::Done(Ok(Payload::unit()))).await
    }

    /// Runs `body` so that a [cancellation](crate::Run::cancel) fails none of its operations.
    ///
    /// ```
    /// # use workflow::{Failure, Workflow};
    /// async fn order(wf: Workflow, (): ()) -> Result<(), Failure> {
    ///     let shipped = wf.step("ship", async |_| Ok(())).await;
    ///     wf.uncancellable(async { wf.step("report", async |_| Ok(())).await }).await?;
    ///     shipped
    /// }
    /// ```
    pub fn uncancellable<F: Future>(&self, body: F) -> impl Future<Output = F::Output> {
        let shield = |scope: &mut Scope| {
            scope.is_uncancellable = true;
            scope.shields_sagas = true;
        };
        within(&self.execution, shield, body)
    }

    /// Runs `body` until a [sleep](Self::sleep) of this name ends, and then drops it. `tokio::time::timeout` would not survive a wait.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use workflow::{Failure, Workflow, names::Signal};
    /// const APPROVED: Signal<bool> = Signal::named("approved");
    ///
    /// async fn review(wf: Workflow, (): ()) -> Result<bool, Failure> {
    ///     match wf.timeout("deadline", Duration::from_secs(86_400), wf.receive(APPROVED)).await {
    ///         Err(failure) if failure.is_timeout() => Ok(false),
    ///         answer => answer,
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// The failure of `body`, a [timeout](Failure::is_timeout), or a cancellation.
    pub async fn timeout<T>(
        &self,
        name: impl Into<String>,
        duration: Duration,
        body: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let name = name.into();
        let mut body = Box::pin(body);
        let mut rounds = Vec::new();
        // A resume must know which results `body` has taken.
        let traced = poll_fn(|context| {
            let round = || self.execution.lock().replay.trace.round();
            let before = round();
            let poll = body.as_mut().poll(context);
            rounds.extend(before + 1..=round());
            poll
        });
        // A cancellation reaches `body` itself, and must not drop the operations that it has made uncancellable.
        match select(traced, pin!(self.uncancellable(self.sleep(name.clone(), duration)))).await {
            Either::Left((result, _)) => result,
            Either::Right((slept, _)) => {
                slept?;
                let trace = &mut self.execution.lock().replay.trace;
                trace.overtake(rounds);
                Err(trace.blame_last_result(Failure::timeout(&name, duration)))
            }
        }
    }
}

/// How a map gets its number among those of its name.
enum Numbering {
    Known(u64),
    /// With its ticket.
    AtRest(u64),
}

/// A map that waits for its number.
struct Unnumbered<'a> {
    execution: &'a Execution,
    ticket: u64,
}

impl Numbering {
    fn new(execution: &Execution, name: &str) -> Self {
        let full_name = [locked(&execution.scope).prefix.as_str(), name].concat();
        let replay = &mut execution.lock().replay;
        match replay.policy().names_nest {
            true => Self::AtRest(replay.maps().create()),
            false => Self::Known(replay.maps().number(&full_name)),
        }
    }

    async fn number(self, execution: &Execution, full_name: &str) -> u64 {
        match self {
            Self::Known(number) => number,
            // A replay skips the step, so this map must not count.
            Self::AtRest(_) if execution.is_in_step.load(Ordering::Relaxed) => 1,
            Self::AtRest(ticket) => {
                let _withdrawn_on_drop = Unnumbered { execution, ticket };
                poll_fn(|context| execution.lock().replay.poll_map(ticket, full_name, context.waker())).await
            }
        }
    }
}

impl Drop for Unnumbered<'_> {
    fn drop(&mut self) {
        self.execution.lock().replay.maps().withdraw(self.ticket);
    }
}

/// Runs `body` in the scope of its first poll, with a change.
pub(crate) fn within<F: Future>(
    execution: &Execution,
    change: impl FnOnce(&mut Scope),
    body: F,
) -> impl Future<Output = F::Output> {
    let names_nest = execution.lock().replay.policy().names_nest;
    let at_creation = (!names_nest).then(|| Box::new(locked(&execution.scope).clone()));
    let mut unpolled = Some((change, at_creation));
    let mut scope = Scope::default();
    // Without the box, each scope would double the size of the function's future.
    let mut body = Box::pin(body);
    poll_fn(move |context| {
        if let Some((change, at_creation)) = unpolled.take() {
            scope.clone_from(&locked(&execution.scope));
            // These two decide which recorded operations a replay reaches, so an older journal keeps them.
            if let Some(at_creation) = at_creation {
                scope.prefix = at_creation.prefix;
                scope.shields_sagas = at_creation.shields_sagas;
            }
            change(&mut scope);
        }
        enter(execution, &mut scope, || body.as_mut().poll(context))
    })
}

/// Runs the item of a map. A map polls all its items until it ends, so they are as direct as the map is.
fn as_item<F: Future>(
    execution: &Execution,
    mut scope: Scope,
    is_direct: bool,
    body: F,
) -> impl Future<Output = F::Output> {
    let mut body = Box::pin(body);
    poll_fn(move |context| {
        let waker = context.waker();
        let mut poll = || enter(execution, &mut scope, || body.as_mut().poll(context));
        if is_direct { execution.polls.directly(waker, poll) } else { poll() }
    })
}

fn enter<T>(execution: &Execution, scope: &mut Scope, run: impl FnOnce() -> T) -> T {
    std::mem::swap(&mut *locked(&execution.scope), scope);
    let output = run();
    std::mem::swap(&mut *locked(&execution.scope), scope);
    output
}

/// No journal has room for more items, and an iterator may have no end.
const ITEMS_MAX: usize = 1 << 20;
