//! The check of a new program against the stored data, and migrations. The results have the fields of the classes in `_deploys.py`.
//!
//! A client has no threads for handlers. So the check sends its questions to the thread or the event loop that waits for it.

use std::sync::{Arc, Mutex, PoisonError};

use clusterluck::durable::seams::checking::Program;
use clusterluck::durable::{DataCheck, Kind, Migration};
use clusterluck::genserver::JsonFailure;
use pyo3::prelude::*;
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use crate::calls::{Failure, Outcome};
use crate::durable::{self, Class};
use crate::peer::Peer;
use crate::serving::Answer;
use crate::state::Hosted;
use crate::store::Job;

/// A running check. It ends when it is dropped.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Check {
    peer: Py<Peer>,
    events: Arc<tokio::sync::Mutex<mpsc::Receiver<Event>>>,
    /// The way back for the question that Python has.
    asker: Arc<Mutex<Option<oneshot::Sender<Answer>>>>,
}

/// A question, the progress or the result, in JSON.
struct Event {
    outcome: Outcome,
    asker: Option<oneshot::Sender<Answer>>,
}

#[pymethods]
impl Check {
    /// Waits for the next event: `["done", report]`, `["progress", report, keys]`, or a question as `[verb, kind, request]`.
    fn next(&self, py: Python<'_>) -> Job {
        let (events, asker) = (Arc::clone(&self.events), Arc::clone(&self.asker));
        Job::new(py, &self.peer, async move {
            let event = events.lock().await.recv().await.ok_or_else(Failure::panicked)?;
            *asker.lock().unwrap_or_else(PoisonError::into_inner) = event.asker;
            event.outcome
        })
    }

    /// Answers the last question.
    fn answer(&self, text: String) {
        self.reply(Ok(text));
    }

    /// Answers it with an error.
    fn refuse(&self, reason: String) {
        self.reply(Err(JsonFailure::Refused { reason }));
    }
}

impl Check {
    pub(crate) fn start(
        py: Python<'_>,
        peer: &Py<Peer>,
        kinds: Vec<(String, Class)>,
        retired: Vec<String>,
    ) -> PyResult<Self> {
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let mut program = Program::default();
        for (name, class) in kinds {
            let (sender, kind) = (sender.clone(), name.clone());
            let ask = move |verb, request| ask(sender.clone(), json!([verb, kind, request]).to_string());
            program.kind(&name, durable::with_class(Kind::new(|_key: &str| Hosted::default()), class, ask)?);
        }
        for name in retired {
            program.retire(&name);
        }
        let shared = peer.get().shared()?;
        let caller = shared.sender.durable();
        shared.host.spawn(async move {
            let mut progress = |check: &DataCheck, keys_total: u64| {
                let outcome = Ok(json!(["progress", report(check), keys_total]).to_string());
                // If Python is behind, a later report replaces this one.
                drop(sender.try_send(Event { outcome, asker: None }));
            };
            let checked = tokio::select! {
                biased;
                () = sender.closed() => return,
                checked = Box::pin(program.check(&caller, &mut progress)) => checked,
            };
            let outcome = checked.map(|check| json!(["done", report(&check)]).to_string());
            drop(sender.send(Event { outcome: outcome.map_err(Failure::from), asker: None }).await);
        })?;
        Ok(Self { peer: peer.clone_ref(py), events: Arc::new(events.into()), asker: Arc::default() })
    }

    fn reply(&self, answer: Answer) {
        if let Some(asker) = self.asker.lock().unwrap_or_else(PoisonError::into_inner).take() {
            // The check may have failed meanwhile.
            drop(asker.send(answer));
        }
    }
}

pub(crate) fn migration(migration: &Migration) -> String {
    let migration = json!({
        "keys": migration.keys,
        "converted": migration.converted,
        "rows": migration.rows,
        "failed": migration.failed,
        "failures": serde_json::Value::from_iter(migration.failures.iter().cloned()),
        "versions": migration.versions,
        "is_done": migration.is_done,
        "is_current": migration.is_current,
    });
    migration.to_string()
}

async fn ask(events: mpsc::Sender<Event>, question: String) -> Answer {
    let (asker, answer) = oneshot::channel();
    // Without a receiver the event is dropped, and so is the way back.
    drop(events.send(Event { outcome: Ok(question), asker: Some(asker) }).await);
    answer.await.map_err(|_| JsonFailure::Failed { reason: "the check was cancelled".to_owned() })?
}

fn report(check: &DataCheck) -> serde_json::Value {
    json!({
        "is_clean": check.is_clean(),
        "values": check.values,
        "unreadable": check.unreadable,
        "losing": check.losing,
        "renamed": check.renamed,
        "shortened": check.shortened,
        "examples": check.examples,
        "refusals": check.refusals,
        "_report": check.to_string(),
    })
}

/// Each question waits for its answer, so most of these are reports of progress.
const EVENTS_MAX: usize = 16;
