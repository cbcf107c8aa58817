//! Finds the item whose turn ends the process, by a stack overflow, an abort or a lack of memory.
//!
//! Such a turn records no failure, so every new leader would run it and die. The items that were already due when a leader began
//! are therefore *watched*: the leader commits a mark before their turn. Other items pay nothing. A node that stops in good order
//! removes its marks first.
//!
//! | the leader finds | it |
//! |---|---|
//! | no mark, or that of a process that still runs | marks the item, and runs it |
//! | the mark of a process that has ended | runs the item alone, because many items may have been marked |
//! | such a mark for the second time | holds the item back, as a failing one |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::NodeId;
use shards::{Broken, Gate, Leadership, encode};
use tokio::sync::oneshot;

use super::failing;
use super::items::Item;
use super::rows::{Scheduled, Trouble, failing as failing_row, message};
use crate::leader::{Leader, Release};
use crate::node::Node;

/// The moment at which a leader began.
pub(crate) struct Takeover {
    time_ms: u64,
    /// Above the numbers of the messages that it has found.
    number: u64,
}

impl Takeover {
    pub(crate) fn now(term: &Leadership, gate: &Gate<Release>) -> Self {
        Self { time_ms: term.clock.now().latest_ms, number: gate.next_number() }
    }

    /// Whether an earlier leader may have begun the item's turn.
    fn found_due(&self, item: &Item) -> bool {
        match item.scheduled.due_ms {
            0 if item.name.is_none() => item.row < message(&item.key, self.number),
            due_ms => due_ms <= self.time_ms,
        }
    }
}

/// The marks of the turns that are running, by their row, each with the value that the row would have without it.
#[derive(Default)]
pub(crate) struct Marks(BTreeMap<Bytes, Bytes>);

impl Marks {
    /// The row is about to be replaced.
    pub(super) fn forget(&mut self, row: &[u8]) {
        self.0.remove(row);
    }
}

pub(crate) enum Verdict {
    /// Run it. If it is watched, [end the watch](Watch::end) after its turn.
    Run(Option<Watch>),
    /// It has ended this many processes while it was watched.
    Hold(u32),
}

/// A mark that is committed.
#[must_use = "the mark stays until it is ended"]
pub(crate) struct Watch {
    /// While it exists, no other item under suspicion begins on this node.
    alone: Option<oneshot::Sender<()>>,
}

/// Decides whether an item that is due may run. For a watched item it waits until its mark is committed.
pub(crate) async fn examine(leader: &Arc<Leader>, item: &Item) -> Result<Verdict, Broken> {
    let is_suspect = leader.takeover.found_due(item);
    if !is_suspect && item.scheduled.failures == 0 {
        return Ok(Verdict::Run(None));
    }
    let trouble = failing::trouble(leader, &leader.state(), &item.row, &item.scheduled)?;
    let has_crashed = trouble.running_on.as_ref().is_some_and(|process| !is_running(&leader.node, process));
    let crashes = trouble.crashes.saturating_add(has_crashed.into());
    if has_crashed && crashes >= CRASHES_MAX {
        return Ok(Verdict::Hold(crashes));
    }
    if !is_suspect && crashes == 0 {
        return Ok(Verdict::Run(None));
    }
    let alone = if crashes > 0 { Some(take_turns(leader).await) } else { None };
    let (me, row) = (leader.node.net().local(), failing_row(&item.row));
    let unmarked = Trouble { due_ms: item.scheduled.due_ms, running_on: None, crashes, ..trouble };
    let (marked, committed) = oneshot::channel();
    {
        let mut state = leader.state();
        state.marks.0.insert(row.clone(), encode(&unmarked));
        let mark = Trouble { running_on: Some((me.id, me.incarnation.0)), ..unmarked };
        leader.submit(&mut state, vec![(row, Some(encode(&mark)))], [Release::Signal(marked)]);
    }
    // The leader has ended, and its tasks with it.
    committed.await.map_err(|_| Broken)?;
    Ok(Verdict::Run(Some(Watch { alone })))
}

impl Watch {
    /// Removes the mark. If the turn has failed, its failure has replaced the mark already.
    pub(crate) fn end(self, leader: &Leader, item: &Item) -> Result<(), Broken> {
        let (mut state, row) = (leader.state(), failing_row(&item.row));
        state.marks.forget(&row);
        let has_failed = state.gate.get::<Scheduled>(&item.row)?.is_some_and(|item| item.failures > 0);
        let writes = Vec::from_iter((!has_failed).then_some((row, None)));
        leader.submit(&mut state, writes, self.alone.map(Release::Signal));
        Ok(())
    }
}

/// Removes a leader's marks, because its process is about to end in good order. Returns their commit, if there are any.
pub(crate) fn remove_marks(leader: &Leader) -> Option<oneshot::Receiver<()>> {
    let (mut state, (removed, committed)) = (leader.state(), oneshot::channel());
    let writes =
        Vec::from_iter(std::mem::take(&mut state.marks.0).into_iter().map(|(row, value)| (row, Some(value))));
    (!writes.is_empty()).then(|| {
        leader.submit(&mut state, writes, [Release::Signal(removed)]);
        committed
    })
}

/// Waits until no other item under suspicion runs on this node. One that takes long lets the next begin.
async fn take_turns(leader: &Leader) -> oneshot::Sender<()> {
    let (permit, (alone, ended)) = (Arc::clone(&leader.node.suspects).lock_owned().await, oneshot::channel());
    leader.spawn(async move {
        let _elapsed = tokio::time::timeout(ALONE_MAX, ended).await;
        drop(permit);
        Ok(())
    });
    alone
}

fn is_running(node: &Node, (id, incarnation): &(NodeId, u64)) -> bool {
    let me = node.net().local();
    let peers = node.net().peers().into_iter().filter(|peer| peer.connected);
    let mut processes =
        peers.filter_map(|peer| Some((peer.id, peer.incarnation?))).chain([(me.id, me.incarnation)]);
    processes.any(|process| process.0 == *id && process.1.0 == *incarnation)
}

/// How long an item is held back. Each retry may end a process, so that is far rarer than after other failures.
pub(super) fn hold(crashes: u32) -> Duration {
    HOLD_MIN * (1 << crashes.saturating_sub(CRASHES_MAX).min(12))
}

/// Counted from the first watched turn. With the turn before that, an item ends three processes.
pub(super) const CRASHES_MAX: u32 = 2;
const HOLD_MIN: Duration = Duration::from_secs(3_600);
const ALONE_MAX: Duration = Duration::from_secs(1);
