//! A node's events, as `clusterluck watch` reports them.

use std::sync::Arc;
use std::time::Duration;

use clusterluck::control::{self, ClientError, Place, Watch, Watched, WatchedEvent};
use clusterluck::genserver::Foreign;
use clusterluck::netkernel::NodeId;
use pyo3::prelude::*;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::calls::{Failure, Outcome, Sender};
use crate::peer::{Peer, Shared, UnderWay};

/// One reader of events.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Watcher {
    peer: Py<Peer>,
    watching: Arc<Mutex<Watching>>,
}

#[pymethods]
impl Watcher {
    #[new]
    fn new(peer: Py<Peer>) -> Self {
        Self { peer, watching: Arc::default() }
    }

    /// The next events, in JSON. The first call returns none, and sets the starting position.
    fn next(&self, py: Python<'_>) -> PyResult<String> {
        let shared = self.peer.get().shared()?;
        Ok(shared.host.wait(py, next(Arc::clone(&self.watching), Arc::clone(shared)))??)
    }

    /// The same, for [`Peer::finished`].
    fn begin(&self, number: u64) -> PyResult<UnderWay> {
        let shared = self.peer.get().shared()?;
        shared.begin(number, next(Arc::clone(&self.watching), Arc::clone(shared)))
    }
}

#[derive(Default)]
struct Watching {
    /// The queried member, and the position in its events.
    at: Option<(NodeId, Place)>,
    /// Members that were asked before.
    asked: usize,
    /// The reader has a starting position. From then on it waits indefinitely for a member to answer.
    has_begun: bool,
}

async fn next(watching: Arc<Mutex<Watching>>, shared: Arc<Shared>) -> Outcome {
    let mut watching = watching.lock().await;
    while let Some((node, from)) = watching.at.clone() {
        match ask(&shared.sender, &node, Some(from)).await {
            Ok(watched) => {
                watching.at = Some((node, watched.place));
                let events = told_all(&watched);
                if !events.is_empty() {
                    return Ok(Value::Array(events).to_string());
                }
            }
            Err(error) => {
                watching.at = None;
                let lost =
                    told("connection_lost", Some(node.as_str()), &json!({"reason": error.to_string()}));
                return Ok(Value::Array(vec![lost]).to_string());
            }
        }
    }
    if watching.has_begun {
        watching.begin(&shared.sender).await;
    } else {
        let begun = tokio::time::timeout(WITHIN, watching.begin(&shared.sender)).await;
        begun.map_err(|_| Failure::unsent(format!("no member has reported events within {WITHIN:?}")))?;
    }
    Ok("[]".to_owned())
}

impl Watching {
    /// Asks each member in turn for its current event position, until one answers.
    async fn begin(&mut self, sender: &Sender) {
        loop {
            let members: Vec<NodeId> = match sender {
                Sender::Node(cluster) => vec![cluster.id()],
                Sender::Client(client) => client.ring().nodes().map(|node| node.id.clone()).collect(),
            };
            if let Some(node) = members.get(self.asked % members.len().max(1)) {
                self.asked += 1;
                if let Ok(watched) = ask(sender, node, None).await {
                    (self.at, self.has_begun) = (Some((node.clone(), watched.place)), true);
                    return;
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Long-polls a member for the events after a position.
async fn ask(sender: &Sender, node: &NodeId, from: Option<Place>) -> Result<Watched, ClientError> {
    if let Sender::Client(client) = sender {
        // So that there is a session with it.
        let _address = client.addr::<Foreign>(node, "events");
    }
    let wait_ms = if from.is_some() { POLL_MS } else { 0 };
    let within = Duration::from_millis(wait_ms) + ANSWER_WITHIN;
    control::ask(sender.kernel(), node, &Watch { from, wait_ms }, within).await
}

fn told_all(watched: &Watched) -> Vec<Value> {
    let missed = (watched.missed > 0)
        .then(|| told("events_missed", None, &json!({"count": watched.missed.to_string()})));
    let events = watched
        .events
        .iter()
        .map(|WatchedEvent { event, node, details, .. }| told(event, node.as_deref(), &json!(details)));
    missed.into_iter().chain(events).collect()
}

fn told(name: &str, node: Option<&str>, details: &Value) -> Value {
    json!({"name": name, "node": node, "details": details})
}

/// The duration of one long poll.
const POLL_MS: u64 = 20_000;
/// The additional time allowed for its answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// How long a reader looks for a first member that answers.
const WITHIN: Duration = Duration::from_secs(5);
/// Between two attempts to reach a member.
const PAUSE: Duration = Duration::from_millis(200);
