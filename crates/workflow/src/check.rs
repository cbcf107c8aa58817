//! Finds a function that depends on something which its journal does not have.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use crate::execution::{Execution, Function};
use crate::journal::Entry;
use crate::replay::{End, Replay, Rest};

/// Runs the function from the top, as a new leader would, but lets no operation run.
///
/// # Panics
///
/// If it does not begin the same operations and end in the same way. The panic fails a simulation.
pub(crate) fn assert_replays(
    original: &Execution,
    entries: Vec<Entry>,
    begun: &BTreeMap<String, u64>,
    end: Option<&End>,
) {
    let run = (original.key.clone(), original.nonce);
    let copy = Execution::new(Arc::clone(&original.definition), run, Replay::of(entries), None);
    let replayed = pin!(tokio::task::unconstrained(async { replay(&copy) }));
    let Poll::Ready(replayed_end) = replayed.poll(&mut Context::from_waker(Waker::noop())) else {
        unreachable!("it awaits nothing")
    };
    let replayed = copy.lock().replay.begun();
    let count = |counts: &BTreeMap<String, u64>, name| counts.get(name).copied().unwrap_or(0);
    let difference =
        match begun.keys().chain(replayed.keys()).find(|name| count(begun, *name) != count(&replayed, *name))
        {
            Some(name) => format!(
                "it began `{name}` {} times, and {} times in a replay",
                count(begun, name),
                count(&replayed, name)
            ),
            None if !is_same(end, replayed_end.as_ref()) => "a replay ended in another way".to_owned(),
            None => return,
        };
    panic!(
        "the workflow `{}/{}` is not deterministic: {difference}. Read clocks, random numbers and shared state in a step",
        original.definition.name, original.key
    );
}

fn replay(copy: &Arc<Execution>) -> Option<End> {
    let mut function = Function::new(copy);
    loop {
        match function.poll_if_woken() {
            Some(Poll::Ready(end)) => return Some(end),
            Some(Poll::Pending) => {}
            None if copy.lock().replay.rest() == Rest::Completed => {}
            None => return None,
        }
    }
}

fn is_same(one: Option<&End>, other: Option<&End>) -> bool {
    match (one, other) {
        (Some(End::Returned(Ok(one))), Some(End::Returned(Ok(other))))
        | (Some(End::Restarted(one)), Some(End::Restarted(other))) => one.digest() == other.digest(),
        _ => one == other,
    }
}

/// Each check replays the whole journal, so a longer one would make a test slow.
pub(crate) const ENTRIES_MAX: usize = 200;
