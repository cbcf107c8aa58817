//! Sends the messages of a turn. A *direct* one goes straight into an inbox of its own shard, in the write of that turn.
//!
//! That saves a commit and the rows of the outbox. A message takes the outbox regardless unless both rules allow this:
//!
//! - No older message between the same two keys is still in the outbox. A shard splits only when its outbox is empty.
//! - The inbox is known to have room. A full one is reported by a delivery.

use keyed::Key;

use super::{Leader, State};
use crate::books::Release;
use crate::books::outbox::Outgoing;
use crate::format::rows::Write;
use crate::format::rows::messages::parse_numbered;
use crate::format::rows::transactions::TurnRecord;
use crate::format::wire::Message;

/// Like [`Outbox::send`](crate::books::outbox::Outbox::send), for the messages of a turn. Some of them may be direct.
pub(super) fn send_from(
    leader: &Leader,
    state: &mut State,
    (from, record): (&Key, &TurnRecord),
    outgoing: Outgoing,
) -> (Vec<Write>, Vec<Release>) {
    let Outgoing { writes: numbered, mut bytes } = outgoing;
    let mut writes = Vec::new();
    let mut wakes = Vec::new();
    for (place, (message, (row, value))) in record.messages.iter().zip(numbered).enumerate() {
        let (target, number) = parse_numbered(&row).expect("it is a row of the outbox");
        if target == leader.term.shard {
            if record.direct.contains(&place)
                && try_store(leader, state, (from, message), (&mut writes, &mut wakes))
            {
                bytes.entry(target).and_modify(|bytes| *bytes -= value.map_or(0, |value| value.len() as u64));
                continue;
            }
            state.outbox.note_own(from, &message.to, number);
        }
        writes.push((row, value));
    }
    bytes.retain(|_, bytes| *bytes > 0);
    let (writes, mut releases) = state.outbox.send(&mut state.gate, Outgoing { writes, bytes });
    releases.append(&mut wakes);
    (writes, releases)
}

/// Wakes a key for its new messages: now if it may [run them early](crate::seams::promises::PromisingKind::runs_early), or else by the returned release.
pub(crate) fn wake(leader: &Leader, state: &mut State, key: &Key) -> Option<Release> {
    let is_early = leader.node.kind(key.kind()).is_ok_and(|kind| !kind.options().early.is_empty());
    let is_woken = is_early && state.mailboxes.wake_if_active(key);
    (!is_woken).then(|| Release::Wake(key.clone(), 0))
}

/// Stores a message for a key of this shard, and returns true. With false it must take the outbox.
fn try_store(
    leader: &Leader,
    state: &mut State,
    (from, Message { to, message }): (&Key, &Message),
    (writes, releases): (&mut Vec<Write>, &mut Vec<Release>),
) -> bool {
    if state.outbox.may_have_own(leader.term.shard, from, to)
        || state.mailboxes.is_full()
        || !state.inboxes.has_known_room(&state.gate, to, leader.node.inbox_limit(to))
    {
        return false;
    }
    state.inboxes.enqueue(&state.gate, writes, to, message.clone());
    releases.extend(wake(leader, state, to));
    true
}
