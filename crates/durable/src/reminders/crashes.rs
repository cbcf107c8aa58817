//! Finds the item whose turn ends the process, by a stack overflow, an abort or a lack of memory.
//!
//! Such a turn records no failure, so every new leader would run it and die. So a leader commits a [`Mark`] for a key before it runs
//! the items that were already due when it began, or that have failed. Other items pay nothing. A node that stops in good order
//! removes its marks first.
//!
//! | the leader finds | it |
//! |---|---|
//! | no mark, or that of a process that still runs | marks the key once, and runs its items at full speed |
//! | the mark of a process that has ended | marks each item, and runs it alone, because many keys may have been marked |
//! | the mark of a second such process, on an item | holds the item back, as a failing one |

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyed::Key;
use shards::{Broken, encode};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::items::Items;
use crate::books::Release;
use crate::books::items::{self, Item};
use crate::format::rows::reminders::{Mark, Process, mark};
use crate::leader::Leader;
use crate::node::Node;

/// Watches the items of one key.
pub(crate) struct Watch {
    leader: Arc<Leader>,
    key: Key,
    phase: Phase,
}

enum Phase {
    /// The key's mark has not been read, or was removed.
    Off,
    /// The key is marked, and its items run freely.
    Marked,
    /// Its items run alone. `queued` is its place among the keys that wait for that.
    Suspected { ended: Vec<Process>, queued: Option<oneshot::Receiver<Alone>> },
}

/// While it exists, no other suspected item begins on this node.
pub(crate) struct Alone(oneshot::Sender<()>);

pub(crate) enum Verdict {
    /// Run it. [Finish](Watch::finish) afterwards.
    Run(Option<Alone>),
    /// The key is woken when the item may run.
    Later,
    /// This item, which may be another, has ended this many processes while its key was marked.
    Hold(Box<Item>, u32),
}

impl Watch {
    pub(crate) fn new(leader: Arc<Leader>, key: Key) -> Self {
        Self { leader, key, phase: Phase::Off }
    }

    /// Decides whether an item that is due by `until_ms` may run. It waits until a new mark is committed.
    pub(crate) async fn examine(
        &mut self,
        items: &mut Items,
        item: &Item,
        until_ms: u64,
    ) -> Result<Verdict, Broken> {
        let leader = Arc::clone(&self.leader);
        let may_be_held = item.name.is_some() || item.scheduled.failures > 0;
        let crashes = if may_be_held {
            leader.read(|cached| items::trouble(&leader.term, cached, &item.row)).await?.crashes
        } else {
            0
        };
        if crashes > 0 && item.scheduled.failures == 0 {
            // A turn has set the reminder again, which must not lift its hold.
            return Ok(Verdict::Hold(Box::new(item.clone()), crashes));
        }
        if !leader.takeover.suspects(item) {
            if !matches!(self.phase, Phase::Off)
                && !items.any_due(until_ms, |item| leader.takeover.suspects(item)).await?
            {
                self.end();
            }
            return Ok(Verdict::Run(None));
        }
        if matches!(self.phase, Phase::Off)
            && let Some(hold) = self.read_mark(items).await?
        {
            return Ok(hold);
        }
        if crashes > 0 && !matches!(self.phase, Phase::Suspected { .. }) {
            self.phase = Phase::Suspected { ended: Vec::new(), queued: None };
        }
        match &mut self.phase {
            Phase::Marked => Ok(Verdict::Run(None)),
            Phase::Off => {
                self.phase = Phase::Marked;
                self.commit_mark(Vec::new(), None).await.map(|()| Verdict::Run(None))
            }
            Phase::Suspected { ended, queued } => {
                let place = queued.get_or_insert_with(|| queue(&leader, item.key.clone(), until_ms));
                let Ok(alone) = place.try_recv() else { return Ok(Verdict::Later) };
                *queued = None;
                let ended = ended.clone();
                self.commit_mark(ended, Some(item)).await.map(|()| Verdict::Run(Some(alone)))
            }
        }
    }

    /// Judges the mark that an earlier leader has left.
    async fn read_mark(&mut self, items: &Items) -> Result<Option<Verdict>, Broken> {
        let (leader, row) = (&self.leader, mark(&self.key));
        let Some(Mark { running_on, item, mut ended }) = leader.get(&row).await? else {
            return Ok(None);
        };
        ended.extend(running_on.clone().filter(|process| !ended.contains(process)));
        // A process that was only cut off is cleared when it is back.
        ended.retain(|process| !is_running(&leader.node, process));
        ended.drain(..ended.len().saturating_sub(CRASHES_MAX as usize));
        if let Some(marked) = item.filter(|_| running_on.is_some_and(|process| ended.contains(&process)))
            && let Some(item) = items.read(marked).await?
        {
            let before = leader.read(|cached| items::trouble(&leader.term, cached, &item.row)).await?.crashes;
            if before > 0 || ended.len() >= CRASHES_MAX as usize {
                leader.submit(&mut leader.state(), vec![(row, None)], []);
                return Ok(Some(Verdict::Hold(Box::new(item), before.saturating_add(1).max(CRASHES_MAX))));
            }
        }
        if !ended.is_empty() {
            self.phase = Phase::Suspected { ended, queued: None };
        }
        Ok(None)
    }

    async fn commit_mark(&self, ended: Vec<Process>, item: Option<&Item>) -> Result<(), Broken> {
        let (marked, committed) = oneshot::channel();
        self.submit_mark(ended, item, marked);
        // The leader has ended, and its tasks with it.
        committed.await.map_err(|_| Broken)
    }

    fn submit_mark(&self, ended: Vec<Process>, item: Option<&Item>, committed: oneshot::Sender<()>) {
        let (row, me, mut state) = (mark(&self.key), self.leader.node.net().local(), self.leader.state());
        state.marks.insert(row.clone(), ended.clone());
        let mark = Mark {
            running_on: Some((me.id, me.incarnation.0)),
            item: item.map(|item| item.row.clone()),
            ended,
        };
        self.leader.submit(&mut state, vec![(row, Some(encode(&mark)))], [Release::Signal(committed)]);
    }

    /// Takes the item that has run alone off the mark, and lets the next begin when that is committed.
    pub(crate) fn finish(&self, Alone(finished): Alone) {
        let Phase::Suspected { ended, .. } = &self.phase else { unreachable!("only a suspect runs alone") };
        self.submit_mark(ended.clone(), None, finished);
    }

    /// Removes the key's mark, because no suspect is due any more. A key that waits to run an item alone keeps it.
    pub(crate) fn end(&mut self) {
        match &mut self.phase {
            Phase::Off => return,
            Phase::Suspected { queued: Some(place), .. } => {
                if place.try_recv().is_err_and(|error| error == TryRecvError::Empty) {
                    return;
                }
            }
            Phase::Marked | Phase::Suspected { queued: None, .. } => {}
        }
        let (mut state, row) = (self.leader.state(), mark(&self.key));
        state.marks.remove(&row);
        self.leader.submit(&mut state, vec![(row, None)], []);
        self.phase = Phase::Off;
    }

    /// Whether the key must stay in memory, to keep its place.
    pub(crate) fn is_queued(&self) -> bool {
        matches!(self.phase, Phase::Suspected { queued: Some(_), .. })
    }
}

/// Wakes a key when no other suspected item runs on this node. The key handles its calls meanwhile.
fn queue(leader: &Arc<Leader>, key: Key, until_ms: u64) -> oneshot::Receiver<Alone> {
    let (waking, (granted, place)) = (Arc::clone(leader), oneshot::channel());
    leader.spawn(async move {
        let (_permit, (alone, finished)) = (waking.node.suspects.lock().await, oneshot::channel());
        let _key_has_ended = granted.send(Alone(alone));
        waking.state().mailboxes.wake(&waking, &key, until_ms);
        let _hangs = tokio::time::timeout(ALONE_MAX, finished).await;
        Ok(())
    });
    place
}

/// Takes this process off a leader's marks, because it is about to end in good order. Returns their commit, if there are any.
pub(crate) fn remove_marks(leader: &Leader) -> Option<oneshot::Receiver<()>> {
    let (mut state, (removed, committed)) = (leader.state(), oneshot::channel());
    let without_me = |(row, ended): (Bytes, Vec<Process>)| {
        (row, (!ended.is_empty()).then(|| encode(&Mark { running_on: None, item: None, ended })))
    };
    let writes = Vec::from_iter(std::mem::take(&mut state.marks).into_iter().map(without_me));
    (!writes.is_empty()).then(|| {
        leader.submit(&mut state, writes, [Release::Signal(removed)]);
        committed
    })
}

fn is_running(node: &Node, (id, incarnation): &Process) -> bool {
    let me = node.net().local();
    let peers = node.net().peers().into_iter().filter(|peer| peer.connected);
    let mut processes =
        peers.filter_map(|peer| Some((peer.id, peer.incarnation?))).chain([(me.id, me.incarnation)]);
    processes.any(|process| process.0 == *id && process.1.0 == *incarnation)
}

/// How long an item is held back. Each retry may end a process, so that is far rarer than after other failures.
pub(super) fn hold(crashes: u32) -> Duration {
    match crashes.saturating_sub(CRASHES_MAX) {
        0 => FIRST_HOLD,
        further => SECOND_HOLD * (1 << (further - 1).min(12)),
    }
}

/// Counted from the first mark. With the turn before that, an item ends three processes.
const CRASHES_MAX: u32 = 2;
/// Short, because repeated power losses make a healthy item look fatal, and its key's messages wait behind it.
const FIRST_HOLD: Duration = Duration::from_secs(60);
const SECOND_HOLD: Duration = Duration::from_secs(3_600);
/// A turn that takes longer may hang, and lets the next begin.
const ALONE_MAX: Duration = Duration::from_secs(60);
