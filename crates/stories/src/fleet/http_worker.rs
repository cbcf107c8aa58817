//! A worker that follows the guide's steps for HTTP. A simulation has no sockets, so it calls the router of a gateway on its own machine.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use clusterluck::host::Tasks;
use clusterluck::sim::SECOND;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Notify, mpsc};
use tower_service::Service;

use super::workers::Program;

struct HttpWorker {
    program: Program,
    gateway: Router,
    /// By token, each with its request to stop.
    running: Mutex<BTreeMap<String, Arc<Notify>>>,
}

#[derive(Deserialize)]
struct Polled {
    session: String,
    tasks: Vec<Task>,
    stop: Vec<String>,
}

#[derive(Deserialize)]
struct Task {
    token: String,
    input: usize,
    operation: String,
    timeout_ms: u64,
}

pub(super) async fn run(program: Program, gateway: Router, tasks: Tasks) {
    let worker = Arc::new(HttpWorker { program, gateway, running: Mutex::default() });
    let Program { name, machine, .. } = &worker.program;
    let mut session = None;
    loop {
        let running = Vec::from_iter(worker.running().keys().cloned());
        let poll = json!({"session": session, "name": name, "slots": machine.slots, "running": running});
        let polled: Polled =
            serde_json::from_slice(&worker.post("poll", poll).await).expect("the guide describes it");
        session = Some(polled.session);
        let running = &mut *worker.running();
        for stop in polled.stop.iter().filter_map(|token| running.get(token)) {
            stop.notify_one();
        }
        for task in polled.tasks {
            let stop = Arc::clone(running.entry(task.token.clone()).or_default());
            tasks.spawn(Arc::clone(&worker).attempt(task, stop));
        }
    }
}

impl HttpWorker {
    async fn attempt(self: Arc<Self>, Task { token, input, operation, timeout_ms }: Task, stop: Arc<Notify>) {
        let (sender, mut emitted) = mpsc::channel(VALUES_MAX);
        let emit = move |value| sender.try_send(value).expect("a task has few values");
        let stopped = async {
            let _either = tokio::time::timeout(Duration::from_millis(timeout_ms), stop.notified()).await;
        };
        let store_progress = async {
            let mut number = 0;
            let mut values = Vec::new();
            while emitted.recv_many(&mut values, VALUES_MAX).await > 0 {
                self.post("emit", json!({"token": token, "number": number, "values": values})).await;
                number += std::mem::take(&mut values).len();
            }
        };
        let (outcome, ()) =
            tokio::join!(self.program.execute(input, &operation, emit, stopped), store_progress);
        let report = match outcome {
            Ok(result) => json!({"token": token, "result": result}),
            Err(failure) => json!({"token": token, "error": failure.message()}),
        };
        self.post("finish", report).await;
        self.running().remove(&token);
    }

    /// Repeats a request until it succeeds.
    async fn post(&self, path: &str, body: Value) -> Vec<u8> {
        loop {
            let request =
                Request::post(format!("/tasks/work/{path}")).header("content-type", "application/json");
            let request = request.body(Body::from(body.to_string())).expect("it is well-formed");
            let Ok(response) = self.gateway.clone().call(request).await;
            let status = response.status();
            let answer = to_bytes(response.into_body(), usize::MAX).await.expect("it is in memory");
            if status.is_success() {
                return answer.into();
            }
            assert!(status.is_server_error() || status == 429, "`{path}` is refused: {answer:?}");
            tokio::time::sleep(SECOND / 2).await;
        }
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Notify>>> {
        self.running.lock().expect("nothing panics under it")
    }
}

const VALUES_MAX: usize = 16;
