//! Real processes that a task starts.
#![cfg(unix)]

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use clusterluck::app::prelude::*;
use worker::{Attempt, Child, Task, Worker};
use workflow::Status;

use super::threads::{FLOWS, Notes, PATIENCE, end_of, start};

const ENCODE: Task<(), ()> = Task::named("encode");

/// A shell with a child of its own. It notes `begun`, and `ended` when both have closed their output.
fn spawn(attempt: &Attempt, notes: &Notes, then: &str) -> Result<Child, Failure> {
    let script = format!("sleep 300 & echo begun; {then}");
    let mut child = attempt.spawn(Command::new("sh").args(["-c", &script]).stdout(Stdio::piped()))?;
    let output = BufReader::new(child.stdout.take().unwrap());
    let notes = notes.clone();
    std::thread::spawn(move || {
        for line in output.lines() {
            notes.add(&line.unwrap());
        }
        notes.add("ended");
    });
    Ok(child)
}

fn app(worker: Worker) -> App {
    let function =
        async |wf: Workflow, ()| wf.task("encode", ENCODE, &()).timeout(2 * PATIENCE).at_most_once().await;
    App::new().workflow(FLOWS, function).task(ENCODE, Limits::new()).worker(worker)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_process_and_its_children_are_killed_when_their_attempt_must_stop() {
    for is_blocking in [false, true] {
        let notes = Notes::default();
        let shared = notes.clone();
        let worker = match is_blocking {
            true => Worker::new().blocking(ENCODE, move |(), attempt| {
                spawn(attempt, &shared, "wait")?.wait_blocking().map(drop)
            }),
            false => Worker::new().task(ENCODE, move |(), attempt| {
                let child = spawn(&attempt, &shared, "wait");
                async { child?.wait().await.map(drop) }
            }),
        };
        let (node, _folder) = start(app(worker), &notes).await;
        notes.wait_for("begun");
        node.get(FLOWS).key("a").cancel().timeout(PATIENCE).await.unwrap();
        assert_eq!(end_of(&node, "a").await, Status::Cancelled);
        notes.wait_for("ended");
    }
}

/// A terminal stops only the processes of its own session.
#[cfg(any(target_os = "linux", target_os = "macos"))]
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_process_leads_its_own_session() {
    let notes = Notes::default();
    let shared = notes.clone();
    let worker = Worker::new().blocking(ENCODE, move |(), attempt| {
        let mut plain = Command::new("sleep");
        let mut with_group = Command::new("sleep");
        for command in [plain.arg("300"), with_group.arg("300").process_group(0)] {
            for _use_of_the_command in 0..2 {
                let process = rustix::process::Pid::from_raw(attempt.spawn(command)?.id().try_into()?);
                let leads = rustix::process::getsid(process).ok() == process;
                shared.add(if leads { "+" } else { "-" });
            }
        }
        Ok(())
    });
    let (node, _folder) = start(app(worker), &notes).await;
    assert_eq!(end_of(&node, "a").await, Status::Completed);
    assert_eq!(notes.all(), "++++");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_task_gets_the_exit_code_and_leaves_no_process_behind() {
    let notes = Notes::default();
    let shared = notes.clone();
    let worker = Worker::new().blocking(ENCODE, move |(), attempt| {
        let missing = attempt.spawn(&mut Command::new("no-such-encoder")).unwrap_err();
        assert!(missing.message().starts_with("cannot start `no-such-encoder`"));
        assert_eq!(spawn(attempt, &shared, "exit 7")?.wait_blocking()?.code(), Some(7));
        shared.wait_for("ended");
        spawn(attempt, &shared, "wait")?;
        shared.wait_for("endedbegun");
        Ok(())
    });
    let (node, _folder) = start(app(worker), &notes).await;
    assert_eq!(end_of(&node, "a").await, Status::Completed);
    notes.wait_for("endedbegunended");
}
