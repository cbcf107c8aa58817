//! Seeded random programs, on a node that is killed every three seconds. A run leaves memory at each wait, so it is replayed often.
//!
//! No run is wrong, and no ordinary program pauses. Each seed has a dozen programs, and `CLUSTERLUCK_SEED` chooses another.

mod execution;
mod program;

use std::collections::BTreeSet;
use std::sync::Arc;

use durable::Store;
use futures_util::future::join_all;
use genserver::Resources;
use sim::{SECOND, Simulation, World};
use workflow::names::Flow;
use workflow::{Kind, Status, Workflow};

use self::execution::{Execution, JOBS, LEDGERS, LedgerMethods, Provider, job};
use self::program::Leaf::*;
use self::program::{BASIC, Leaf, Program};
use super::builds::{Build, Site, shards};

const FLOWS: Flow<u64, ()> = Flow::named("flows");
const PROGRAMS: u64 = 12;

#[derive(Clone, Copy)]
struct Class {
    /// The programs have these in turn.
    specials: &'static [Leaf],
    /// The code of each life of the node: `A` is the old build, and `B` the new one.
    builds: &'static str,
    cancels: bool,
    may_pause: bool,
}

/// What became of a run.
#[derive(Debug, Clone)]
struct End {
    status: Status,
    reason: Option<String>,
    /// At the provider, in order.
    effects: Vec<String>,
    /// In the ledgers.
    calls: Vec<String>,
}

const ORDINARY: Class = Class {
    specials: &[Select, Gather, Budget, Rotate, Sorted, DroppedChild],
    builds: "AAA",
    cancels: false,
    may_pause: false,
};

#[test]
fn ordinary_programs_are_right_through_evictions_and_crashes() {
    check(ORDINARY);
}

#[test]
fn ordinary_programs_undo_all_their_work_when_they_are_cancelled() {
    check(Class { cancels: true, ..ORDINARY });
}

#[test]
fn ordinary_programs_are_right_through_deploys_and_rollbacks() {
    check(Class { specials: &[Added, Removed, Swapped, RemovedSleep], builds: "ABAB", ..ORDINARY });
    check(Class { specials: &[Patched, Renamed], builds: "ABB", ..ORDINARY });
}

#[test]
fn programs_that_are_not_deterministic_are_right_or_pause() {
    let specials =
        &[MapOfCalls, MapOfArguments, MapOfChildren, MapOfInputs, MapOfNames, Unrecorded, TokioTimeout];
    check(Class { specials, builds: "A", cancels: true, may_pause: true });
}

#[test]
fn deploys_that_would_harm_a_run_pause_it() {
    let specials = &[AddedFailure, AddedVerdict, ChangedKey, MapOfCalls, MapOfInputs, Added];
    check(Class { specials, builds: "AABB", cancels: true, may_pause: true });
}

#[test]
fn the_checker_finds_each_wrong_end() {
    let judge = |status, reason: &str, effects: &[&str], calls: &[&str]| {
        let texts = |texts: &[&str]| Vec::from_iter(texts.iter().map(|text| (*text).to_owned()));
        let end =
            End { status, reason: Some(reason.to_owned()), effects: texts(effects), calls: texts(calls) };
        fault(&texts(&["a", "b"]), &end, false)
    };
    assert_eq!(judge(Status::Completed, "", &["a", "c?"], &["b"]), None);
    assert_eq!(judge(Status::Cancelled, "", &["a", "undo a"], &["b", "undo b"]), None);
    for (expected, status, reason, effects, calls) in [
        ("an effect is repeated", Status::Completed, "", &["a", "a"][..], &["b"][..]),
        ("an effect is missing", Status::Completed, "", &["a"], &[]),
        ("an effect is unexpected", Status::Completed, "", &["a", "undo a"], &["b"]),
        ("an effect is not undone", Status::Cancelled, "", &[], &["b"]),
        ("an effect follows the compensation", Status::Cancelled, "", &["undo a", "a"], &[]),
        ("it has failed", Status::Failed, "misled", &[], &[]),
        ("it has paused", Status::Paused, "", &[], &[]),
        ("it is stuck", Status::Waiting, "", &[], &[]),
    ] {
        assert_eq!(judge(status, reason, effects, calls), Some(expected));
    }
}

fn fault(
    expected: &[String],
    End { status, reason, effects, calls }: &End,
    may_pause: bool,
) -> Option<&'static str> {
    let all = BTreeSet::from_iter(effects.iter().chain(calls).map(String::as_str));
    let is_undo = |label: &str| label.starts_with("undo ");
    // These have no undo action.
    let is_final = |label: &str| label.ends_with(['x', 'y', '?']) || label.ends_with("sent");
    let is_known = |label: &&str| label.ends_with('?') || expected.iter().any(|expected| expected == label);
    let is_undone =
        |label: &&str| is_undo(label) || is_final(label) || all.contains(&*format!("undo {label}"));
    match status {
        _ if all.len() < effects.len() + calls.len() => Some("an effect is repeated"),
        _ if !effects.is_sorted_by_key(|label| is_undo(label)) => Some("an effect follows the compensation"),
        Status::Completed if !expected.iter().all(|label| all.contains(label.as_str())) => {
            Some("an effect is missing")
        }
        Status::Completed => (!all.iter().all(is_known)).then_some("an effect is unexpected"),
        Status::Failed if reason.as_deref() != Some("added") => Some("it has failed"),
        Status::Cancelled | Status::Failed => {
            (!all.iter().all(is_undone)).then_some("an effect is not undone")
        }
        Status::Paused => (!may_pause).then_some("it has paused"),
        _ => Some("it is stuck"),
    }
}

fn check(class: Class) {
    Simulation::new(move |world| simulate(world, class)).self_check(0).shrinking_runs(0).run(0..1);
}

async fn simulate(world: World, class: Class) -> sim::Result {
    let leaves = [BASIC, if class.may_pause { &[] } else { &class.specials[..2] }].concat();
    let program = |run: u64| {
        let special = class.specials[usize::try_from(run).unwrap() % class.specials.len()];
        let is_cancelled = class.cancels && (!class.may_pause || run >= PROGRAMS / 2);
        Program::new(world.seed() * PROGRAMS + run, &leaves, special, is_cancelled)
    };
    let (programs, provider) =
        (Arc::new(Vec::from_iter((0..PROGRAMS).map(program))), Arc::<Provider>::default());
    let mut builds = class.builds.chars().map(|letter| build(letter, &programs, &provider));
    let site = Site::start(&world, 1, (builds.next().unwrap(), shards(1)), None).await?;
    for second in 0..10 {
        if let Some(build) = (second % 3 == 2).then(|| builds.next()).flatten() {
            site.prepare(build, |same| same);
            world.kill("n1");
            world.restart("n1");
            world.run_for(SECOND).await;
        }
        let programs = Arc::clone(&programs);
        site.with(move |store| async move {
            join_all((0..).zip(programs.iter()).map(|(run, program)| attend(&store, run, program, second)))
                .await;
        })
        .await;
        world.run_for(SECOND).await;
    }
    world.run_for(60 * SECOND).await;
    for (run, program) in (0..).zip(programs.iter()) {
        let effects = provider.effects(run);
        let end = site.with(move |store| end(store, run, effects)).await?;
        world.sometimes(
            end.status
                == if class.may_pause {
                    Status::Paused
                } else if class.cancels {
                    Status::Cancelled
                } else {
                    Status::Completed
                },
            "a run ends as its class suggests",
        );
        if let Some(fault) = fault(&program.root.effects(""), &end, class.may_pause) {
            let journal = site
                .with(async move |store| store.get(FLOWS).key(run.to_string()).journal().take(999).await)
                .await?;
            let journal = Vec::from_iter(
                journal.iter().map(|(_, entry)| (&entry.name, entry.build(), entry.result.is_ok())),
            );
            return Err(format!("run {run}: {fault}\n{end:?}\n{program:?}\n{journal:?}").into());
        }
    }
    Ok(())
}

fn build(letter: char, programs: &Arc<Vec<Program>>, provider: &Arc<Provider>) -> Build {
    let (programs, resources) = (Arc::clone(programs), Resources::default().with(Arc::clone(provider)));
    Arc::new(move |app| {
        let programs = Arc::clone(&programs);
        let function = move |wf: Workflow, run: u64| {
            let programs = Arc::clone(&programs);
            async move {
                let (execution, saga) = (Execution { wf: &wf, run, is_new: letter == 'B' }, wf.saga());
                saga.run(execution.execute(&saga, &programs[usize::try_from(run)?].root, String::new())).await
            }
        };
        LEDGERS.declare(&app.member, durable::Kind::default())?;
        JOBS.declare(&app.member, Kind::new(job).resources(&resources).check_replay(false))?;
        let kind = Kind::new(function).resources(&resources).check_replay(false);
        Ok(FLOWS.declare(&app.member, kind.build_id(&letter.to_string()))?)
    })
}

/// Sends a run what is due in this second.
async fn attend(store: &Store, number: u64, program: &Program, second: u64) {
    let run = store.get(FLOWS).key(number.to_string());
    if second == 0 {
        run.start(&number).await.unwrap();
    }
    for (_, name) in program.signals.iter().filter(|(at, _)| *at == second) {
        let _it_may_have_ended = run.signal(name, &()).await;
    }
    if program.cancelled_at == Some(second) {
        let _it_may_have_ended = run.cancel().await;
    }
}

async fn end(store: Store, run: u64, effects: Vec<String>) -> sim::Result<End> {
    let (summary, ledgers) = (store.get(FLOWS).key(run.to_string()).describe().await?, store.get(LEDGERS));
    let mut calls = Vec::new();
    for key in ledgers.keys(&format!("{run}:")).take(999).await? {
        calls.extend(ledgers.key(key).labels().await?);
    }
    let reason = summary.reason.or(summary.outcome.and_then(Result::err).map(|failure| failure.to_string()));
    Ok(End { status: summary.status, reason, effects, calls })
}
