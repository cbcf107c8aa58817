//! Finds a function that depends on something which its journal does not have. Each check replays a copy, in which no operation runs.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, MutexGuard};
use std::task::Poll;
use std::time::Duration;

use netkernel::host;

use crate::execution::handles::ESCAPED;
use crate::execution::polling::Function;
use crate::execution::{Execution, Shared};
use crate::replay::{End, Replay, Rest};

/// Runs the function from the top, as a new leader would.
///
/// # Panics
///
/// If it does not begin the same operations and end in the same way. The panic fails a simulation.
pub(crate) fn assert_replays(
    original: &Execution,
    journal: &Replay,
    begun: &BTreeMap<String, u64>,
    end: Option<&End>,
) {
    let assert_same = |difference: Option<String>| {
        if let Some(difference) = difference {
            panic!(
                "the workflow `{}/{}` is not deterministic: {difference}",
                original.definition.name, original.key
            );
        }
    };
    let replayed = || difference(&copy(original, journal), begun, end);
    // A simulation polls the branches of a `select!` in written order, and production does not.
    if end.is_none() && !journal.history().entries().len().is_power_of_two() {
        return assert_same(replayed());
    }
    for _ in 0..SAMPLES {
        let (difference, has_selected) = host::with_random_select(replayed);
        assert_same(difference);
        if !has_selected {
            return;
        }
    }
}

fn difference(copy: &Arc<Execution>, begun: &BTreeMap<String, u64>, end: Option<&End>) -> Option<String> {
    const ADVICE: &str = "Read clocks, random numbers and shared state in a step";
    let mut function = copy.function();
    let replayed_end = replay(copy, &mut function);
    if let Some(End::Paused(reason)) = replayed_end {
        return Some(reason);
    }
    let replayed = copy.lock().replay.history().begun();
    let count = |counts: &BTreeMap<String, u64>, name| counts.get(name).copied().unwrap_or(0);
    match begun.keys().chain(replayed.keys()).find(|name| count(begun, *name) != count(&replayed, *name)) {
        Some(name) => Some(format!(
            "it began `{name}` {} times, and {} times in a replay. {ADVICE}",
            count(begun, name),
            count(&replayed, name)
        )),
        None => {
            (!is_same(end, replayed_end.as_ref())).then(|| format!("a replay ended in another way. {ADVICE}"))
        }
    }
}

/// What a function leaves outside itself when it leaves memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leftover {
    /// A timer of tokio, which would never fire.
    Timer,
    /// A task with one of its handles, whose requests would fail unnoticed.
    Task,
}

impl Leftover {
    /// Pauses the run, or warns if it is lenient.
    pub(crate) fn report(self, replay: &mut Replay) {
        match self {
            Self::Timer => replay.pause_or_warn(TIMER.to_owned()),
            Self::Task => replay.stop(End::Paused(ESCAPED.to_owned())),
        }
    }
}

/// The function is about to leave memory. It has lingered a hundred times as long as this search takes.
pub(crate) fn search(original: &Execution, shared: MutexGuard<'_, Shared>) -> Option<Leftover> {
    let copy = copy(original, &shared.replay);
    drop(shared);
    catch_unwind(AssertUnwindSafe(|| leftover(&copy))).ok()?
}

/// Replays a copy on a runtime of its own, whose shutdown fires all its timers, and drops its tasks before their first poll.
pub(crate) fn leftover(copy: &Arc<Execution>) -> Option<Leftover> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().ok()?;
    let mut function = copy.function();
    let entered = runtime.enter();
    let end = replay(copy, &mut function);
    drop(entered);
    let handles = copy.confined_handles();
    runtime.shutdown_background();
    if copy.confined_handles() < handles {
        return Some(Leftover::Task);
    }
    (end.is_none() && function.take_wake()).then_some(Leftover::Timer)
}

/// Pauses a resumed run whose function would not reach its effects even with the results from before the resume.
///
/// After `yield_now` a copy only seems to be at rest, so it gets `grace_period` to go on.
pub(crate) async fn replay_before_resumes(original: &Execution, grace_period: Duration) {
    let unchecked = original.lock().replay.unchecked_effects();
    for (resume, effects) in unchecked {
        let journal = original.lock().replay.before(resume);
        let copy = copy(original, &journal);
        let mut function = copy.function();
        let mut last_begun = None;
        let mut effects = effects.into_iter().peekable();
        let mut first_missed = |replay: &Replay| {
            let is_reached = |place: &usize| {
                let entry = &replay.history().entries()[*place];
                replay.history().is_reached(&entry.name, entry.nth)
            };
            while effects.next_if(is_reached).is_some() {}
            effects.peek().copied()
        };
        loop {
            // Beyond those effects, it could take a result that a pause has kept from the function.
            let has_ended =
                replay_until(&copy, &mut function, |replay| first_missed(replay).is_none()).is_some();
            let begun = copy.lock().replay.history().begun();
            let missed = first_missed(&copy.lock().replay);
            // Nothing shows where the function would go on from an added operation.
            if missed.is_none() || copy.lock().replay.awaits_added() {
                break;
            } else if has_ended || last_begun.as_ref() == Some(&begun) {
                return original.lock().replay.finish_check_before_resumes(missed);
            }
            last_begun = Some(begun);
            tokio::time::sleep(grace_period).await;
        }
    }
    original.lock().replay.finish_check_before_resumes(None);
}

/// An execution that has no server.
pub(crate) fn copy(original: &Execution, journal: &Replay) -> Arc<Execution> {
    let run = (original.key.clone(), original.nonce);
    Execution::new(Arc::clone(&original.definition), run, journal.copy(), None)
}

/// Gives a copy all the results that it takes. `None` if it then waits.
pub(crate) fn replay(copy: &Execution, function: &mut Function) -> Option<End> {
    replay_until(copy, function, |_| false)
}

fn replay_until(
    copy: &Execution,
    function: &mut Function,
    mut is_done: impl FnMut(&Replay) -> bool,
) -> Option<End> {
    let mut wakes = 0;
    while wakes < WAKES_MAX {
        if function.take_wake() {
            if let Poll::Ready(end) = function.advance() {
                return Some(copy.lock().replay.end().cloned().unwrap_or(end));
            }
            wakes += 1;
            continue;
        }
        let replay = &mut copy.lock().replay;
        if is_done(replay) {
            return None;
        }
        match replay.rest() {
            Rest::Woken => wakes = 0,
            Rest::MaybeDiverged => replay.end_grace_period(),
            Rest::Stopped(end) => return Some(end),
            Rest::Settled | Rest::Held => return None,
        }
    }
    Some(End::Paused("it keeps waking itself without any operation".to_owned()))
}

fn is_same(one: Option<&End>, other: Option<&End>) -> bool {
    match (one, other) {
        (Some(End::Returned(Ok(one))), Some(End::Returned(Ok(other))))
        | (Some(End::Restarted(one)), Some(End::Restarted(other))) => one.digest() == other.digest(),
        _ => one == other,
    }
}

const TIMER: &str = "it waits for a timer of tokio, which would leave memory with it and never fire: use `wf.timeout` or `wf.sleep`";
/// Each check replays the whole journal, so a longer one would make a test slow.
pub(crate) const ENTRIES_MAX: usize = 200;
/// The random order does not follow the seed. With this many replays, each run of a seed finds a difference at the same point.
const SAMPLES: usize = 24;
/// A copy cannot yield its thread.
const WAKES_MAX: usize = 1 << 20;
