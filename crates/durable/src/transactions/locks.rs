//! The side of a locked key's shard: it prepares turns, applies the decisions of their homes, and asks for those that are late.

use std::sync::Arc;
use std::time::Duration;

use keyed::Key;
use netkernel::{Responder, host};
use shards::{Broken, Rule, Unread};
use tokio::time::Instant;

use crate::books::locks::{Lock, Stage};
use crate::books::{Cached, Release};
use crate::client::Target;
use crate::error::Error;
use crate::format::rows::Write;
use crate::format::rows::transactions::{TurnRecord, prepared};
use crate::format::wire::{Attempt, Fate, Operation, Reply};
use crate::leader::reads::await_free;
use crate::leader::record::Replaced;
use crate::leader::{Leader, State, Urgency};

/// Submits the prepared turns of keys. Returns false if this leader has not run them, or if a backup or split needs no key to be prepared.
pub(crate) fn prepare(leader: &Leader, state: &mut State, attempt: u64, keys: &[Key]) -> bool {
    for key in keys {
        let is_paused = state.refuses_prepares();
        match state.locks.held(key, attempt) {
            Some(lock) if lock.stage != Stage::Ran => {}
            Some(_) if is_paused => return false,
            Some(_) => {
                let mut writes = vec![state.locks.prepare(key)];
                state.indexes.adopt(&leader.node, key.kind(), &mut writes);
                leader.submit(state, writes, []);
            }
            None if leader.term.keeps(Rule::FencePrepares) => return false,
            None => {}
        }
    }
    true
}

/// What the turn of a locked key replaces if it commits.
pub(super) fn read_replaced(state: &State, cached: &Cached<'_>, key: &Key) -> Result<Replaced, Unread> {
    match state.locks.get(key) {
        Some(lock) => lock.turn.record.read_replaced(state, cached, key),
        None => Ok(Replaced::default()),
    }
}

/// Frees a key. If the turn commits, it adds its writes and releases, which the caller must submit under the same lock.
pub(super) fn free(
    leader: &Leader,
    state: &mut State,
    (key, replaced): (&Key, &Replaced),
    (attempt, commits): (u64, bool),
    (writes, releases): (&mut Vec<Write>, &mut Vec<Release>),
) {
    let Some((record, stage)) = state.locks.free(key, attempt, commits) else { return };
    writes.extend((stage != Stage::Ran).then(|| (prepared(key), None)));
    if commits {
        record.apply_admitted(leader, state, (key, replaced), (writes, releases));
    }
}

/// Applies a home's decisions. It may be repeated.
///
/// The keys are free at once, because the home keeps each decision until this reply, which follows the commit.
pub(crate) async fn finish_all(
    leader: Arc<Leader>,
    attempts: Vec<(u64, Vec<Key>)>,
    commits: bool,
    responder: Responder,
) -> Result<(), Broken> {
    for (attempt, keys) in attempts {
        let read = |state: &State, cached: &Cached<'_>| {
            keys.iter().map(|key| read_replaced(state, cached, key)).collect::<Result<Vec<_>, _>>()
        };
        let (mut state, replaced) = leader.lock_with(read).await?;
        for key in keys.iter().zip(&replaced) {
            finish(&leader, &mut state, attempt, key, commits);
        }
    }
    let reply = Release::Reply(responder, Reply::done(&()));
    leader.submit_as(Urgency::Lazy, &mut leader.state(), Vec::new(), [reply]);
    Ok(())
}

pub(super) fn finish(
    leader: &Leader,
    state: &mut State,
    attempt: u64,
    (key, replaced): (&Key, &Replaced),
    commits: bool,
) {
    // The home has committed only what was prepared.
    let commits = commits && state.locks.held(key, attempt).is_some_and(|lock| lock.stage != Stage::Ran);
    let causes_work = |lock: &Lock| {
        let TurnRecord { messages, events, items, .. } = &lock.turn.record;
        !messages.is_empty() || !events.is_empty() || items.earliest_ms.is_some()
    };
    let urgency =
        if state.locks.held(key, attempt).is_some_and(causes_work) { Urgency::Urgent } else { Urgency::Lazy };
    let (mut writes, mut releases) = (Vec::new(), Vec::new());
    free(leader, state, (key, replaced), (attempt, commits), (&mut writes, &mut releases));
    if !writes.is_empty() {
        leader.submit_as(urgency, state, writes, releases);
    }
}

/// Finishes an orphaned key as an operator has decided.
pub(crate) async fn settle(
    leader: Arc<Leader>,
    key: Key,
    commits: bool,
    responder: Responder,
) -> Result<(), Broken> {
    let (mut state, replaced) = leader.lock_with(|state, cached| read_replaced(state, cached, &key)).await?;
    let state = &mut *state;
    let reply = match state.locks.get(&key).map(|lock| (lock.stage, lock.turn.attempt.id)) {
        None => Reply::done(&false),
        Some((Stage::Orphaned, attempt)) => {
            tracing::warn!(key = key.as_str(), commits, "an operator has resolved a prepared transaction");
            finish(&leader, state, attempt, (&key, &replaced), commits);
            Reply::done(&true)
        }
        Some(_) => Reply::Failed(Error::invalid(format_args!(
            "the transaction of `{key}` can still be decided by its home: bring that shard back, or recover it"
        ))),
    };
    leader.reply(state, responder, reply);
    Ok(())
}

/// Waits until a key is free of the turn that an earlier leader has prepared.
pub(crate) async fn await_inherited(leader: &Leader, key: &Key) {
    let attempt = leader.state().locks.get(key).map(|lock| lock.turn.attempt.id);
    if let Some(attempt) = attempt.filter(|_| leader.term.keeps(Rule::RelockPrepared)) {
        await_free(leader, vec![(key.clone(), attempt)]).await;
    }
}

/// Asks the homes of keys that stay locked. A home that has ended, or whose message was lost, tells them nothing by itself.
pub(crate) async fn watch(leader: Arc<Leader>) -> Result<(), Broken> {
    let signals = leader.state().locks.signals();
    loop {
        if leader.state().locks.len() == 0 {
            signals.locked.notified().await;
        }
        tokio::time::sleep(PATIENCE).await;
        let overdue = leader.state().locks.begin_resolving(PATIENCE);
        for (key, attempt) in overdue {
            leader.spawn(resolve(Arc::clone(&leader), key, attempt));
        }
    }
}

async fn resolve(leader: Arc<Leader>, key: Key, attempt: Attempt) -> Result<(), Broken> {
    let (term, deadline) = (&leader.term, Instant::now() + ASK_WITHIN);
    let fate = match term.keeps(Rule::AwaitDecision) {
        true => {
            leader
                .node
                .client
                .ask(Target::Number(term.store.id, attempt.home), &Operation::Resolve(attempt), deadline)
                .await
        }
        false => Ok(Fate::Aborted),
    };
    let is_undone =
        leader.node.client.router.is_undone(term.store.id, attempt.home, Some(attempt.generation));
    let fate = fate.or_else(|error| if is_undone { Ok(Fate::Lost) } else { Err(error) });
    let (mut state, replaced) = leader.lock_with(|state, cached| read_replaced(state, cached, &key)).await?;
    let state = &mut *state;
    let Some(lock) = state.locks.end_resolving(&key, attempt.id) else { return Ok(()) };
    let is_recovered = lock.turn.generation != term.generation;
    let commits = match (fate, lock.stage) {
        (Ok(Fate::Committed), _) => true,
        // Without a prepared turn the home cannot commit, whatever it is doing.
        (Ok(Fate::Aborted | Fate::Lost) | Err(_), Stage::Ran) => false,
        (Ok(Fate::Aborted), _) if !is_recovered => false,
        (Ok(Fate::Aborted | Fate::Lost), _) => {
            state.locks.orphan(&key);
            return Ok(());
        }
        (Ok(Fate::Running) | Err(_), _) => return Ok(()),
    };
    host::reached("a locked key asks its home");
    finish(&leader, state, attempt.id, (&key, &replaced), commits);
    Ok(())
}

/// Far longer than a healthy transaction holds a key.
const PATIENCE: Duration = Duration::from_millis(200);
const ASK_WITHIN: Duration = Duration::from_secs(2);
