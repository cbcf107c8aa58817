//! The runs of workflows that Rust nodes execute.

use std::time::{Duration, SystemTime};

use clusterluck::durable::{self, Follower, Query, Value};
use clusterluck::netkernel::Executed;
use clusterluck::workflow::{
    Action, Command, Entry, Error, Failure, Payload, Pending, Progress, Run, Selection, Status, Summary,
    Timetable, Updates, Workflows,
};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::calls::{self, Outcome};
use crate::operating::{self, Choices, Conditions, named};
use crate::peer::{Peer, seconds};
use crate::store::{self, Cursor, Job, NULL, Options};

/// The runs of one kind. The results of its jobs have the fields of the classes in `_runs.py`.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Runs {
    peer: Py<Peer>,
    kind: String,
}

/// Whether it is reversed, the cursor after which it begins, and the timeout of a page in seconds.
type Paging = (bool, Option<String>, f64);

#[pymethods]
impl Runs {
    #[new]
    fn new(peer: Py<Peer>, kind: String) -> Self {
        Self { peer, kind }
    }

    /// The result is whether the run is new.
    fn start(&self, py: Python<'_>, key: String, input: &str, timeout: f64) -> PyResult<Job> {
        let (run, input, timeout) = (self.run(key)?, value(input)?, seconds(timeout)?);
        // Only the job runs in the trace of a Python handler, which the run is to continue.
        Ok(Job::new(py, &self.peer, async move { Ok(run.start(&input).timeout(timeout).await?.to_string()) }))
    }

    /// Waits for the result, after starting the run if there is an input.
    fn result(
        &self,
        py: Python<'_>,
        key: String,
        input: Option<&str>,
        timeout: Option<f64>,
    ) -> PyResult<Job> {
        let (run, input) = (self.run(key)?, input.map(value).transpose()?);
        let timeout = timeout.map(seconds).transpose()?.unwrap_or(Duration::MAX);
        Ok(Job::new(py, &self.peer, result(run, input, timeout)))
    }

    fn signal(
        &self,
        py: Python<'_>,
        key: String,
        signal: (String, String),
        options: Options,
    ) -> PyResult<Job> {
        let ((name, text), (idempotency_key, timeout)) = (signal, options);
        let (run, value, timeout) = (self.run(key)?, value(&text)?, seconds(timeout)?);
        Ok(Job::new(py, &self.peer, async move {
            let signal = run.signal(&name, &value).timeout(timeout);
            idempotency_key.into_iter().fold(signal, Command::idempotency_key).await?;
            Ok(NULL.to_owned())
        }))
    }

    fn cancel(&self, py: Python<'_>, key: String, timeout: f64) -> PyResult<Job> {
        self.control(py, key, Run::cancel, timeout)
    }

    fn terminate(&self, py: Python<'_>, key: String, timeout: f64) -> PyResult<Job> {
        self.control(py, key, Run::terminate, timeout)
    }

    fn retry(&self, py: Python<'_>, key: String, timeout: f64) -> PyResult<Job> {
        self.control(py, key, Run::retry, timeout)
    }

    fn accept(&self, py: Python<'_>, key: String, timeout: f64) -> PyResult<Job> {
        self.control(py, key, Run::accept, timeout)
    }

    fn delete(&self, py: Python<'_>, key: String, timeout: f64) -> PyResult<Job> {
        self.control(py, key, Run::delete, timeout)
    }

    fn discard_set_aside(&self, py: Python<'_>, key: String, timeout: f64) -> PyResult<Job> {
        self.control(py, key, Run::discard_set_aside, timeout)
    }

    fn pause(&self, py: Python<'_>, key: String, timeout: f64) -> PyResult<Job> {
        self.control(py, key, Run::pause, timeout)
    }

    fn run_now(&self, py: Python<'_>, key: String, timeout: f64) -> PyResult<Job> {
        self.control(py, key, Run::run_now, timeout)
    }

    fn set_overlap(&self, py: Python<'_>, key: String, policy: &str, timeout: f64) -> PyResult<Job> {
        let overlap = named("policy for overlap", policy)?;
        self.control(py, key, move |run| run.set_overlap(overlap), timeout)
    }

    fn resume(&self, py: Python<'_>, key: String, choices: Choices, timeout: f64) -> PyResult<Job> {
        let (run, timeout) = (self.run(key)?, seconds(timeout)?);
        Ok(Job::new(py, &self.peer, async move {
            let resumed = run.resume_with(operating::resume(choices)).timeout(timeout).await?;
            Ok(json!([resumed, resumed.details]).to_string())
        }))
    }

    fn count(&self, py: Python<'_>, conditions: Conditions) -> PyResult<Job> {
        let selection = self.selection(conditions)?;
        Ok(Job::new(py, &self.peer, async move { Ok(selection.count().await?.to_string()) }))
    }

    /// The keys of the runs that match.
    fn keys(&self, py: Python<'_>, conditions: Conditions) -> PyResult<Cursor> {
        Ok(self.cursor(py, Source::Matching(self.selection(conditions)?, Vec::new().into_iter())))
    }

    /// `action` names one without choices, such as `Cancel`.
    fn change_all(
        &self,
        py: Python<'_>,
        conditions: Conditions,
        action: &str,
        id: Option<String>,
    ) -> PyResult<Job> {
        Ok(Job::new(
            py,
            &self.peer,
            operating::apply(self.selection(conditions)?, named("action", action)?, id),
        ))
    }

    fn resume_all(
        &self,
        py: Python<'_>,
        conditions: Conditions,
        choices: Choices,
        id: Option<String>,
    ) -> PyResult<Job> {
        let action = Action::Resume(operating::resume(choices));
        Ok(Job::new(py, &self.peer, operating::apply(self.selection(conditions)?, action, id)))
    }

    fn describe(&self, py: Python<'_>, key: String) -> PyResult<Job> {
        let run = self.run(key)?;
        Ok(Job::new(py, &self.peer, async move { Ok(summary(&run.describe().await?).to_string()) }))
    }

    /// The entries of its journal, each with its cursor.
    fn journal(&self, py: Python<'_>, key: String, paging: Paging) -> PyResult<Cursor> {
        Ok(self.cursor(py, Source::Journal(paged(self.run(key)?.journal(), paging)?)))
    }

    /// Its progress, each item as its cursor, its number, its step, its event and its value.
    fn follow(&self, py: Python<'_>, key: String, start: u64, after: Option<&str>) -> PyResult<Cursor> {
        let follower = after.into_iter().fold(self.run(key)?.follow(start), Follower::after);
        Ok(self.cursor(py, Source::Progress(follower)))
    }

    /// The same, until the run has ended.
    fn progress(&self, py: Python<'_>, key: String, start: u64, after: Option<&str>) -> PyResult<Cursor> {
        let updates = after.into_iter().fold(self.run(key)?.progress(start), Updates::after);
        Ok(self.cursor(py, Source::Updates(Box::new(updates))))
    }

    /// The runs with a status, each as its cursor, its key and its time.
    fn list(&self, py: Python<'_>, status: &str, paging: Paging) -> PyResult<Cursor> {
        let status = named("status", status)?;
        Ok(self.cursor(py, Source::ByStatus(paged(self.workflows()?.list(status), paging)?)))
    }

    /// The same for a label.
    fn labelled(&self, py: Python<'_>, label: &str, paging: Paging) -> PyResult<Cursor> {
        Ok(self.cursor(py, Source::ByLabel(paged(self.workflows()?.labelled(label), paging)?)))
    }
}

impl Runs {
    fn workflows(&self) -> PyResult<Workflows<Value, Value>> {
        Ok(Workflows::new(&self.peer.get().shared()?.sender.durable(), &self.kind))
    }

    fn run(&self, key: String) -> PyResult<Run<Value, Value>> {
        Ok(self.workflows()?.key(key))
    }

    fn selection(&self, conditions: Conditions) -> PyResult<Selection> {
        Ok(self.workflows()?.matching(operating::filter(conditions)?))
    }

    fn control(
        &self,
        py: Python<'_>,
        key: String,
        command: impl FnOnce(&Run<Value, Value>) -> Command<bool> + Send + 'static,
        timeout: f64,
    ) -> PyResult<Job> {
        let (run, timeout) = (self.run(key)?, seconds(timeout)?);
        Ok(Job::new(py, &self.peer, async move { Ok(command(&run).timeout(timeout).await?.to_string()) }))
    }

    fn cursor(&self, py: Python<'_>, source: Source) -> Cursor {
        Cursor::new(py, &self.peer, store::Source::Runs(source))
    }
}

/// What a [`Cursor`] reads about runs.
pub(crate) enum Source {
    ByStatus(Query<(Status, SystemTime), String>),
    ByLabel(Query<(String, SystemTime), String>),
    Journal(Query<u64, Entry>),
    Progress(Follower<Progress<Value>>),
    Updates(Box<Updates<Value>>),
    /// With the rest of its page.
    Matching(Selection, std::vec::IntoIter<String>),
}

impl Source {
    pub(crate) async fn next(&mut self) -> Result<Option<String>, Error> {
        let item = match self {
            Self::ByStatus(runs) => listed(runs).await?,
            Self::ByLabel(runs) => listed(runs).await?,
            Self::Journal(rows) => rows.next().await?.map(|(_, row)| json!([rows.cursor(), entry(&row)])),
            Self::Progress(follower) => Some(update(follower.next().await?, follower.cursor().as_deref())),
            Self::Updates(updates) => {
                updates.next().await?.map(|next| update(next, updates.cursor().as_deref()))
            }
            Self::Matching(selection, page) => {
                while page.as_slice().is_empty()
                    && let Some(keys) = selection.next_page(PAGE_RUNS).await?
                {
                    *page = keys.into_iter();
                }
                page.next().map(Into::into)
            }
        };
        Ok(item.map(|item| item.to_string()))
    }
}

fn update((number, progress): (u64, Progress<Value>), cursor: Option<&str>) -> serde_json::Value {
    let (step, event, value) = match progress {
        Progress::Value(step, value) => (step, "value", Some(format!("{value:#}"))),
        Progress::Restarted(step) => (step, "restarted", None),
        Progress::Ended(step) => (step, "ended", None),
    };
    json!([cursor, number, step, event, value])
}

async fn result(run: Run<Value, Value>, input: Option<Value>, timeout: Duration) -> Outcome {
    let ended = async {
        match &input {
            Some(input) => run.execute(input).await,
            None => run.result().await,
        }
    };
    let executed = if input.is_some() { Executed::Maybe } else { Executed::No };
    let late =
        |_| calls::Failure::timeout(format!("no result after {timeout:?}; the run is not stopped"), executed);
    let ended: Result<Value, Error> = tokio::time::timeout(timeout, ended).await.map_err(late)?;
    Ok(format!("{:#}", ended?))
}

pub(crate) fn value(text: &str) -> PyResult<Value> {
    text.parse::<Value>().map_err(|error| PyValueError::new_err(error.to_string()))
}

fn paged<K: DeserializeOwned, V: DeserializeOwned>(
    query: Query<K, V>,
    (is_reversed, after, timeout): Paging,
) -> PyResult<Query<K, V>> {
    let query = if is_reversed { query.rev() } else { query }.timeout(seconds(timeout)?);
    Ok(after.as_deref().into_iter().fold(query, Query::after))
}

async fn listed<K: DeserializeOwned>(
    runs: &mut Query<(K, SystemTime), String>,
) -> Result<Option<serde_json::Value>, durable::Error> {
    Ok(runs.next().await?.map(|((_, time), key)| {
        json!([
            runs.cursor(),
            key,
            time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs_f64()
        ])
    }))
}

fn summary(run: &Summary) -> serde_json::Value {
    let (result, error) = run.outcome.as_ref().map_or_default(outcome);
    json!({
        "status": run.status,
        "label": run.label,
        "started": time(run.started_ms),
        "ended": run.ended_ms.map(time),
        "result": result,
        "error": error,
        "reason": run.reason,
        "pending": serde_json::Map::from_iter(run.pending.iter().map(|(name, it)| (name.clone(), pending(it)))),
        "entries": run.entries,
        "restarts": run.restarts,
        "is_cancelling": run.is_cancelling,
        "parent": run.parent,
        "warning": run.warning.as_ref().map(|warning| &warning.text),
        "is_acceptable": run.is_acceptable,
        "queue": run.queue,
        "stopping": run.stopping,
        "view": run.view.as_ref().map(|view| format!("{view:#}")),
        "schedule": run.timetable.as_ref().map(schedule),
    })
}

fn schedule(timetable: &Timetable) -> serde_json::Value {
    let past = timetable
        .past
        .iter()
        .map(|run| json!({"due": time(run.due_ms), "key": run.key, "status": run.status}));
    json!({
        "line": timetable.schedule.as_ref().map(ToString::to_string),
        "next": timetable.next_ms.map(time),
        "overlap": timetable.overlap,
        "is_paused": timetable.is_paused,
        "past": Vec::from_iter(past),
    })
}

fn pending(operation: &Pending) -> serde_json::Value {
    json!({
        "sort": operation.sort,
        "began": time(operation.began_ms),
        "failures": operation.failures,
        "last_error": operation.last_error,
        "due": operation.due_ms.map(time),
        "child": operation.child,
        "target": operation.target(),
        "build": operation.build(),
        "lost_attempts": operation.lost_attempts(),
        "queue": operation.queue(),
        "worker": operation.worker(),
    })
}

fn entry(entry: &Entry) -> serde_json::Value {
    let (result, error) = outcome(&entry.result);
    json!({
        "name": entry.name,
        "sort": entry.sort,
        "began": time(entry.began_ms),
        "ended": time(entry.ended_ms),
        "failures": entry.failures,
        "last_error": entry.last_error,
        "result": result,
        "error": error,
        "target": entry.target(),
        "build": entry.build(),
        "lost_attempts": entry.lost_attempts(),
        "child": entry.child(),
        "is_refused": entry.is_refused(),
    })
}

/// The value is JSON in a string, because `serde_json::Value` would round an integer of 128 bits.
fn outcome(outcome: &Result<Payload, Failure>) -> (Option<String>, Option<&str>) {
    (outcome.as_ref().ok().map(|value| format!("{value:#}")), outcome.as_ref().err().map(Failure::message))
}

/// As `time.time()` returns it.
pub(crate) fn time(since_1970_ms: u64) -> f64 {
    Duration::from_millis(since_1970_ms).as_secs_f64()
}

const PAGE_RUNS: usize = 1_000;
