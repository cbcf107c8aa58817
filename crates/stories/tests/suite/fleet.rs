//! Some seeds of the story `fleet`, and a violation of each of its promises.

use clusterluck::sim::{Faults, SECOND};
use clusterluck::workflow::Progress;
use stories::fleet::STORY;
use stories::fleet::check::{Attempt, End, Job, Observed, Order, Process, TASK, Undo};

#[test]
fn tasks_keep_every_promise_on_workers_that_are_neither_healthy_nor_dead() {
    let (summary, failures) = STORY.simulation(Faults::all()).self_check(0).survey(0..tier::pick!(2, 50));
    assert!(failures.is_empty(), "{}", failures[0]);
    assert!(tier::pick!(true, summary.unreached().is_empty()), "{:?}", summary.unreached());
}

fn attempt(job: usize, began: u32, ended: u32) -> Attempt {
    Attempt { job, is_undo: false, process: 0, began: began * SECOND, ended: Some(ended * SECOND) }
}

/// Two jobs of one tenant and one of another, on two slots.
fn valid() -> Observed {
    let job = |job, tenant| Job {
        order: Order { job, tenant, values: 1, ..Order::default() },
        end: End::Completed(job),
        progress: vec![Progress::Value(TASK.to_owned(), (job, 0))],
        ..Job::default()
    };
    Observed {
        jobs: vec![job(0, 0), job(1, 1), job(2, 0)],
        processes: vec![Process { slots: 2, is_silent: true }],
        attempts: vec![attempt(0, 0, 50), attempt(1, 10, 15), attempt(2, 20, 25)],
        undos: vec![Undo { job: 0, process: None, began: 35 * SECOND }],
        silences: Vec::from_iter(std::iter::once(20 * SECOND..30 * SECOND)),
        has_hidden_tickets: false,
    }
}

#[test]
fn the_checker_finds_each_violation() {
    type Violation = fn(&mut Observed);
    let violations: [(&str, Violation); 12] = [
        ("no process has two attempts", |seen| seen.attempts.push(attempt(0, 40, 45))),
        ("no process has more attempts", |seen| seen.processes[0].slots = 1),
        ("no undo begins", |seen| seen.undos[0].began = 36 * SECOND),
        ("no undo begins", |seen| seen.undos[0].process = Some(0)),
        ("a tenant that waits", |seen| seen.attempts[1] = attempt(1, 30, 35)),
        ("each good task completes", |seen| seen.jobs[1].end = End::Failed(String::new())),
        ("each good task completes", |seen| seen.jobs[1].end = End::Cancelled),
        ("no good task is held back", |seen| seen.jobs[1].end = End::HeldBack),
        ("a task that kills", |seen| seen.jobs[1].order.is_deadly = true),
        ("a task of at most once", |seen| {
            seen.jobs[1].order.is_at_most_once = true;
            seen.attempts.push(attempt(1, 60, 65));
        }),
        ("the progress is", |seen| seen.jobs[1].progress.push(Progress::Restarted(TASK.to_owned()))),
        ("the progress is", |seen| seen.jobs[1].end = End::Completed(0)),
    ];
    assert_eq!(valid().check(), Ok(()));
    for (promise, violate) in violations {
        let mut observed = valid();
        violate(&mut observed);
        let error = observed.check().expect_err(promise);
        assert!(error.starts_with(promise), "{error}");
    }
}
