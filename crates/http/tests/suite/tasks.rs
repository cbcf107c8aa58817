//! Workers that have only HTTP.

use clusterluck::sim::SECOND;
use serde_json::{Value, json};
use workflow::{Progress, Status};

use super::service::*;

struct Worker<'a> {
    http: &'a Http,
    session: Value,
    running: Vec<Value>,
    is_draining: bool,
}

impl<'a> Worker<'a> {
    async fn start(http: &'a Http) -> Self {
        let mut worker = Self { http, session: Value::Null, running: Vec::new(), is_draining: false };
        worker.session = worker.poll().await["session"].take();
        worker
    }

    async fn poll(&mut self) -> Value {
        let poll = json!({"session": self.session, "name": "w", "slots": 2, "running": self.running, "draining": self.is_draining});
        let polled = self.send("poll", poll).await.json();
        self.running.extend(polled["tasks"].as_array().unwrap().iter().map(|task| task["token"].clone()));
        polled
    }

    async fn take(&mut self) -> Value {
        while self.running.is_empty() {
            self.poll().await;
        }
        self.running.remove(0)
    }

    async fn poll_for(&mut self, seconds: u32) {
        let began = tokio::time::Instant::now();
        while began.elapsed() < seconds * SECOND {
            self.poll().await;
        }
    }

    async fn send(&self, request: &str, body: Value) -> Answer {
        self.http.ask(&format!("POST /tasks/double/{request}"), &body.to_string()).await
    }
}

#[test]
fn a_task_arrives_during_a_poll_and_outlasts_lost_answers() {
    on_node(async |node, http| {
        let run = node.get(JOBS).key("a");
        let mut worker = Worker::start(&http).await;
        worker.poll().await;
        let start = async {
            pass(1).await;
            run.start(&21).await.unwrap();
        };
        assert_eq!(tokio::join!(worker.poll(), start).0["tasks"][0]["input"], 21);
        assert_eq!(worker.poll().await["tasks"], json!([]));
        worker.running.clear();
        let token = worker.take().await;
        for (request, body) in [
            ("emit", json!({"token": token, "number": 0, "value": 50})),
            ("finish", json!({"token": token, "result": 42})),
        ] {
            worker.send(request, body.clone()).await.is(204, "");
            worker.send(request, body).await.is(204, "");
        }
        assert_eq!(worker.poll().await["tasks"], json!([]));
        assert_eq!(run.result().await, Ok(Some(42)));
        assert!(matches!(run.progress::<u32>(0).next().await, Ok(Some((_, Progress::Value(_, 50))))));
        assert!(matches!(run.progress::<u32>(1).next().await, Ok(Some((_, Progress::Ended(_))))));
    });
}

#[test]
fn an_invalid_report_fails_its_attempt_and_null_is_a_result() {
    on_node(async |node, http| {
        let run = node.get(JOBS).key("a");
        run.start(&1).await.unwrap();
        let mut worker = Worker::start(&http).await;
        worker.send("finish", json!({"token": "1.AAAA", "result": 1})).await.fails(400, "invalid-value");
        for (failures, field) in [(1, "result"), (2, "output")] {
            let token = worker.take().await;
            worker.send("finish", json!({"token": token, field: "two"})).await.fails(400, "invalid-value");
            assert_eq!(run.describe().await.unwrap().pending["double"].failures, failures);
        }
        let token = worker.take().await;
        worker.send("finish", json!({"token": token, "result": null})).await.is(204, "");
        assert_eq!(run.result().await, Ok(None));
    });
}

#[test]
fn a_cancelled_run_waits_for_its_worker_which_takes_nothing_while_it_drains() {
    on_node(async |node, http| {
        let run = node.get(JOBS).key("a");
        run.start(&1).await.unwrap();
        let mut worker = Worker::start(&http).await;
        worker.poll_for(1).await;
        run.cancel().await.unwrap();
        node.get(JOBS).key("b").start(&2).await.unwrap();
        pass(1).await;
        worker.is_draining = true;
        assert_eq!(worker.poll().await["stop"], json!([worker.running[0]]));
        assert_eq!((worker.running.len(), run.describe().await.unwrap().stopping), (1, 1));
        worker.send("finish", json!({"token": worker.running[0], "error": "stopped"})).await.is(204, "");
        assert!(run.result().await.is_err());
        assert_eq!(Worker::start(&http).await.poll().await["tasks"][0]["input"], 2);
    });
}

#[test]
fn after_two_deaths_tasks_take_turns_and_only_the_last_is_held_back() {
    on_node(async |node, http| {
        for key in ["a", "b"] {
            node.get(JOBS).key(key).start(&1).await.unwrap();
        }
        for death in 1..=3 {
            let mut worker = Worker::start(&http).await;
            worker.poll_for(4).await;
            assert_eq!(worker.running.len(), if death == 3 { 1 } else { 2 });
            while worker.running.len() < 2 {
                worker.poll().await;
            }
            pass(15).await;
        }
        for status in [Status::Paused, Status::Waiting] {
            assert_eq!(node.get(JOBS).list(status).take(2).await.unwrap().len(), 1);
        }
    });
}

#[test]
fn a_cancellation_ends_the_poll_that_is_open() {
    on_node(async |node, http| {
        let run = node.get(JOBS).key("a");
        run.start(&1).await.unwrap();
        let mut worker = Worker::start(&http).await;
        worker.poll_for(1).await;
        let cancel = async {
            pass(1).await;
            run.cancel().await.unwrap();
        };
        let (polled, ()) = tokio::join!(worker.poll(), cancel);
        assert_eq!(polled["stop"], json!(worker.running));
    });
}

#[test]
fn a_worker_that_is_back_keeps_its_attempts_and_gets_no_more_than_its_slots() {
    on_node(async |node, http| {
        let mut worker = Worker::start(&http).await;
        for key in ["a", "b", "c"] {
            node.get(JOBS).key(key).start(&1).await.unwrap();
            worker.poll_for(1).await;
        }
        pass(15).await;
        worker.poll_for(20).await;
        assert_eq!(worker.running.len(), 2);
        let pending = &node.get(JOBS).key("a").describe().await.unwrap().pending["double"];
        assert_eq!((pending.worker(), pending.lost_attempts()), (Some("w"), 0));
    });
}

#[test]
fn values_come_in_batches_that_may_overlap_and_the_last_is_the_next_checkpoint() {
    on_node(async |node, http| {
        let run = node.get(JOBS).key("a");
        run.start(&1).await.unwrap();
        let mut worker = Worker::start(&http).await;
        let token = worker.take().await;
        for (number, values) in [(0, [10, 11]), (1, [11, 12]), (0, [10, 11])] {
            worker
                .send("emit", json!({"token": token, "number": number, "values": values}))
                .await
                .is(204, "");
        }
        worker.send("emit", json!({"token": token, "number": 3})).await.fails(400, "invalid-value");
        worker.send("finish", json!({"token": token, "error": "down"})).await.is(204, "");
        assert_eq!(worker.poll().await["tasks"][0]["checkpoint"], 12);
        assert!(matches!(run.progress::<u32>(3).next().await, Ok(Some((_, Progress::Restarted(_))))));
    });
}

#[test]
fn the_run_learns_of_a_report_that_cannot_be_read() {
    on_node(async |node, http| {
        let run = node.get(JOBS).key("a");
        run.start(&1).await.unwrap();
        let mut worker = Worker::start(&http).await;
        let body = format!(r#"{{"token": {}, "result": NaN}}"#, worker.take().await);
        http.ask("POST /tasks/double/finish", &body).await.fails(400, "malformed-json");
        assert_eq!(run.describe().await.unwrap().pending["double"].failures, 1);
        let body = format!(r#"{{"result": "{}", "token": {}}}"#, "x".repeat(81 << 20), worker.take().await);
        http.ask("POST /tasks/double/finish", &body).await.fails(413, "too-large");
        assert!(run.result().await.unwrap_err().to_string().contains("its report is too large"));
    });
}

#[test]
fn an_attempt_is_abandoned_after_its_own_time_and_keeps_its_slot() {
    on_node(async |node, http| {
        let run = node.get(JOBS).key("a");
        run.start(&1).await.unwrap();
        let mut worker = Worker::start(&http).await;
        worker.poll_for(116).await;
        pass(5).await;
        let token = worker.running[0].as_str().unwrap();
        let poll = json!({"session": worker.session, "name": "w", "slots": 2, "running": [token], "waited_ms": {token: 10_000}});
        assert_eq!(worker.send("poll", poll).await.json()["stop"], json!([]));
        assert_eq!(worker.poll().await["stop"], json!(worker.running));
        worker.poll_for(2).await;
        assert_eq!(
            (worker.running.len(), run.describe().await.unwrap().pending["double"].lost_attempts()),
            (1, 1)
        );
    });
}
