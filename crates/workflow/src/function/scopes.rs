//! Scopes, which apply to every operation that is first polled inside them.

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use crate::execution::Execution;
use crate::execution::polling::locked;
use crate::execution::scope::Scope;
use crate::format::failure::Failure;
use crate::function::Workflow;
use crate::replay::WAITS_MAX;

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
    /// A scope around deployed code renames its operations, so add it under [`patched`](Self::patched).
    pub fn scope<F: Future>(&self, name: impl fmt::Display, body: F) -> impl Future<Output = F::Output> {
        let prefix = format!("{name}/");
        within(&self.execution, move |scope| scope.prefix.push_str(&prefix), body)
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
    /// must come in the same order in every replay. With more than a few operations for each of 10,000 items, give each a
    /// [child](Self::child), because the journal is limited.
    ///
    /// # Errors
    ///
    /// The first failure of `body`. No further item begins then, and those that have begun end first. To go on, return it as a value.
    pub fn map<I, T, F>(
        &self,
        name: impl Into<String>,
        items: impl IntoIterator<Item = I>,
        at_once: usize,
        body: impl FnMut(I) -> F,
    ) -> impl Future<Output = Result<Vec<T>, Failure>>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        // It is counted here, because a `select!` polls a branch only by chance.
        let (name, maps) = (name.into(), &mut *locked(&self.execution.maps));
        let count = maps.entry([locked(&self.execution.scope).prefix.as_str(), &name].concat()).or_default();
        *count += 1;
        let name = if *count == 1 { name } else { format!("{name}#{count}") };
        self.run_items(name, items.into_iter(), at_once, body)
    }

    async fn run_items<I, T, F: Future<Output = Result<T, Failure>>>(
        &self,
        name: String,
        mut items: impl Iterator<Item = I>,
        at_once: usize,
        mut body: impl FnMut(I) -> F,
    ) -> Result<Vec<T>, Failure> {
        let (mut running, mut results, mut failure) = (FuturesUnordered::new(), Vec::new(), None);
        loop {
            while failure.is_none()
                && running.len() < at_once.clamp(1, WAITS_MAX)
                && let Some(item) = items.next()
            {
                let index = results.len();
                results.push(None);
                running.push(
                    self.scope(format!("{name}[{index}]"), body(item)).map(move |result| (index, result)),
                );
            }
            match running.next().await {
                Some((index, Ok(value))) => results[index] = Some(value),
                Some((_, Err(error))) => failure = failure.or(Some(error)),
                None => return failure.map_or_else(|| Ok(results.into_iter().flatten().collect()), Err),
            }
        }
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
        within(&self.execution, |scope| scope.is_uncancellable = true, body)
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
        // A cancellation reaches `body` itself, and must not drop the operations that it has made uncancellable.
        match select(pin!(body), pin!(self.uncancellable(self.sleep(name.clone(), duration)))).await {
            Either::Left((result, _)) => result,
            Either::Right((slept, _)) => slept.and(Err(Failure::timeout(&name, duration))),
        }
    }
}

/// The body is boxed, or each scope around it would double the size of the function's future.
pub(crate) fn within<F: Future>(
    execution: &Execution,
    change: impl FnOnce(&mut Scope),
    body: F,
) -> impl Future<Output = F::Output> {
    let mut scope = locked(&execution.scope).clone();
    change(&mut scope);
    let mut body = Box::pin(body);
    poll_fn(move |context| {
        std::mem::swap(&mut *locked(&execution.scope), &mut scope);
        let polled = body.as_mut().poll(context);
        std::mem::swap(&mut *locked(&execution.scope), &mut scope);
        polled
    })
}
