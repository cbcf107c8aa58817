//! The user's function for one kind of tasks, without its types.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use genserver::trace;
use netkernel::host::LogSpan;
use netkernel::{BoxFuture, host};
use serde::Serialize;
use serde::de::DeserializeOwned;
use workflow::__worker::{FailureLog, on_thread, text_of};
use workflow::{Failure, Payload};

use crate::attempt::Attempt;

pub(crate) type Outcome = Result<Payload, Failure>;

#[derive(Clone)]
pub(crate) struct Code {
    function: Arc<dyn Fn(Attempt) -> BoxFuture<'static, Outcome> + Send + Sync>,
    /// Its future only waits for code that runs elsewhere. Dropping it would stop nothing.
    pub(crate) stops_itself: bool,
    failures: Arc<FailureLog>,
}

impl Code {
    pub(crate) fn of_async<I, O, F>(
        function: impl Fn(I, Attempt) -> F + Send + Sync + 'static,
        stops_itself: bool,
    ) -> Self
    where
        I: Serialize + DeserializeOwned,
        O: Serialize + DeserializeOwned,
        F: Future<Output = Result<O, Failure>> + Send + 'static,
    {
        let function = move |attempt: Attempt| -> BoxFuture<'static, Outcome> {
            let running = attempt.input().map(|input| function(input, attempt.clone()));
            Box::pin(async move { attempt.encode(&running?.await?) })
        };
        Self { function: Arc::new(function), stops_itself, failures: Arc::default() }
    }

    pub(crate) fn of_blocking<I, O>(
        function: impl Fn(I, &Attempt) -> Result<O, Failure> + Send + Sync + 'static,
    ) -> Self
    where
        I: Serialize + DeserializeOwned + 'static,
        O: Serialize + DeserializeOwned + 'static,
    {
        let function = Arc::new(function);
        let function = move |attempt: Attempt| -> BoxFuture<'static, Outcome> {
            let function = Arc::clone(&function);
            Box::pin(on_thread(move || attempt.encode(&function(attempt.input()?, &attempt)?)))
        };
        Self { function: Arc::new(function), stops_itself: true, failures: Arc::default() }
    }

    /// Returns when none of the attempt's code runs any more.
    pub(crate) async fn run(&self, attempt: &Attempt) -> Outcome {
        let (kind, key) = attempt.run().split_once('/').unwrap_or_default();
        let running = async {
            let outcome = self.contain_panic(attempt).await;
            attempt.rest().await;
            outcome.inspect_err(|failure| {
                trace::fail_current("failed", failure.message());
                self.failures.write((kind, key), attempt.operation(), attempt.number(), None, failure);
            })
        };
        let log = LogSpan::step(kind, key, attempt.operation(), attempt.number());
        let parent = trace::decode(&attempt.assignment().trace);
        trace::logged_span(log, parent, "workflow task", attempt.operation(), running).await
    }

    /// A panic is retried like any failure, because a deploy of the workers would not end a pause.
    async fn contain_panic(&self, attempt: &Attempt) -> Outcome {
        let mut running = pin!(self.until_stopped(attempt));
        poll_fn(|context| {
            let poll = || attempt.activity().poll(|| running.as_mut().poll(context));
            catch_unwind(AssertUnwindSafe(poll)).unwrap_or_else(|panic| {
                Poll::Ready(Err(Failure::new(format_args!("it panicked: {}", text_of(&*panic)))))
            })
        })
        .await
    }

    async fn until_stopped(&self, attempt: &Attempt) -> Outcome {
        attempt.check()?;
        let outcome = host::select! {
            biased;
            failure = attempt.stopped(), if !self.stops_itself => return Err(failure),
            outcome = (self.function)(attempt.clone()) => outcome,
        };
        attempt.activity().mark_returned();
        outcome
    }
}
