//! How typed operations become the untyped ones that a journal records, and how their results get their types back.

use std::any::type_name;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use durable::{Calls, Refused};
use genserver::{JsonRequest, Tagged};
use netkernel::{BoxFuture, host};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Workflow;
use crate::execution::attempt::{Work, attempt};
use crate::execution::busy_keys::Mail;
use crate::execution::perform::{Options, perform};
use crate::execution::report::Report;
use crate::format::error::Error;
use crate::format::failure::Failure;
use crate::format::journal::{Id, Sort};
use crate::format::payload::{Payload, Recorded};
use crate::format::target::Target;
use crate::function::operation::Operation;
use crate::replay::{Begin, End};
use crate::server::Server;

impl Workflow {
    pub(super) fn operation<'a, T, U: 'a>(
        &'a self,
        mut begin: Begin,
        timeout: Duration,
        work: impl FnOnce(Duration) -> (Work<'a>, Option<Arc<dyn Mail>>) + Send + 'a,
        convert: fn(T) -> U,
    ) -> Operation<'a, U>
    where
        T: DeserializeOwned + 'a,
    {
        let start = move |options: Options, input: Option<Result<Target, Error>>| -> BoxFuture<'a, _> {
            Box::pin(async move {
                let name = begin.name.clone();
                if let Some(input) = input {
                    begin.target = Some(
                        self.or_pause(input, || format!("the input of `{name}` cannot be recorded")).await,
                    );
                }
                let timeout = options.timeout.unwrap_or(timeout);
                let work = match self.mocked(&begin, type_name::<T>(), None) {
                    Some(mocked) => (mocked, None),
                    None => work(timeout),
                };
                let recorded = attempt(&self.execution, begin, (options, timeout), work).await;
                self.read(&name, recorded).await.map(convert)
            })
        };
        Operation::new(&self.execution, Box::new(start))
    }

    pub(super) fn transaction<C, U: 'static>(
        &self,
        name: String,
        (calls, mail): (Arc<C>, Option<Arc<dyn Mail>>),
        convert: fn(Outcome<C>) -> U,
    ) -> Operation<'_, U>
    where
        C: Calls<Replies: Serialize + DeserializeOwned, Refusal: Serialize + DeserializeOwned> + Sync,
    {
        let execution = &*self.execution;
        let (store, run) = (&execution.definition.store, execution.definition.run::<Server>(&execution.key));
        let messages = store.atomically(Arc::clone(&calls)).concluded_by(&run, 0).messages();
        let target = messages.as_ref().ok().map(|messages| {
            self.target_of_calls(&mut messages.iter().map(|(key, message)| (key.as_str(), message)))
        });
        let invalid = messages.err().map(Failure::permanent);
        let mail = mail.filter(|_| invalid.is_none());
        let work = move |timeout| -> Work<'_> {
            Box::new(move |step| {
                if let Some(failure) = invalid.clone() {
                    return Box::pin(ready(Err(failure)));
                }
                let (ticket, system, replied) = (host::random(), store.system().clone(), Arc::clone(&calls));
                let form = execution.form;
                let conclude = move |conclusion: &durable::Conclusion| {
                    Payload::read_back(
                        &Outcome::<C>::Ok(conclusion.replies(&system, &replied)?),
                        form,
                        &system,
                    )
                };
                execution.lock().expect_conclusion(step.id(), ticket, Box::new(conclude));
                let calls = Arc::clone(&calls);
                let run = run.clone();
                Box::pin(async move {
                    loop {
                        let outcome = store
                            .atomically(Arc::clone(&calls))
                            .timeout(timeout)
                            .concluded_by(&run, ticket)
                            .await;
                        let is_postponed = execution.lock().postponed.remove(&ticket);
                        if outcome.is_ok() || !is_postponed {
                            return Ok(Payload::read_back(&outcome?, form, store.system())?);
                        }
                    }
                })
            })
        };
        self.operation(
            Begin { target, ..Begin::new(name, Sort::Transaction) },
            TRANSACTION_TIMEOUT,
            move |timeout| (work(timeout), mail),
            convert,
        )
    }

    /// What a transaction acts on, from its keys with their messages.
    fn target_of_calls<'a>(&self, messages: &mut dyn Iterator<Item = (&'a str, &'a Tagged)>) -> Target {
        let system = self.execution.definition.store.system();
        let json_text = |message: &Tagged| {
            let request = message.is::<JsonRequest>().then(|| system.decode::<JsonRequest>(&message.body))?;
            Some(request.ok()?.text)
        };
        let policy = self.execution.lock().replay.policy();
        Target::calls(policy, messages, json_text)
    }

    /// An operation that has only one thing to report.
    pub(super) async fn simple<T: DeserializeOwned>(
        &self,
        begin: Begin,
        act: impl Fn(&Id) -> Report,
    ) -> Result<T, Failure> {
        let name = begin.name.clone();
        // The box keeps the futures of sleeps, signals and children small.
        let recorded = Box::pin(perform(&self.execution, begin, |id, _| ready(act(id)))).await;
        self.read(&name, recorded).await
    }

    pub(super) async fn value(&self, name: String, act: fn() -> Report) -> u64 {
        let value = self.simple(Begin::new(name, Sort::Value), |_| act()).await;
        value.expect("a value is neither cancelled nor too large")
    }

    pub(super) async fn read<T: DeserializeOwned>(
        &self,
        name: &str,
        recorded: Recorded,
    ) -> Result<T, Failure> {
        let reason = match recorded?.decode_in(self.execution.definition.store.system()) {
            Ok(value) => return Ok(value),
            Err(error) => format!("`{name}` is no `{}`: {error}", type_name::<T>()),
        };
        self.pause(reason).await
    }

    pub(super) async fn or_pause<T>(&self, value: Result<T, Error>, context: impl FnOnce() -> String) -> T {
        match value {
            Ok(value) => value,
            Err(error) => self.pause(format!("{}: {error}", context())).await,
        }
    }

    pub(crate) async fn pause<T>(&self, reason: String) -> T {
        self.execution.stop(End::Paused(reason)).await
    }

    /// Runs a typed function on encoded values.
    pub(crate) async fn run<I, O, F>(self, input: Payload, function: impl FnOnce(Self, I) -> F) -> Recorded
    where
        I: DeserializeOwned,
        O: Serialize + DeserializeOwned,
        F: Future<Output = Result<O, Failure>>,
    {
        let running =
            function(Self::new(Arc::clone(&self.execution)), self.read("the input", Ok(input)).await?);
        let fail = |failure: Failure| {
            self.execution.lock().replay.fail_function(&failure);
            failure.recorded()
        };
        let output = self.execution.definition.encode(&running.await.map_err(fail)?, self.execution.form);
        Ok(self.or_pause(output, || "its result cannot be recorded".to_owned()).await)
    }
}

type Outcome<C> = Result<<C as Calls>::Replies, Refused<<C as Calls>::Refusal>>;

/// A transaction keeps its keys locked for at most this long.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);
