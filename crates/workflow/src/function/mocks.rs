//! The steps and tasks that a unit test replaces.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Workflow;
use crate::execution::Execution;
use crate::execution::attempt::Work;
use crate::execution::definition::Definition;
use crate::execution::polling::locked;
use crate::format::failure::Failure;
use crate::format::payload::{BYTES_MAX, Payload, Recorded, STEP_BYTES_MAX};
use crate::replay::Begin;

/// The mocks of one unit test. A kind that has an `Arc` of them as a resource is under test.
#[derive(Debug)]
pub struct Mocks {
    mocks: Vec<Mock>,
    declared_tasks: Vec<&'static str>,
    /// By workflow, the names of the steps that have begun, without their scopes.
    begun: Mutex<BTreeMap<String, BTreeSet<String>>>,
}

/// It replaces the code of the steps with one name.
pub struct Mock {
    flow: &'static str,
    step: String,
    /// A name, because the result of a step need not be `'static`, and so has no `TypeId`.
    result_type: &'static str,
    answer: Box<Answer>,
    is_used: AtomicBool,
    mistake: OnceLock<String>,
}

/// It gets the number of the attempt, and the size limit of the result.
type Answer = dyn Fn(u32, usize, &Execution) -> Recorded + Send + Sync;

impl Mock {
    /// Every attempt has this outcome.
    pub fn constant<T>(flow: &'static str, step: &str, outcome: Result<T, Failure>) -> Self
    where
        T: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let answer: Box<Answer> =
            Box::new(move |_, bytes_max, execution| record(&outcome, bytes_max, execution));
        Self::new(flow, step, type_name::<T>(), answer)
    }

    /// `outcome` gets the number of each attempt, from 1.
    pub fn by_attempt<T: Serialize + DeserializeOwned + 'static>(
        flow: &'static str,
        step: &str,
        outcome: impl Fn(u32) -> Result<T, Failure> + Send + Sync + 'static,
    ) -> Self {
        let answer: Box<Answer> =
            Box::new(move |attempt, bytes_max, execution| record(&outcome(attempt), bytes_max, execution));
        Self::new(flow, step, type_name::<T>(), answer)
    }

    fn new(flow: &'static str, step: &str, result_type: &'static str, answer: Box<Answer>) -> Self {
        Self {
            flow,
            step: step.to_owned(),
            result_type,
            answer,
            is_used: AtomicBool::new(false),
            mistake: OnceLock::new(),
        }
    }
}

impl Mocks {
    /// # Errors
    ///
    /// A mock is set twice, or its workflow is not declared.
    pub fn new(
        mocks: Vec<Mock>,
        declared_flows: &[&'static str],
        declared_tasks: Vec<&'static str>,
    ) -> Result<Self, String> {
        for (at, mock) in mocks.iter().enumerate() {
            if !declared_flows.contains(&mock.flow) {
                return Err(format!("{mock} belongs to a workflow that the app does not declare"));
            }
            if mocks[..at].iter().any(|earlier| earlier.flow == mock.flow && earlier.step == mock.step) {
                return Err(format!("{mock} is set twice"));
            }
        }
        Ok(Self { mocks, declared_tasks, begun: Mutex::default() })
    }

    /// Why a mock has not fitted its step.
    #[must_use]
    pub fn mistake(&self) -> Option<&str> {
        self.mocks.iter().find_map(|mock| mock.mistake.get()).map(String::as_str)
    }

    /// Describes a mock that no attempt has used.
    #[must_use]
    pub fn unused(&self) -> Option<String> {
        let mock = self.mocks.iter().find(|mock| !mock.is_used.load(Ordering::Relaxed))?;
        let begun = locked(&self.begun);
        let Some(names) = begun.get(mock.flow) else {
            return Some(format!("{mock} was never used: that workflow has begun no step"));
        };
        let names = Vec::from_iter(names.iter().map(|name| format!("`{name}`")));
        Some(format!("{mock} was never used: that workflow has begun {}", names.join(", ")))
    }

    /// `None` outside a unit test.
    pub(crate) fn of(definition: &Definition) -> Option<&Self> {
        definition.resources.get::<Arc<Self>>().map(Arc::as_ref)
    }

    /// A mock that names the scopes too takes precedence.
    fn find(&self, flow: &str, prefix: &str, name: &str) -> Option<&Mock> {
        locked(&self.begun).entry(flow.to_owned()).or_default().insert(name.to_owned());
        let named = |step: &str| self.mocks.iter().find(|mock| mock.flow == flow && mock.step == step);
        named(&[prefix, name].concat()).or_else(|| named(name))
    }
}

impl Workflow {
    /// The attempts of an operation that a test has mocked. Call it while the operation is polled, because it reads the scope.
    pub(super) fn mocked(&self, begin: &Begin, result_type: &str, task: Option<&str>) -> Option<Work<'_>> {
        let execution = &*self.execution;
        let mocks = Mocks::of(&execution.definition).filter(|_| begin.sort.runs_work())?;
        let prefix = locked(&execution.scope).prefix.clone();
        let mock = mocks.find(&execution.definition.name, prefix.as_str(), &begin.name)?;
        if mock.result_type != result_type {
            mock.mistake.get_or_init(|| {
                format!("{mock} returns `{}`, but the step returns `{result_type}`", mock.result_type)
            });
        }
        if let Some(task) = task.filter(|task| !mocks.declared_tasks.contains(task)) {
            mock.mistake
                .get_or_init(|| format!("{mock} replaces the task `{task}`, which the app does not declare"));
        }
        let bytes_max = if task.is_some() { BYTES_MAX } else { STEP_BYTES_MAX };
        let work: Work<'_> = Box::new(move |step| {
            Box::pin(async move {
                mock.is_used.store(true, Ordering::Relaxed);
                match mock.mistake.get() {
                    Some(mistake) => self.pause(mistake.clone()).await,
                    None => (mock.answer)(step.attempt(), bytes_max, execution),
                }
            })
        });
        Some(work)
    }
}

fn record<T: Serialize + DeserializeOwned>(
    outcome: &Result<T, Failure>,
    bytes_max: usize,
    execution: &Execution,
) -> Recorded {
    let value = outcome.as_ref().map_err(Failure::clone)?;
    Payload::read_back_within(value, (execution.form, bytes_max), execution.definition.store.system())
        .map_err(|error| Failure::permanent(format_args!("the result of a mock cannot be recorded: {error}")))
}

impl fmt::Display for Mock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the mock of `{}` in `{}`", self.step, self.flow)
    }
}

impl fmt::Debug for Mock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Mock")
            .field("flow", &self.flow)
            .field("step", &self.step)
            .finish_non_exhaustive()
    }
}
